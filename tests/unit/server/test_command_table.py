"""A command table loads its parts on demand."""

from __future__ import annotations

import subprocess
import sys

import pytest
from msgspec.structs import replace

from psdb_server.dispatch.command import bind
from psdb_server.dispatch.command_table import CommandTable


def table_of(loaded: list[str], **parts: str) -> CommandTable:
    def part(label: str, names: str):
        def load():
            loaded.append(label)
            return [replace(bind("ping", None), name=name, help=label) for name in names.split()]

        return load

    return CommandTable(*(part(label, names) for label, names in parts.items()))


def test_a_lookup_loads_parts_until_it_finds_the_name() -> None:
    loaded = []
    table = table_of(loaded, first="a", second="b", third="c")
    assert table["b"].help == "second"
    assert table["a"].help == "first"
    assert loaded == ["first", "second"]
    assert table.get("unknown") is None
    assert loaded == ["first", "second", "third"]


def test_the_first_definition_counts_and_iteration_is_sorted() -> None:
    table = table_of([], first="c b", second="b a")
    assert [(name, row.help) for name, row in table.items()] == [
        ("a", "second"),
        ("b", "first"),
        ("c", "first"),
    ]


def test_a_part_that_failed_to_load_is_tried_again() -> None:
    failures = [OSError("Too many open files")]

    def load():
        if failures:
            raise failures.pop()
        return [replace(bind("ping", None), name="a")]

    table = CommandTable(load)
    with pytest.raises(OSError, match="Too many"):
        table.get("a")
    assert table["a"].name == "a"


@pytest.mark.long
def test_a_cluster_that_only_inserts_imports_no_other_commands_and_no_planner(tmp_path) -> None:
    program = f"""
import asyncio, sys
from psdb.launch.cluster import LocalCluster
from psdb_wire.channel import LocalChannel
from psdb_world.real import real_world

async def main():
    cluster = LocalCluster(real_world(), {{}}, {str(tmp_path)!r})
    await cluster.start()
    client = LocalChannel(cluster.router.handle, lambda: 0)
    await client.command("admin", {{"ismaster": 1}})
    assert (await client.command("shop", {{"insert": "items", "documents": [{{}}]}}))["n"] == 1
    print(*sys.modules)
    await cluster.stop()

asyncio.run(main())
"""
    modules = subprocess.check_output([sys.executable, "-c", program], text=True).split()
    assert "psdb_shardsvr.commands.writes.insert" in modules
    assert "psdb_shardsvr.commands.accounts.users" not in modules
    assert "psdb_shardsvr.planning" not in modules
    assert "psdb_configsvr.commands.balancer" not in modules
    assert "psdb_router.commands.admin.backup" not in modules
