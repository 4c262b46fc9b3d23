"""The copy of documents and changes from the donors to the recipients of a resharding.

The coordinator fetches one batch at a time from a donor and forwards it without decoding it. Each
recipient therefore sees a single numbered sequence, and the copy never has more than one request
running on a shard, however large the collection is.
"""

from __future__ import annotations

from bson.binary import Binary
from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_configsvr.shard_keys.initial_chunks import Part
from psdb_configsvr.shards.participants import command_on, shard_row
from psdb_configsvr.shards.source import Source


class Transfer:
    """The data copy of one resharding attempt.

    Attributes:
        recipients: The shards that receive chunks.
        cloned: Every document has been copied at least once.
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
        """Copy one batch from each donor, and return whether all donors are caught up."""
        replies = [await self._copy_batch(donor) for donor in self._source.parts]
        cloned = all(reply["cloned"] for reply in replies)
        self.cloned |= cloned
        return cloned and all(reply["caughtUp"] for reply in replies)

    async def _copy_batch(self, donor: str) -> Document:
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

    async def transfer_sessions(self) -> None:
        """Copy the donors' retryable-write history to the recipients."""
        for donor in self._source.parts:
            hosts = [
                shard_row(self._cluster.store, to)["host"] for to in self.recipients if to != donor
            ]
            await command_on(self._cluster, donor, {"_shardsvrGiveSessions": 1, "toHosts": hosts})

    async def finish(self) -> None:
        """Copy the remaining changes. Writes must be blocked."""
        while not await self.step():
            pass
        await self.transfer_sessions()
        for shard in self.recipients:
            await command_on(self._cluster, shard, {"_shardsvrReshardFinish": 1, "id": self._id})

    def progress(self) -> Document:
        """Return the progress fields for `currentOp`."""
        total, seconds = (
            self._source.total,
            self._cluster.store.world.clock.monotonic() - self._began,
        )
        left = 0 if self.cloned else max(0, total("size") - self._bytes)
        metrics = {
            "approxDocumentsToCopy": total("count"),
            "documentsCopied": self._documents,
            "approxBytesToCopy": total("size"),
            "bytesCopied": self._bytes,
            "oplogEntriesApplied": self._changes,
        }
        if self._bytes:
            metrics["remainingOperationTimeEstimatedSecs"] = round(seconds * left / self._bytes)
        return {name: Int64(value) for name, value in metrics.items()}
