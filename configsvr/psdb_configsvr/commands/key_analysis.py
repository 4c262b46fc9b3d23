"""The config server's part of `analyzeShardKey` and `configureQueryAnalyzer`."""

from __future__ import annotations

import heapq
from collections import Counter
from typing import Final

from bson.datetime_ms import DatetimeMS
from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.sharding.shard_keys import KeyPattern, check_pattern
from psdb_configsvr.catalog.store import CatalogStore
from psdb_configsvr.member import ConfigMember
from psdb_configsvr.shards.source import Source
from psdb_query.numeric import to_double
from psdb_server.arguments.namespaces import split_namespace
from psdb_server.dispatch.command import Reply, Request, bind

_ANALYZERS: Final = "queryAnalyzers"
_SAMPLES_BYTES: Final = 8 * 2**20
"""The cap of `config.sampledQueries`, chosen so that its contents fit in one reply."""
_RATE_MAX: Final = 50
_SAMPLE_DEFAULT: Final = 100_000
_RANGES: Final = 100
_MOST_COMMON: Final = 5
_MONOTONIC: Final = 0.7
_ROUTER_ALIVE_MS: Final = 30_000


async def _source(request: Request[ConfigMember]) -> Source:
    split_namespace(str(request.target))
    source = await Source.look_up(request.node.cluster, str(request.target))
    if "timeseries" in source.first["options"]:
        raise MongoError(
            Code.ILLEGAL_OPERATION, "Operation not supported for a timeseries collection"
        )
    return source


def _invalid_options(message: str) -> MongoError:
    return MongoError(Code.INVALID_OPTIONS, message)


# -- query sampling --------------------------------------------------------------------------------


async def configure(request: Request[ConfigMember]) -> Reply:
    """Enable or disable query sampling for a collection."""
    cluster, wanted = request.node.cluster, _configuration(request.args)
    source = await _source(request)
    options: Document = {"capped": True, "size": _SAMPLES_BYTES}
    await cluster.store.catalog.create_if_missing("config", "sampledQueries", options)
    await cluster.store.ready(_ANALYZERS)
    old, now = (
        cluster.store.find(_ANALYZERS, source.ns),
        DatetimeMS(cluster.store.world.clock.now_ms()),
    )
    row = {"_id": source.ns, "collUuid": source.first["uuid"], **wanted}
    row["stopTime" if wanted["mode"] == "off" else "startTime"] = now
    cluster.store.write([(_ANALYZERS, row)])
    before = {} if old is None else {"oldConfiguration": _configuration(old)}
    return {"newConfiguration": wanted, **before}


def _configuration(args: Document) -> Document:
    mode = args["mode"]
    if mode not in ("full", "off"):
        raise MongoError(
            Code.BAD_VALUE,
            f"Enumeration value '{mode}' for field 'configureQueryAnalyzer.mode' is not a valid "
            "value.",
        )
    if mode == "off":
        if "samplesPerSecond" in args:
            raise _invalid_options("Cannot specify 'samplesPerSecond' when 'mode' is \"off\"")
        return {"mode": mode}
    if "samplesPerSecond" not in args:
        raise _invalid_options("'samplesPerSecond' must be specified when 'mode' is not \"off\"")
    rate = to_double(args["samplesPerSecond"])
    if not 0 < rate <= _RATE_MAX:
        raise _invalid_options(
            f"'samplesPerSecond' must be above 0 and less than or equal to {_RATE_MAX}"
        )
    return {"mode": mode, "samplesPerSecond": rate}


def analyzers(store: CatalogStore) -> list[Document]:
    """Return the collections whose queries are sampled, with each router's share of the rate."""
    rows = [row for row in store.unordered(_ANALYZERS) if row["mode"] == "full"]
    since = store.world.clock.now_ms() - _ROUTER_ALIVE_MS
    routers = sum(int(row["ping"]) > since for row in store.unordered("mongos") if rows)
    return [{**row, "samplesPerSecond": row["samplesPerSecond"] / max(1, routers)} for row in rows]


# -- key characteristics ---------------------------------------------------------------------------


