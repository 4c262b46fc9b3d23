"""Commands for `psdb.testing`. They exist only when `enableTestCommands` is set."""

from __future__ import annotations

from collections import defaultdict
from typing import Final

from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_server.commands import application_clock
from psdb_server.dispatch.command import Reply, Request, bind
from psdb_shardsvr.member import Member
from psdb_store.log.entry import Effect

_PAGE_ENTRIES: Final = 1000
_PAGE_BYTES: Final = 2**20
_PLACEMENT_ONLY: Final = frozenset({"migration", "rangeDeletion"})
"""The origins of effects that move documents between shards without changing them."""


async def clock(request: Request[Member]) -> Reply:
    """Change the application clock, and delete the documents that have expired by its time."""
    member = request.node
    reply = application_clock.change_clock(request)
    if member.parameters["ttlMonitorEnabled"]:
        await member.ttl.sweep()
    return reply


async def changes(request: Request[Member]) -> Reply:
    """Report what the log entries after index `after` changed, one page at a time.

    The reply has the `index` at which the page ends, and whether there is `more`. Without `after`,
    the page is empty and ends at the end of the log. Raises CappedPositionLost (136) if the entries
    are no longer retained.
    """
    member = request.node
    engine = member.engine
    index = end = engine.log_end
    await engine.committed(end)
    changed: dict[str, Document] = defaultdict(lambda: {"updated": [], "insertedOrDeleted": []})
    if request.args.get("after", end) < end:
        for entry in await engine.log_reader.read(
            request.args["after"], _PAGE_ENTRIES, _PAGE_BYTES
        ):
            index = entry.index
            for effect in entry.effects:
                if effect.by not in _PLACEMENT_ONLY:
                    _note(effect, changed)
    return {
        "index": Int64(index),
        "more": index < end,
        "openTransactions": len(member.transactions.idle()),
        "collections": [{"ns": ns, **row} for ns, row in changed.items()],
    }


def _note(effect: Effect, changed: dict[str, Document]) -> None:
    row = changed[effect.ns]
    if effect.op != "c":
        ids = row["updated" if effect.op == "u" else "insertedOrDeleted"]
        ids.append(effect.document_key.get("_id"))
        return
    change = effect.document or {}
    row["indexes" if "spec" in change else "redefined"] = True
    if "to" in change:
        changed[change["to"]]["redefined"] = True


COMMANDS = (bind("_psdbChanges", changes), bind("_psdbClock", clock))
