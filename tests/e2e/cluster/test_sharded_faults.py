"""A sharded cluster under writes and chunk migrations while its processes are killed."""

from __future__ import annotations

import json
import os
import random
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from e2e.cluster.sharded_faults import change_over_failover, play
from e2e.cluster.up import Cluster
from support import processes
from support.forking import run_psdb
from support.waiting import wait_until

FIRST = int(os.environ.get("PSDB_BALANCE_FIRST", "0"))
ROUNDS = int(os.environ.get("PSDB_BALANCE_ROUNDS", "0"))
"""The number of full runs on three shards and three config servers. If unset, one small run."""
KILLS = ("from", "to", "config")
CHANGES = ("movePrimary", "shardCollection", "moveChunk")


def check_footprint(cluster: Cluster) -> None:
    memory = cluster.memory_bytes()
    print(f"ready in {cluster.ready_seconds:.1f} s, {memory / 2**20:.0f} MiB")
    commands = [processes.command_line(pid) for pid in cluster.tree()]
    standbys = sum("standby_worker" in command for command in commands)
    assert len(commands) - standbys == 2 + len(cluster.processes())
    assert standbys <= len(cluster.processes())
    assert memory < 600 * 10**6


def look_at_it(cluster: Cluster) -> None:
    """Check both routers, the output of `psdb status`, and the memory use."""
    if sys.platform == "linux" and processes.HAS_PROCESS_TABLE:
        check_footprint(cluster)
    routers = cluster.uri.removeprefix("mongodb://").rstrip("/").split(",")
    sets = {name: cluster.addresses(name) for name in ("shard0", "shard1", "config")}
    for hosts in sets.values():
        wait_until(lambda hosts=hosts: cluster.all_serve(hosts), "all serve")
    for number, router in enumerate(routers):
        direct = cluster.direct(router)
        if not number:
            direct.admin.command("shardCollection", "seen.items", key={"_id": "hashed"})
        direct.seen.items.insert_one({"_id": number})
        assert direct.seen.items.count_documents({}) == number + 1
    # A primary reports the others' last heartbeats, when some may still have been starting.
    found = wait_until(lambda: status_of_all_at_work(routers[1]), "all members are at work")
    assert found["chunks"] == {"seen.items": {"shard0": 1, "shard1": 1}}
    assert [row["address"].rpartition(":")[2] for row in found["routers"]] == sorted(
        router.rpartition(":")[2] for router in routers
    )
    for one in found["sets"]:
        members = one["members"]
        assert [member["address"] for member in members] == sets[one["name"]]
        assert all(member["lagSeconds"] >= 0 for member in members)
        assert one["term"] >= 1
    shown = psdb_status(routers[0]).stdout
    assert_is_a_screen(shown, [*sets["shard0"], *sets["shard1"], *sets["config"]])
    command = [sys.executable, "-m", "psdb", "status", routers[0], "--watch", "0.1"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as watching:
        assert watching.stdout is not None
        lines: list[str] = []
        while sum("\x1b[2J" in line for line in lines) < 3:
            lines.append(watching.stdout.readline())
        watching.terminate()
    second = "".join(lines).split("\x1b[H\x1b[2J")[2]
    assert_is_a_screen(second, sets["config"])


def status_of_all_at_work(router: str) -> dict[str, Any] | None:
    """Return the output of `psdb status` once each set shows a primary and two secondaries."""
    found: dict[str, Any] = json.loads(run_psdb("status", router, "--json").stdout)
    roles = [sorted(member["role"] for member in one["members"]) for one in found["sets"]]
    return found if roles == [["PRIMARY", "SECONDARY", "SECONDARY"]] * 3 else None


def psdb_status(*arguments: str) -> subprocess.CompletedProcess[str]:
    done = run_psdb("status", *arguments)
    done.check_returncode()
    return done


def assert_is_a_screen(text: str, members: list[str]) -> None:
    """Check that the status fits on a screen and shows members, roles, terms and chunks."""
    lines = text.splitlines()
    assert len(lines) <= 40
    assert max(map(len, lines)) <= 80
    assert all(any(member in line for line in lines) for member in members)
    assert sum(" PRIMARY " in line for line in lines) == 3
    assert sum(" SECONDARY " in line and " lag " not in line for line in lines) == 6
    assert sum("  term " in line for line in lines) == 3
    assert lines[-3].split() == ["seen.items", "1", "1"]
    assert lines[-1].endswith(", nothing to do")


@pytest.mark.skipif(ROUNDS > 0, reason="the large runs are asked for")
@pytest.mark.long
def test_two_shards_under_kills(tmp_path: Path) -> None:
    flags = ("--shards", "2", "--replicas", "3", "--configsvrs", "3", "--routers", "2")
    with Cluster(tmp_path / "data", *flags) as cluster:
        look_at_it(cluster)
        for change, victim in zip(CHANGES, KILLS, strict=True):
            change_over_failover(cluster, change, change, victim, 0.03, gently=victim == "to")
        play(cluster, 8000, [("from", 0.05), ("to", 0.05)])


@pytest.mark.soak
@pytest.mark.timeout(600)
@pytest.mark.parametrize("number", range(FIRST, FIRST + ROUNDS))
def test_three_shards_balanced_under_kills(tmp_path: Path, number: int) -> None:
    chance = random.Random(number)
    kills = [(role, chance.random() * 0.3) for role in chance.sample(KILLS, 3)]
    flags = ("--shards", "3", "--replicas", "3", "--configsvrs", "3", "--routers", "2")
    with Cluster(tmp_path / "data", *flags) as cluster:
        play(cluster, 12_000, kills)
        for turn, change in enumerate(CHANGES):
            for victim in KILLS:
                change_over_failover(
                    cluster,
                    f"c{turn}{victim}",
                    change,
                    victim,
                    chance.random() * 0.12,
                    gently=chance.random() < 0.5,
                )
