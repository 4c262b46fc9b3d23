"""The index commands `createIndexes`, `dropIndexes` and `listIndexes`."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.former_behavior import Former, Restriction
from psdb_base.index_options import INDEX_OPTIONS
from psdb_query.describe import text_of
from psdb_query.numeric import clamp_to_long, to_double
from psdb_server.arguments.fields import is_number, type_name
from psdb_server.arguments.numbers import is_nan
from psdb_server.auth.grants import Access
from psdb_server.dispatch.command import Reply, Request, bind
from psdb_shardsvr.catalog import timeseries
from psdb_shardsvr.catalog.collections import PROFILE
from psdb_shardsvr.commands.ddl import in_transactions
from psdb_shardsvr.commands.ddl.collection_options import other_clustered_index
from psdb_shardsvr.commands.ddl.collections import cursor_reply
from psdb_shardsvr.commands.ddl.index_options import check_hiding
from psdb_shardsvr.commands.ddl.replaced import repeated_if_replaced
from psdb_shardsvr.commands.targets import existing_collection, find_collection, name_of
from psdb_shardsvr.concurrency.write_timeout import waiting
from psdb_shardsvr.member import Member
from psdb_shardsvr.middleware import membership
from psdb_shardsvr.reads.buckets import index_of_buckets
from psdb_store.indexes import specifications, text_geo_specifications
from psdb_store.indexes.kinds import compile_partial
from psdb_store.own_indexes import is_constraint
from psdb_store.records.catalog import ID_INDEX_SPEC
from psdb_store.records.collection import Collection, Index


def _check_inherited(collection: Collection, specs: list[Document]) -> None:
    """Reject 2d and text indexes that would inherit the collection's collation.

    As MongoDB's manual says, they must be created with `{locale: "simple"}`.
    """
    inherited = collection.options.get("collation", {})
    if inherited.get("locale", "simple") == "simple":
        return
    for spec in specs:
        kind = specifications.index_kind(spec["key"])
        if kind in ("2d", "text") and "collation" not in spec:
            raise MongoError(
                Code.CANNOT_CREATE_INDEX,
                f"Index type '{kind}' does not support collation: {text_of(inherited)}",
            )


async def create_indexes(request: Request[Member]) -> Reply:
    """Create indexes; those that exist already are skipped."""
    member, name = request.node, name_of(request)
    specs = request.args["indexes"]
    if (request.db, name) == ("config", "transactions"):
        raise MongoError(
            Code.ILLEGAL_OPERATION, "not allowed to create index on config.transactions"
        )
    if not specs:
        raise MongoError(Code.BAD_VALUE, "Must specify at least one index to create")
    if request.args.get("commitQuorum") is not None:
        check_quorum(member, request.args["commitQuorum"])
    found = member.collections.latest(request.op, request.db, name)
    checked = _check_before_creation(request, found)
    if request.op.snapshot is not None:
        return in_transactions.create_indexes(request, specs)
    if found is None and member.engine.keeps_membership and not any(map(is_constraint, checked)):
        remedy = "Check the name, or create the collection on the set's primary"
        raise membership.refusal(f"Creating the collection {request.db}.{name}", remedy)
    uuid = request.args.get("collectionUUID")
    if (
        found is None
        and uuid is None
        and (reply := await _create_with_collection(request, name, checked))
    ):
        return reply
    while True:
        if uuid is not None:  # a rename or a drop must not make this recreate the collection
            await member.collections.ready(request.op, request.db, name, Access.METADATA)
            member.collections.check_uuid(request.op, request.db, name, uuid)
        existed = member.collections.latest(request.op, request.db, name) is not None
        collection = await member.collections.for_write(
            request.op, request.db, name, Access.METADATA
        )
        try:
            return await _create_in(request, collection, existed=existed)
        except MongoError as error:
            # If the collection was dropped or renamed before the build had work, start over.
            gone = collection.dropped or collection.name != name
            if not gone or (error.code != Code.NAMESPACE_NOT_FOUND and collection.next_rid > 1):
                raise


def _check_before_creation(
    request: Request[Member], collection: Collection | None
) -> list[Document]:
    """Return the validated specifications, so that a failed command creates no collection."""
    specs = request.args["indexes"]
    version = request.node.parameters.version
    if Restriction.CAPPED_TTL.applies(version) and collection is not None and collection.is_capped:
        if any("expireAfterSeconds" in spec for spec in specs):
            raise Restriction.CAPPED_TTL.error(Code.CANNOT_CREATE_INDEX, version)
    if Former.SPHERE_INDEX_3.applies(version):
        for spec in specs:
            if type(spec.get("key")) is dict and "2dsphere" in spec["key"].values():
                spec.setdefault("2dsphereIndexVersion", 3)
    ignore_unknown = request.args.get("ignoreUnknownIndexOptions", False)
    checked = [specifications.check(spec, ignore_unknown=ignore_unknown) for spec in specs]
    for given, spec in zip(specs, checked, strict=True):
        check_hiding(request.target, given)
        text_geo_specifications.check_new(spec)
        if request.generic.api_strict and specifications.index_kind(spec["key"]) == "text":
            raise MongoError(
                Code.API_STRICT_ERROR, "text indexes cannot be created with apiStrict: true"
            )
        if "partialFilterExpression" in spec:
            compile_partial(spec)
    _check_clustered(collection, specs)
    if collection is None:
        _check_together([], checked)
    return checked


async def _create_with_collection(
    request: Request[Member], name: str, checked: list[Document]
) -> Document | None:
    """Create the missing collection with its indexes, or return None to do so step by step."""
    specs = [ID_INDEX_SPEC]
    try:
        _check_together(specs, checked)
        if len(specs) == 1:
            return None
        collection = await request.node.collections.create_with_indexes(
            request.op, request.db, name, specs[1:]
        )
    except MongoError as error:
        if error.code != Code.NAMESPACE_EXISTS:
            raise
        return None
    return _reply(request, collection, 1, existed=False)


def _check_clustered(collection: Collection | None, specs: list[Document]) -> None:
    """Reject a new `clustered` index: a collection can be clustered only at its creation."""
    if not any(spec.get("clustered") for spec in specs):
        return
    if collection is None:
        raise MongoError(
            6100900, "Cannot implicitly create a new collection with createIndex 'clustered' option"
        )
    if collection.is_timeseries:
        for spec in specs:
            timeseries.check_index(collection, spec)
    own = collection.options.get("clusteredIndex", {}).get("key")
    if any(spec.get("clustered") and spec["key"] != own for spec in specs):
        raise other_clustered_index()


def _as_stored(spec: Document, collection: Collection) -> Document:
    """Let a request with `v: 1` match the index that it created on a release up to 0.6.0.

    Those releases ignored the version, so the index has inherited the collection's collation.
    """
    if spec.get("v") != 1 or (index := collection.indexes.get(spec["name"])) is None:
        return spec
    return spec | {"v": 2} if index.collation is not None else spec


async def _create_in(request: Request[Member], collection: Collection, *, existed: bool) -> Reply:
    member, specs = request.node, request.args["indexes"]
    ignore_unknown = request.args.get("ignoreUnknownIndexOptions", False)
    before = len(collection.indexes)
    _check_inherited(collection, specs)
    checked = [
        specifications.check(
            _as_stored(spec, collection),
            collection.options.get("collation"),
            ignore_unknown=ignore_unknown,
            time_series=collection.is_timeseries,
        )
        for spec in specs
    ]
    if collection.is_timeseries:
        for spec in checked:
            timeseries.check_index(collection, spec)
    _check_together(
        [index.spec for index in collection.indexes.values()],
        checked,
        is_empty=not collection.count,
    )
    build = member.engine.create_indexes(collection, checked, _progress(request), waiting)
    await member.catalog.change(build, request.op, works=True)
    return _reply(request, collection, before, existed=existed)


def _reply(
    request: Request[Member], collection: Collection, before: int, *, existed: bool
) -> Document:
    """Return the reply of `createIndexes`, given the earlier number of indexes."""
    hidden = int(collection.is_clustered)  # the clustered index is not counted
    reply: Document = {
        "numIndexesBefore": before - hidden,
        "numIndexesAfter": len(collection.indexes) - hidden,
        "createdCollectionAutomatically": not existed,
    }
    is_unchanged = reply["numIndexesAfter"] == reply["numIndexesBefore"]
    # In MongoDB, every shard is a replica set.
    has_quorum = request.node.replica_set is not None or request.node.identity.is_shard
    if is_unchanged and existed:
        del reply["createdCollectionAutomatically"]
    elif "commitQuorum" in request.args or has_quorum:
        reply["commitQuorum"] = request.args.get("commitQuorum", "votingMembers")
    if is_unchanged:
        reply["note"] = "all indexes already exist"
    elif 0 < len(collection.indexes) - before < len(request.args["indexes"]):
        reply["note"] = "index already exists"
    return reply


_QUORUM_MAX: Final = 50


def check_quorum(member: Member, quorum: Any) -> None:
    """Validate `commitQuorum`, which may not exceed the number of voting members."""
    config = None if member.replica_set is None else member.replica_set.config
    voters = 1 if config is None else sum(row.votes for row in config.data_members)
    if type(quorum) is str:
        if quorum not in ("majority", "votingMembers"):
            raise MongoError(
                Code.UNKNOWN_REPL_WRITE_CONCERN,
                f"No write concern mode named '{quorum}' found in replica set configuration",
            )
    elif not is_number(quorum):
        raise MongoError(
            Code.TYPE_MISMATCH,
            f"BSON field 'createIndexes.commitQuorum' is the wrong type '{type_name(quorum)}', "
            "expected types '[int, long, double, string, decimal']",
        )
    elif is_nan(quorum) or not 0 <= clamp_to_long(quorum) <= voters:
        if is_nan(quorum) or not 0 <= clamp_to_long(quorum) <= _QUORUM_MAX:
            raise MongoError(
                Code.FAILED_TO_PARSE,
                f"commitQuorum has to be a non-negative number and not greater than {_QUORUM_MAX}",
            )
        raise MongoError(
            Code.UNSATISFIABLE_COMMIT_QUORUM,
            f"Commit quorum cannot be satisfied by the replica set: {text_of(quorum)}",
        )


def _check_together(
    present: list[Document], checked: list[Document], *, is_empty: bool = True
) -> None:
    """Check for conflicts with existing indexes and within the command, before any build.

    An index that exists is skipped later. As in MongoDB, a new one must not be listed twice.
    """
    existing = list(present)
    for spec in checked:
        if specifications.same_or_conflict(present, spec) is None:
            present.append(spec)
        elif list(spec["key"]) != ["_id"] and not specifications.same_or_conflict(existing, spec):
            code = Code.INDEX_ALREADY_EXISTS if is_empty else Code.OPERATION_FAILED
            raise MongoError(code, f"The command lists the index {spec['name']} twice")


def _progress(request: Request[Member]) -> Callable[[int, int], None]:
    """Return a callback that reports a build in `currentOp` and checks for interruption."""

    def note(done: int, total: int) -> None:
        percent = 100 * done // max(total, 1)
        request.op.progress = {
            "msg": "Index Build: scanning collection Index Build: scanning collection: "
            f"{done}/{total} {percent}%",
            "done": done,
            "total": total,
        }
        request.op.check()

    return note


@repeated_if_replaced
async def drop_indexes(request: Request[Member]) -> Reply:
    """Drop indexes by name, names, key pattern, or all but `_id_` (`*`).

    Since MongoDB 8.3, an index that does not exist is skipped.
    """
    member = request.node
    collection = find_collection(request)
    if collection is None:
        raise MongoError(Code.NAMESPACE_NOT_FOUND, f"ns not found {request.op.ns}")
    collection = existing_collection(request)
    was = len(collection.indexes) + len(collection.building) - int(collection.is_clustered)
    target = request.args["index"]
    if type(target) is list and "*" in target:
        target = "*"
    reply: Document = {"nIndexesWas": was}
    if target == "*":
        names = [index.name for index in _known(collection) if index.name != "_id_"]
        reply["msg"] = "non-_id indexes dropped for collection"
    else:
        names = []
        for item in _as_list(target):
            if collection.is_clustered and _is_clustered_index(collection, item):
                raise MongoError(_CLUSTERED, "It is illegal to drop the clusteredIndex")
            names += _names_of(collection, item)
    for name in names:
        if name == "_id_":
            raise MongoError(Code.INVALID_OPTIONS, "cannot drop _id index")
    for name in names:
        # Aborting one build may have rolled back other indexes of the same command.
        if name in collection.indexes or name in collection.building:
            try:
                await member.catalog.change(member.engine.drop_index(collection, name), request.op)
            except MongoError as error:
                if error.code != Code.INDEX_NOT_FOUND:
                    raise
    return reply


_CLUSTERED: Final = 5979800


def _is_clustered_index(collection: Collection, target: Any) -> bool:
    spec = collection.options["clusteredIndex"]
    return bool(target == (spec["key"] if type(target) is dict else spec["name"]))


def _known(collection: Collection) -> list[Index]:
    """Return a collection's indexes, including those being built."""
    return [*collection.indexes.values(), *collection.building.values()]


