"""Documents on their way from a collection to its successor.

The coordinator asks each donor for a batch and hands the parts on unread, one batch at a time. So
a recipient sees one numbered sequence, and the copy takes one request's turn from each shard's
clients, however large the collection is.
"""

from __future__ import annotations

from bson.binary import Binary
from bson.int64 import Int64

from psdb_base.values import Document
from psdb_configsvr.shard_keys.initial_chunks import Part
from psdb_configsvr.shards.participants import command_on, shard_row
from psdb_configsvr.shards.source import Source


class Transfer:
    """The copy of one attempt.

    Attributes:
        recipients: The shards that get chunks.
        cloned: Every document was copied once.

    """

    def __init__(self, source: Source, attempt: Binary, key: Document, parts: list[Part]) -> None:
        self._cluster = source.cluster
        self._source = source
        self._id = attempt
        self._plan = {"key": key, "chunks": [{"min": low, "shard": to} for low, _, to in parts]}
        self._positions: dict[str, Document] = {}
        self._number = self._documents = self._bytes = self._changes = 0
        self._began = self._cluster.store.world.clock.monotonic()
        self.recipients = sorted({shard for _, _, shard in parts})
        self.cloned = False

    async def step(self) -> bool:
        """Bring a batch from each donor; tell whether that was all they had."""
        replies = [await self._bring(donor) for donor in self._source.parts]
        cloned = all(reply["cloned"] for reply in replies)
        self.cloned |= cloned
        return cloned and all(reply["caughtUp"] for reply in replies)

    async def _bring(self, donor: str) -> Document:
        source = self._source
        plan = {**self._plan, "owned": source.owned[donor]} if source.owned else self._plan
        reply = await command_on(
            self._cluster,
            donor,
            {
                "_shardsvrReshardRead": 1,
                "ns": source.ns,
                "uuid": source.first["uuid"],
                "plan": plan,
                "position": self._positions.get(donor),
            },
        )
        parts, changed = {part.pop("shard"): part for part in reply["parts"]}, reply["changed"]
        self._number += 1
        for shard in self.recipients if changed else parts:
            part = parts.get(shard, {"origins": [], "documents": b""})
            await command_on(
                self._cluster,
                shard,
                {
                    "_shardsvrReshardTake": 1,
                    "id": self._id,
                    "number": self._number,
                    "donor": donor,
                    "changed": changed,
                    **part,
                },
            )
            self._documents += len(set(part["origins"]).difference(changed))
            self._bytes += len(part["documents"])
        self._changes += len(changed)
        self._positions[donor] = reply["position"]
        return reply

    async def give_sessions(self) -> None:
        """Have the recipients learn of the donors' retryable writes."""
        for donor in self._source.parts:
            hosts = [
                shard_row(self._cluster.store, to)["host"] for to in self.recipients if to != donor
            ]
            await command_on(self._cluster, donor, {"_shardsvrGiveSessions": 1, "toHosts": hosts})

    async def finish(self) -> None:
        """Bring the rest; nothing is written meanwhile."""
        while not await self.step():
            pass
        await self.give_sessions()
        for shard in self.recipients:
            await command_on(self._cluster, shard, {"_shardsvrReshardFinish": 1, "id": self._id})

    def progress(self) -> Document:
        """Return how far it is, in the names of `currentOp`."""
        total, seconds = (
            self._source.total,
            self._cluster.store.world.clock.monotonic() - self._began,
        )
        left = 0 if self.cloned else max(0, total("size") - self._bytes)
        figures = {
            "approxDocumentsToCopy": total("count"),
            "documentsCopied": self._documents,
            "approxBytesToCopy": total("size"),
            "bytesCopied": self._bytes,
            "oplogEntriesApplied": self._changes,
        }
        if self._bytes:
            figures["remainingOperationTimeEstimatedSecs"] = round(seconds * left / self._bytes)
        return {name: Int64(value) for name, value in figures.items()}
