"""A long Raft message is sent one fragment per iteration of the event loop, and reassembled."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from psdb_base.encoding.bson_codec import decode, encode
from psdb_shardsvr.replication import fragments, links
from psdb_shardsvr.replication.fragments import Reassembler, with_lines
from psdb_wire.frames import parse
from psdb_world.ports import World
from support.simdisk import SimDisk
from support.store_kit import run

HEAD = {"_replSetRaft": 1, "m": {"e": b"\5e\0\1\0\0\0\0"}}
LINES = [b"a" * 500, b"b", b"c" * 97, b"d" * 300]


def reassembled(commands: list[dict[str, Any]]) -> list[Any]:
    reassembler = Reassembler()
    return [
        reassembler.take(part["_replSetPart"], part["offset"], part["total"], part["data"])
        for part in commands
    ]


def test_fragments_of_any_size_are_reassembled(monkeypatch: pytest.MonkeyPatch) -> None:
    parts = with_lines(HEAD, LINES)
    assert decode(b"".join(parts)) == {**HEAD, "e": b"\n".join(LINES)}
    for size in range(len(parts[0]), 200):
        monkeypatch.setattr(fragments, "FRAGMENT_BYTES", size)
        commands = list(map(decode, fragments.fragments(1, parts)))
        *unfinished, whole = reassembled(commands)
        assert (any(unfinished), whole) == (False, {**HEAD, "e": LINES})
        assert not any(reassembled(commands[:2] + commands[3:]))


def test_the_lines_need_not_be_the_last_field(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fragments, "FRAGMENT_BYTES", 100)
    message = {"e": b"\n".join(LINES), **HEAD}
    assert reassembled(list(map(decode, fragments.fragments(1, [encode(message)]))))[-1] == message


class Recorder:
    """A connection that records the commands sent on it."""

    closed = False

    def __init__(self) -> None:
        self.sent: list[dict[str, Any]] = []

    def backlog_bytes(self) -> int:
        return 0

    def push(self, frame: bytes) -> None:
        self.sent.append(decode(parse(frame).body))


def test_a_link_sends_one_fragment_at_a_time_and_in_order(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fragments, "FRAGMENT_BYTES", 100)
    monkeypatch.setattr(links, "FRAME_BYTES_MAX", 200)
    connection = Recorder()

    async def connect(*_: Any, **__: Any) -> Recorder:
        return connection

    async def main(world: World) -> list[int]:
        link, counts = links.Link(world, "peer:1", None, lambda: None), []
        link.open()
        await asyncio.sleep(0)
        for body in (with_lines(HEAD, LINES), [encode({"n": 1})]):
            assert link.send(body)
        for _ in range(13):
            counts.append(len(connection.sent))
            await asyncio.sleep(0)
        assert link.send([encode({"n": 2})])
        return counts

    monkeypatch.setattr(links, "open_connection", connect)
    assert run(main, SimDisk()) == [*range(12), 11]
    assert reassembled(connection.sent[:-2])[-1]["e"] == LINES
    assert connection.sent[-2:] == [{"n": 1}, {"n": 2}]
