"""`psdbHealth`: a member's findings, and a test of whether it can commit a write."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

import msgspec

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_server.commands import relay
from psdb_server.diagnostics.findings import CHECK_SECONDS, ERROR, Finding, Kind, documents
from psdb_server.dispatch.command import Reply, Request, bind
from psdb_shardsvr.catalog.settings import WRITE_BLOCK, default_concern
from psdb_shardsvr.commands.settings.cluster_parameters import parameters_in_effect
from psdb_shardsvr.commands.settings.cluster_settings import concerns_in_effect
from psdb_shardsvr.member import Member
from psdb_store.records.catalog import index_hashes

_LOOK_SECONDS: Final = 0.25


async def health(request: Request[Member]) -> Reply:
    """Return the findings. With `check`, a primary also commits a no-op."""
    member = request.node
    host = member.host if member.replica_set is None else member.replica_set.own_host
    report = await member.report()
    found = member.findings()
    is_writable = member.is_primary and all(one.severity != ERROR for one in found)
    if is_writable and request.args.get("check") and (cause := await _commit_noop(member)):
        remedy = "Check the load, the disks and the links of the voting members"
        is_writable = False
        found = member.findings()
        if all(one.severity != ERROR for one in found):
            found.append(Finding(Kind.NO_COMMIT, host, cause, remedy, ERROR))
    return {
        "writable": is_writable,
        "findings": documents(found),
        "host": host,
        "wallMillis": member.world.clock.now_ms(),
        "member": msgspec.to_builtins(report),
        "hasUnenforcedUsers": await _has_unenforced_users(member),
        "settings": _settings(member) if request.is_from_server else {},
        **({"indexes": await _indexes(request)} if request.args.get("indexes") else {}),
    }


def _settings(member: Member) -> Document:
    """Return the values in effect, which are equal on all sets even if one was never set."""
    with suppress(MongoError):
        shapes = member.settings.query_settings()
        return {
            **concerns_in_effect(member.settings),
            **parameters_in_effect(member.settings),
            "querySettings": {shape: row["settings"] for shape, row in shapes.items()},
            "userWriteBlockMode": bool(member.settings.get(WRITE_BLOCK)),
        }
    return {}


async def _indexes(request: Request[Member]) -> list[list[str]]:
    """Return the name and the digest of each secondary index."""
    rows: list[list[str]] = []
    for c in request.node.engine.catalog.all():
        rows += ([f"{name} on {c.ns}", f"{hash_:x}"] for name, hash_ in index_hashes(c).items())
        await request.op.yield_point()
    return rows


async def _has_unenforced_users(member: Member) -> bool:
    with suppress(MongoError):  # a damaged member must still report its findings
        return not member.enforces_auth and not await member.accounts.is_empty()
    return False


async def _commit_noop(member: Member) -> str:
    """Return why a no-op does not commit, or ""."""
    engine = member.engine
    if member.replica_set is None and engine.state.memberships:
        return ""  # any write would keep this standalone from rejoining its set
    try:
        engine.writer.check_writable()
        async with asyncio.timeout(CHECK_SECONDS):
            index = engine.writer.append_noop()
            # A member may have failed a moment ago. Its finding ends the wait.
            while all(one.severity != ERROR for one in member.findings()):
                with suppress(TimeoutError):
                    async with asyncio.timeout(_LOOK_SECONDS):
                        await _acknowledged(member, index)
                        return ""
    except TimeoutError:
        return f"a test write was not committed within {CHECK_SECONDS:g} s"
    except MongoError as error:
        return f"a test write failed: {error.message}"
    return "a test write was not committed"


async def _acknowledged(member: Member, index: int) -> None:
    """Wait as a write without an explicit write concern does."""
    await member.engine.committed(index)
    if member.replica_set is not None and not member.is_config_server:
        concern = default_concern(member.settings, "defaultWriteConcern")
        await member.replica_set.waiters.wait_for(index, concern)


async def _relay(member: Member, address: str, command: Document) -> Document:
    replica_set = member.replica_set
    if replica_set is None or not (replica_set.config and replica_set.config.by_host(address)):
        raise relay.not_a_member(address)
    return await replica_set.transport.peers.request(address, command, relay.seconds_for(command))


COMMANDS = (bind("psdbHealth", health), relay.command(_relay))
