"""Query sampling for `analyzeShardKey`."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from bson.binary import Binary

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import MongoError
from psdb_router.config_servers import ConfigServers
from psdb_server.arguments.generic import GENERIC_FIELDS
from psdb_server.declarations.table import declared
from psdb_server.dispatch.command import Request
from psdb_server.peers.messages import STATEMENT_FIELDS
from psdb_world.ports import World

_SAMPLED: Final = ("find", "aggregate", "count", "distinct", "update", "delete", "findAndModify")
READS: Final = tuple(name for name in _SAMPLED if not declared(name).writes)
WRITES: Final = tuple(name for name in _SAMPLED if declared(name).writes)
_SAMPLE_BYTES_MAX: Final = 16 * 1024


class QuerySampler:
    """Samples the first query on a collection in each interval, and saves samples in batches.

    Attributes:
        analyzers: The sampled collections by namespace, each with this router's sample rate.
    """

    def __init__(self, world: World, config: ConfigServers) -> None:
        self._world = world
        self._config = config
        self.analyzers: dict[str, Document] = {}
        self._taken: list[Document] = []

    def sample(self, request: Request) -> None:
        """Record a command if a sample is due; of a write batch, keep the first statement."""
        name, world = request.command.name, self._world
        analyzer = self.analyzers.get(f"{request.db}.{request.target}")
        now = world.clock.monotonic()
        if analyzer is None or name not in _SAMPLED or now < analyzer.get("next", now):
            return
        analyzer["next"] = now + 1 / analyzer["samplesPerSecond"]
        command = {key: value for key, value in request.body.items() if key not in GENERIC_FIELDS}
        for key, raws in request.message.sequences:
            command[key] = [bson_codec.decode(raw) for raw in raws[:1]]
        if type(command.get(STATEMENT_FIELDS.get(name, ""))) is list:
            command[STATEMENT_FIELDS[name]] = command[STATEMENT_FIELDS[name]][:1]
        if len(bson_codec.encode(command)) <= _SAMPLE_BYTES_MAX:
            self._taken.append(
                {
                    "_id": Binary(world.random.uuid(), 4),
                    "ns": analyzer["_id"],
                    "collectionUuid": analyzer["collUuid"],
                    "cmdName": name,
                    "cmd": command,
                }
            )

    async def save(self) -> None:
        """Write the pending samples to the config server; they are lost if it is unavailable."""
        taken, self._taken = self._taken, []
        if taken:
            with suppress(MongoError):
                await self._config.from_primary(
                    "config", {"insert": "sampledQueries", "documents": taken, "ordered": False}
                )

    async def saved(self, spec: Document) -> list[Document]:
        """Return the saved samples, from all routers, that match a filter."""
        await self.save()
        reply = await self._config.from_primary(
            "config", {"find": "sampledQueries", "filter": spec, "batchSize": 1_000_000}
        )
        rows: list[Document] = reply["cursor"]["firstBatch"]
        return rows
