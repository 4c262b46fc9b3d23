"""The senders from which a member accepts Raft messages, which change leadership and the log."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from psdb_base.encoding.bson_codec import decode, encode
from psdb_shardsvr.commands.table import MEMBER_COMMANDS
from psdb_shardsvr.member import Member
from psdb_wire.connection import Connection
from psdb_wire.frames import MORE_TO_COME, build_op_msg, parse
from psdb_world.real import real_world

RAFT = encode({"_replSetRaft": 1, "host": "a:1", "$db": "admin"})
CLAIM = {"internalClient": {}}


def says(member: Member, connection: Connection, body: bytes, flags: int = 0) -> Any:
    async def answer() -> Any:
        reply = member.handler(connection, parse(build_op_msg(1, 0, body, flags=flags)))
        return reply if reply is None or type(reply) is bytes else await reply  # type: ignore[misc]

    reply = asyncio.run(answer())
    return decode(parse(reply).body) if reply else None


@pytest.mark.parametrize(
    ("greeting", "keys", "heard"),
    [
        (None, (), False),
        (None, (b"key",), False),
        ({}, (), False),
        (CLAIM, (), True),
        (CLAIM, (b"key",), False),
    ],
)
def test_raft_messages_are_accepted_only_from_valid_senders(
    greeting: dict[str, Any] | None,
    keys: tuple[bytes, ...],
    heard: bool,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    world = replace(real_world(), cluster_keys=keys)
    options = {"replication": {"replSetName": "rs"}}
    monkeypatch.setattr(Member, "check_database", lambda *_: None)  # it accesses the store
    member = Member(world, MEMBER_COMMANDS, options, str(tmp_path))
    assert member.replica_set is not None
    taken: list[Any] = []
    monkeypatch.setattr(member.replica_set.transport, "take", lambda body, _: taken.append(body))
    monkeypatch.setattr(member.replica_set, "admits", lambda _request: True)
    # these two access the store as well
    monkeypatch.setattr(member, "reply_times", lambda _op=None: b"")
    monkeypatch.setattr(member, "ended", lambda *_: None)
    connection = Connection(1)
    if greeting is not None:
        assert says(member, connection, encode({"hello": 1, **greeting, "$db": "admin"}))["ok"] == 1
    assert says(member, connection, RAFT, MORE_TO_COME) is None
    assert len(taken) == heard
    if not heard:
        assert says(member, connection, RAFT)["code"] == 13
        assert taken == []