def _as_list(target: Any) -> list[Any]:
    if type(target) is list:
        if any(type(item) is not str for item in target):
            raise MongoError(
                Code.TYPE_MISMATCH,
                "dropIndexes 'index' must be a string, an object, or an array of strings",
            )
        return target
    if type(target) in (str, dict):
        return [target]
    raise MongoError(
        Code.TYPE_MISMATCH,
        f"BSON field 'dropIndexes.index' is the wrong type '{type_name(target)}', expected types "
        "'[string, object, array']",
    )


def _names_of(collection: Collection, target: Any) -> list[str]:
    """Return the name of the index with a name or key pattern, or no name."""
    if type(target) is str:
        return [index.name for index in _known(collection) if index.name == target]
    found = [
        index.name
        for index in _known(collection)
        if list(index.key_pattern.items()) == list(target.items())
    ]
    if len(found) > 1:
        raise MongoError(
            Code.AMBIGUOUS_INDEX_KEY_PATTERN,
            f"{len(found)} indexes found for key pattern; drop by name instead",
        )
    return found


async def list_indexes(request: Request[Member]) -> Reply:
    """List a collection's indexes."""
    collection = find_collection(request)
    if collection is None:
        raise MongoError(Code.NAMESPACE_NOT_FOUND, f"ns does not exist: {request.op.ns}")
    if (series := request.node.catalog.series_of(request.db, collection.name)) is not None:
        specs, options = map(describe_index, series.indexes.values()), series.options["timeseries"]
        rows = [index_of_buckets(spec, options) for spec in specs]
    else:
        rows = _listed_indexes(existing_collection(request))
    if request.args.get("includeIndexBuildInfo"):
        if request.args.get("includeBuildUUIDs"):
            raise MongoError(
                Code.INVALID_OPTIONS,
                "The includeBuildUUIDs flag and includeIndexBuildInfo flag cannot both be set to "
                "true",
            )
        rows = [{"spec": row} for row in rows]
    return await cursor_reply(request, collection.ns, rows)