async def analyze(request: Request[ConfigMember]) -> Reply:
    """Return a key's characteristics, and the range bounds and UUID that the router needs."""
    args = request.args
    pattern = check_pattern(args["key"])
    of_key, of_queries = (
        args.get(name, True) for name in ("keyCharacteristics", "readWriteDistribution")
    )
    if not of_key and not of_queries:
        raise _invalid_options("Cannot skip analyzing all metrics")
    source = await _source(request)
    if not source.total("count"):
        raise MongoError(
            Code.ILLEGAL_OPERATION, "Cannot analyze a shard key for an empty collection"
        )
    rate, indexes = _rate(args, source.total("count")), _supporting(pattern, source.first)
    if not indexes and not of_queries:
        raise MongoError(
            Code.ILLEGAL_OPERATION,
            "Cannot analyze the characteristics of a shard key that does not have a supporting "
            "index",
        )
    reply: Document = {}
    try:
        if of_key and indexes:
            reply["keyCharacteristics"] = await _characteristics(source, pattern, rate, indexes)
        if of_queries:
            cuts = pattern.even_split_points(await source.sample(pattern, 10 * _RANGES), _RANGES)
            reply["ranges"] = {"cuts": cuts, "uuid": source.first["uuid"]}
    except MongoError as error:
        if error.code != Code.SHARD_KEY_NOT_FOUND:
            raise
        raise MongoError(Code.BAD_VALUE, "The shard key contains an array field") from None
    return reply


def _rate(args: Document, count: int) -> float:
    if "sampleRate" in args and "sampleSize" in args:
        raise _invalid_options("Cannot specify both 'sampleRate' and 'sampleSize'")
    by_size = min(1, args.get("sampleSize", _SAMPLE_DEFAULT) / count)
    rate = to_double(args.get("sampleRate", by_size))
    if not 0 < rate <= 1:
        raise MongoError(Code.BAD_VALUE, "'sampleRate' must be > 0 and <= 1, 'sampleSize' > 0")
    return rate


def _supporting(pattern: KeyPattern, part: Document) -> list[Document]:
    """Return the indexes that start with the key's fields and have one entry per document."""
    return [
        spec
        for spec in part["indexes"]
        if tuple(spec["key"])[: len(pattern.names)] == pattern.names
        and spec["name"] not in part["multikey"]
        and not any(spec.get(name) for name in ("collation", "partialFilterExpression", "sparse"))
    ]


async def _characteristics(
    source: Source, pattern: KeyPattern, rate: float, indexes: list[Document]
) -> Document:
    counts: Counter[bytes] = Counter()
    shown: dict[bytes, Document] = {}
    longest: list[bytes] = []
    for shard in source.parts:
        keys: list[bytes] = []
        async for batch in source.values(shard, pattern, rate):
            for values in batch:
                keys.append(pattern.bound_key(pattern.place(values)))
                counts[keys[-1]] += 1
                if counts[keys[-1]] == 2 or len(shown) < _MOST_COMMON:
                    shown[keys[-1]] = values
        longest = max(longest, keys, key=len)
    return {
        "numDocsTotal": Int64(source.total("count")),
        "avgDocSizeBytes": Int64(source.total("size") // source.total("count")),
        "numDocsSampled": Int64(counts.total()),
        "isUnique": any(
            tuple(spec["key"]) == pattern.names and (spec.get("unique") or spec["name"] == "_id_")
            for spec in indexes
        ),
        "numDistinctValues": Int64(len(counts)),
        "mostCommonValues": [
            {"value": shown[key], "frequency": Int64(counts[key])}
            for key in heapq.nlargest(_MOST_COMMON, shown, key=counts.__getitem__)
        ],
        "monotonicity": _monotonicity(longest),
    }


def _monotonicity(keys: list[bytes]) -> Document:
    """Measure how well key order follows insertion order, by Spearman's rank correlation."""
    count = len(keys)
    if len(set(keys)) < 2:
        return {"type": "not monotonic"}
    by_key = sorted(range(count), key=keys.__getitem__)
    apart = sum((rank - at) ** 2 for rank, at in enumerate(by_key))
    coefficient = 1 - 6 * apart / (count * (count**2 - 1))
    kind = "monotonic" if abs(coefficient) >= _MONOTONIC else "not monotonic"
    return {"recordIdCorrelationCoefficient": coefficient, "type": kind}


COMMANDS = (bind("analyzeShardKey", analyze), bind("configureQueryAnalyzer", configure))
