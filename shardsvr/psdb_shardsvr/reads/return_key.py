"""The index keys that `returnKey` and `{$meta: "indexKey"}` return.

An encoded key does not keep the types of its values. The key through which a plan reaches a
document is therefore generated again, and each component is matched with the value that it encodes.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from bson.int64 import Int64

from psdb_base.documents import order, paths
from psdb_base.documents.values import MISSING, UNDEFINED, Document
from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.pausing import paced, pausable
from psdb_base.sharding.shard_hash import hash64
from psdb_query.bounds import keys
from psdb_shardsvr.planning.access_paths.wildcard import PATH
from psdb_shardsvr.planning.indexes import GEO_KINDS
from psdb_shardsvr.planning.key_filter import decoded_component
from psdb_shardsvr.planning.nodes import IdLookup, IndexScan
from psdb_shardsvr.planning.plan import Plan
from psdb_shardsvr.planning.selected import Selected
from psdb_store.indexes.keys import is_descending


def key_reader(plan: Plan) -> Callable[[Document], Document]:
    """Return a function that computes a document's index key, or {} if the plan reads none.

    Raises NotImplemented (238) for a scan of a geospatial index, whose keys are internal.
    """
    nodes = plan.winner.subtree()
    nodes += [one for node in nodes if type(node) is Selected for one in node.replaced.subtree()]
    if any(isinstance(node, IdLookup) for node in nodes):
        return lambda document: {"_id": document["_id"]}
    scans = [node for node in nodes if isinstance(node, IndexScan) and node.index.kind != "text"]
    if any(scan.index.kind in GEO_KINDS for scan in scans):
        raise MongoError(Code.NOT_IMPLEMENTED, "PSDB cannot return the keys of a geospatial index")
    return partial(_first_key, scans)


@pausable
def _first_key(scans: list[IndexScan], document: Document) -> Document:
    for scan in paced(scans):
        if found := list(filter(scan.ranges.contains, scan.index.keys_of(document))):
            return _decoded(scan, max(found) if scan.reverse else min(found), document)
    return {}


@pausable
def _decoded(scan: IndexScan, key: bytes, document: Document) -> Document:
    descending = tuple(map(is_descending, scan.pattern.values()))
    result: Document = {}
    wildcard_path = None
    for name, part in zip(scan.pattern, keys.split(key, descending), strict=True):
        if name == PATH:
            result[name] = wildcard_path = decoded_component(part) or None
            continue
        path, wildcard_path = paths.split(wildcard_path or name), None
        if scan.pattern[name] == "hashed":
            value = paths.get(document, path)
            result[name] = Int64(hash64(None if value is MISSING else value))
        else:
            values = paced([*paths.values_along(document, path), UNDEFINED])
            collation = scan.index.collation
            equal = (v for v in values if v is not MISSING and order.key(v, collation) == part)
            result[name] = next(equal, None)
    return result
