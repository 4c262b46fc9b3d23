"""A restore gives exactly the state that was asked for, and nothing that leads to the original."""

from __future__ import annotations

import asyncio
import re

import pytest

from psdb.directory.data_directory import DirectoryError
from psdb.directory.new_config import initial_config
from psdb.recovery.times import Limit, parse_limit
from sim.workloads.backups import take_backup
from support.sim_backups import all_at, move_upper_half, restored_items, set_all
from support.sim_sharded_scripts import run


@pytest.mark.parametrize("hosts", [["new:1", "new:2"], ["new:1"], None])
def test_horizons_stay_only_with_the_addresses(hosts):
    rows = [
        {"_id": n, "host": f"old:{n}", "horizons": {"out": f"old.example:{n}"}, "tags": {"dc": "a"}}
        for n in (1, 2)
    ]
    stored = {"_id": "rs", "members": rows, "settings": {"getLastErrorModes": {"one": {"dc": 1}}}}
    said = []
    config = initial_config(stored, hosts, said.append)
    assert str(config).count("old") == (0 if hosts else 4)
    assert ("horizons of rs are discarded" in str(said)) == bool(hosts)


@pytest.mark.long
@pytest.mark.timeout(300)
@pytest.mark.parametrize("jump_ms", [60_000, -60_000])
def test_a_date_near_a_clock_jump_is_exact_or_refused(jump_ms):
    async def script(trial):
        client, dates = trial.router_client(), []
        for node in [*trial.nodes, *trial.routers]:
            node.machine.clock.skew_ms = 0
        await move_upper_half(trial, client)
        stored = await take_backup(trial, client)
        for value, (skew_ms, seconds) in enumerate(
            [(0, 12), (jump_ms, 1), (jump_ms, 1), (0, 7), (0, 90), (0, 12)]
        ):
            for node in trial.groups["shard0"]:
                node.machine.clock.skew_ms = skew_ms
            await set_all(client, value)
            await asyncio.sleep(seconds)
            dates.append(Limit(trial.routers[0].machine.clock.now_ms(), is_wall=True))
            await asyncio.sleep(seconds)
        choices = {}
        for value, date in enumerate(dates[:-1]):
            try:
                assert await restored_items(trial, stored, date) == all_at(value)
            except DirectoryError as error:
                choices[value] = re.findall(r"--until (\d+:\d+)", str(error))
        assert list(choices) == ([1, 2, 3] if jump_ms > 0 else [0, 1, 2])
        value, choice = (3, choices[3][1]) if jump_ms > 0 else (0, choices[0][0])
        assert await restored_items(trial, stored, parse_limit(choice)) == all_at(value)

    run(script)
