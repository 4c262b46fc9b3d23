"""A server process logs event-loop stalls and exports the longest one."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
from pymongo import MongoClient

from psdb_server.diagnostics.prometheus import exposition
from support.servers import Server
from support.waiting import wait_until

pytestmark = pytest.mark.long

SLOW_QUERY = """
import runpy, time
from psdb_server.node import Node

original = Node.reply_times

def slow_reply(node, op=None):
    if op is not None and op.ns == "shop.slow":
        end = time.thread_time() + 0.4
        while time.thread_time() < end:
            pass
    return original(node, op)

Node.reply_times = slow_reply
runpy.run_module("psdb", run_name="__main__")
"""
"""Runs `psdb` so that a query on one collection uses a fixed amount of CPU time on any machine."""


def stalls_of(server: Server, ns: str) -> list[dict[str, Any]]:
    lines = [json.loads(line) for line in server.log_text().splitlines() if ":7100050," in line]
    return [line["attr"] for line in lines if line["attr"].get("ns") == ns]


def test_a_stall_is_logged_with_its_operation(tmp_path: Path) -> None:
    server = Server.up(tmp_path / "data")
    server.program = ("-c", SLOW_QUERY)
    with server, MongoClient[Any](server.uri) as client:
        # The first query imports modules, which without cached bytecode would outweigh the loop.
        list(client.shop.first.find({"n": 1}))
        list(client.shop.slow.find({"secret": 1}))
        stall = wait_until(lambda: stalls_of(server, "shop.slow"), seconds=20)[0]
        assert stall["command"] == "find"
        assert stall["cpuMillis"] >= 400
        assert stall["stack"][0] == "__main__.slow_reply"
        assert "secret" not in server.log_text()
        status = client.admin.command("serverStatus")
    longest = status["load"]["longestStallMillis"]
    assert longest >= stall["cpuMillis"]
    assert status["load"]["stalls"] >= 1
    metrics = exposition({"serverStatus": status}, {})
    assert f"mongodb_ss_load_longestStallMillis {longest}\n" in metrics