def _listed_indexes(collection: Collection) -> list[Document]:
    rows = [describe_index(index) for index in collection.indexes.values()]
    if collection.name == PROFILE:
        rows = []  # MongoDB's profile collection has no `_id` index
    if collection.is_clustered:
        rows[0] = dict(collection.options["clusteredIndex"])
        if "expireAfterSeconds" in collection.options:
            rows[0]["expireAfterSeconds"] = int(collection.options["expireAfterSeconds"])
        rows[0]["clustered"] = True
    return rows


def describe_index(index: Index) -> Document:
    """Return an index as `listIndexes` shows it."""
    spec: Document = {"v": 2, **index.spec}
    if "background" in spec:
        spec["background"] = specifications.is_true(spec["background"])
    if "expireAfterSeconds" in spec:
        spec["expireAfterSeconds"] = int(clamp_to_long(spec["expireAfterSeconds"]))
    for name in ("min", "max"):  # of a 2d index
        if name in spec:
            spec[name] = to_double(spec[name])
    return {name: spec[name] for name in INDEX_OPTIONS if name in spec} | spec


COMMANDS = (
    bind("createIndexes", create_indexes),
    bind("deleteIndexes", drop_indexes),
    bind("dropIndexes", drop_indexes),
    bind("listIndexes", list_indexes),
)
