"""Validation and normalization of the collection options of `create` and `collMod`."""

from __future__ import annotations

from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_query import jsonschema
from psdb_query.context import CompileContext
from psdb_query.describe import text_of
from psdb_query.filters import compile_filter
from psdb_query.filters.restricted import compile_restricted
from psdb_server.arguments.time_series import time_series_options
from psdb_server.dispatch.command import Request
from psdb_shardsvr.catalog.capped import capped_options, resized_options
from psdb_shardsvr.catalog.collections import full_collation
from psdb_shardsvr.catalog.engine_options import check_engine_options
from psdb_shardsvr.catalog.timeseries import coarser, expiry
from psdb_shardsvr.member import Member
from psdb_store.indexes import specifications
from psdb_store.records.collection import Collection

_INTERNAL: Final = ("admin", "config", "local")
_NOT_ON_VIEWS: Final = ("expireAfterSeconds", "idIndex", "timeseries")
_OF_VIEWS: Final = ("autoIndexId", "collation", "pipeline", "viewOn")
"""The options that are stored for a view. The others have no meaning there."""
_NOT_ON_TIME_SERIES: Final = (
    "autoIndexId",
    "capped",
    "changeStreamPreAndPostImages",
    "clusteredIndex",
    "idIndex",
    "max",
    "pipeline",
    "size",
    "validationAction",
    "validationLevel",
    "validator",
    "viewOn",
)
_AUTO_INDEX_NOTE: Final = (
    "The autoIndexId option is deprecated and will be removed in a future release"
)
_KEPT: Final = (
    "autoIndexId",
    "indexOptionDefaults",
    "pipeline",
    "storageEngine",
    "validationAction",
    "validationLevel",
    "validator",
    "viewOn",
)


def checked_options(request: Request[Member]) -> Document:
    """Return the options of a `create` command as the catalog stores them.

    Raises MongoError, usually InvalidOptions (72), for invalid or conflicting options.
    """
    args = request.args
    if "encryptedFields" in args:
        raise MongoError(
            Code.NOT_IMPLEMENTED,
            "The collection option 'encryptedFields' is not supported by PSDB yet",
        )
    if "temp" in args:
        raise MongoError(Code.INVALID_OPTIONS, "the 'temp' field is an invalid option")
    _check_together(args)
    check_validator(request)
    _check_encryption(args)
    _check_engines(args)
    if "clusteredIndex" in args:
        _check_not_sized(args)
    if args.get("clusteredIndex") and "idIndex" in args:
        specifications.check(args["idIndex"])  # report an invalid spec first
        raise MongoError(
            Code.INVALID_OPTIONS,
            "The 'clusteredIndex' option is not supported with the 'idIndex' option",
        )
    clustered = clustered_index(args) if args.get("clusteredIndex") else None
    options = capped_options(args)
    options |= {key: args[key] for key in args if key in _KEPT}
    if "collation" in args:
        if not args["collation"]:
            raise MongoError(
                40414, "BSON field 'create.collation.locale' is missing but a required field"
            )
        options["collation"] = full_collation(args["collation"])
    options = _meaningful(options)
    if "idIndex" in args:
        check_id_index(args["idIndex"], options.get("collation"))
    if "timeseries" in args:
        options["timeseries"] = time_series_options(args["timeseries"])
    if clustered is not None:
        options["clusteredIndex"] = clustered
    if "expireAfterSeconds" in args:
        if "timeseries" not in args and not args.get("clusteredIndex"):
            raise MongoError(
                Code.INVALID_OPTIONS,
                "'expireAfterSeconds' is only supported on time-series collections or when the "
                "'clusteredIndex' option is specified",
            )
        options["expireAfterSeconds"] = expiry(args["expireAfterSeconds"], _now_ms(request))
    if images_wanted(request):
        if "viewOn" in args:
            _refuse_given(
                args, ("changeStreamPreAndPostImages",), "option not supported on a view: {}"
            )
        options["changeStreamPreAndPostImages"] = {"enabled": True}
    if "viewOn" in args:
        return {name: options[name] for name in options if name in _OF_VIEWS}
    return options


def _now_ms(request: Request[Member]) -> int:
    return request.node.world.clock.now_ms()


def notes(args: Document) -> Document:
    """Return the deprecation note for the reply of `create`, if any."""
    return {"note": _AUTO_INDEX_NOTE} if "autoIndexId" in args else {}


def check_id_index(spec: Document, collation: Document | None) -> None:
    """Validate `idIndex`, which must describe the standard `_id_` index.

    Raises BadValue (2) if it is a valid specification of a different index.
    """
    checked = specifications.check(spec, collation)
    if not specifications.is_id_pattern(checked["key"]):
        raise MongoError(
            Code.BAD_VALUE,
            "The field 'key' for an _id index must be {_id: 1}, but got "
            f"{text_of(checked['key'])}",
        )
    if spec.get("clustered"):
        raise other_clustered_index()
    if checked.get("collation") != collation:
        raise MongoError(Code.BAD_VALUE, "'idIndex' must have the same collation as the collection")


def other_clustered_index() -> MongoError:
    """Return the error for a `clustered` index that is not the collection's clustered index."""
    return MongoError(
        6243700,
        "Cannot create index with option 'clustered' that does not match an existing clustered "
        "index",
    )


def _meaningful(options: Document) -> Document:
    """Omit options whose values are equivalent to their absence."""
    return {
        name: value
        for name, value in options.items()
        if not (name in _EMPTY_MEANS_NONE and value == {})
        and not (name == "collation" and value.get("locale") == "simple")
    }


_EMPTY_MEANS_NONE: Final = ("indexOptionDefaults", "storageEngine", "validator")


def same_options(existing: Document, options: Document) -> bool:
    """Return whether an existing collection has the options that `create` requests."""
    return _meaningful(existing) == _meaningful(options)


def _check_together(args: Document) -> None:
    if "viewOn" in args:
        if args.get("clusteredIndex"):
            raise MongoError(6026500, "The 'clusteredIndex' option is not supported with views")
        _refuse_given(args, _NOT_ON_VIEWS, "option not supported on a view: {}")
    elif "pipeline" in args:
        raise MongoError(Code.INVALID_OPTIONS, "'pipeline' requires 'viewOn' to also be specified")
    if "timeseries" in args:
        _refuse_given(args, _NOT_ON_TIME_SERIES, "'timeseries' is not allowed with '{}'")
    if not args.get("autoIndexId", True) and "viewOn" not in args:
        if args.get("clusteredIndex"):
            raise MongoError(
                6026501, "The 'clusteredIndex' option does not support {autoIndexId: false}"
            )
        raise MongoError(
            50001, "autoIndexId:false is not allowed for collections that can be replicated"
        )


def _refuse_given(args: Document, names: tuple[str, ...], message: str) -> None:
    """Raise InvalidOptions (72) if any of `names` is given. `capped: false` does not count."""
    for name in names:
        if name in args and (name != "capped" or args[name]):
            raise MongoError(Code.INVALID_OPTIONS, message.format(name))


def _check_engines(args: Document) -> None:
    for engines in (args, args.get("indexOptionDefaults", {})):
        check_engine_options(engines.get("storageEngine", {}))


def _check_encryption(options: Document) -> None:
    """Refuse the settings under which plaintext that violates `encrypt` is stored or logged."""
    is_lenient = options.get("validationAction", "error") != "error"
    if is_lenient or options.get("validationLevel") == "moderate":
        if any(jsonschema.encryption.encrypting_schemas(options.get("validator") or {})):
            raise MongoError(
                Code.QUERY_FEATURE_NOT_ALLOWED,
                "Encryption-related validator keywords are not allowed in this context",
            )


def check_validator(request: Request[Member]) -> None:
    """Check the validator of `create` or `collMod`."""
    args = request.args
    if not args.get("validator"):
        return
    if request.db in _INTERNAL:
        raise MongoError(
            Code.INVALID_OPTIONS,
            f"Document validators are not allowed on collection {request.db}.{request.target} "
            f"in the {request.db} internal database",
        )
    if request.target.startswith("system."):
        raise MongoError(
            Code.INVALID_OPTIONS,
            f"Document validators not allowed on system collection {request.db}.{request.target}",
        )
    # Compile with scripts first, so that `$where` gets the error for a disallowed context.
    compile_restricted(args["validator"], request.node.contexts.without_client(None, scripts=True))
    try:
        # Validators run without scripts, randomness or a clock.
        compile_filter(args["validator"], CompileContext())
    except MongoError as error:
        if error.code == 31264:
            raise MongoError(4660800, "$function cannot be used inside a validator.") from None
        raise


_NOT_CLUSTERED: Final = (("size", 6049200), ("max", 6049204))


def _check_not_sized(args: Document) -> None:
    """Reject `size` and `max` together with `clusteredIndex`, even if that is false."""
    for name, code in _NOT_CLUSTERED:
        if name in args:
            raise MongoError(
                code,
                f"'{name}' field for capped collections is not allowed on clustered collections. "
                "Did you mean 'capped: true' with 'expireAfterSeconds'?",
            )


def clustered_index(args: Document) -> Document:
    """Return the `clusteredIndex` option as `listIndexes` shows it, without `clustered`."""
    spec: Any = args["clusteredIndex"]
    if spec is True:
        raise MongoError(
            5979703,
            "The 'clusteredIndex' legacy format {clusteredIndex: <bool>} is only supported for "
            "specific internal collections and vice versa",
        )
    if args.get("capped"):
        if "expireAfterSeconds" not in args:
            raise MongoError(
                6049201, "A capped clustered collection requires the 'expireAfterSeconds' field"
            )
        raise MongoError(
            Code.NOT_IMPLEMENTED, "capped clustered collections are not supported by PSDB yet"
        )
    if not specifications.is_id_pattern(spec["key"]):
        raise MongoError(
            Code.INVALID_INDEX_SPECIFICATION_OPTION,
            "The clusteredIndex option is only supported for key: {_id: 1}",
        )
    if not spec["unique"]:
        raise MongoError(5979700, "The clusteredIndex option requires unique: true to be specified")
    if spec.get("v", 2) != 2:
        raise MongoError(
            5979704,
            f"Invalid clusteredIndex specification {text_of(spec)}; cannot create a "
            f"clusteredIndex with v={spec['v']}",
        )
    return {"v": 2, "key": {"_id": 1}, "name": spec.get("name", "_id_"), "unique": True}


def images_wanted(request: Request[Member]) -> bool:
    """Return whether `changeStreamPreAndPostImages` is enabled."""
    wanted: bool = request.args.get("changeStreamPreAndPostImages", {}).get("enabled", False)
    if wanted and request.db in _INTERNAL:
        raise MongoError(
            Code.INVALID_OPTIONS,
            "changeStreamPreAndPostImages option is not supported on collections of internal "
            "databases",
        )
    return wanted


_MIXED: Final = "timeseriesBucketsMayHaveMixedSchemaData"
_NOT_CHANGED_ON_VIEWS: Final = (
    "index",
    "cappedSize",
    "cappedMax",
    "changeStreamPreAndPostImages",
    "expireAfterSeconds",
    "timeseries",
    _MIXED,
    "validationAction",
    "validationLevel",
    "validator",
)
_NOT_CHANGED_ON_TIME_SERIES: Final = (
    "changeStreamPreAndPostImages",
    "validationAction",
    "validationLevel",
    "validator",
)


def check_change(request: Request[Member], collection: Collection) -> None:
    """Reject `collMod` options that do not apply to this kind of collection."""
    args = request.args
    if args.get("viewOn") == "":
        raise MongoError(Code.BAD_VALUE, "'viewOn' cannot be empty")
    if collection.is_view:
        _refuse_given(args, _NOT_CHANGED_ON_VIEWS, "option not supported on a view: {}")
        return
    _refuse_given(args, ("viewOn", "pipeline"), "option only supported on a view: {}")
    if collection.is_timeseries:
        _refuse_given(
            args,
            _NOT_CHANGED_ON_TIME_SERIES,
            "option not supported on a time-series collection: {}",
        )
    else:
        _refuse_given(
            args, ("timeseries", _MIXED), "option only supported on a time-series collection: {}"
        )
    if "expireAfterSeconds" in args and not (collection.is_timeseries or collection.is_clustered):
        raise MongoError(
            Code.INVALID_OPTIONS,
            "'expireAfterSeconds' option is only supported on collections clustered by _id",
        )


COLL_MOD_FIELDS: Final = (
    "validator",
    "validationLevel",
    "validationAction",
    "viewOn",
    "pipeline",
    "timeseries",
    "expireAfterSeconds",
    "changeStreamPreAndPostImages",
    "cappedSize",
    "cappedMax",
)
"""The collection-level fields of `collMod`, in the order of MongoDB's oplog."""


def changed_options(request: Request[Member], collection: Collection) -> Document:
    """Return a collection's complete options after a `collMod`."""
    args = request.args
    options = dict(resized_options(collection.options, args) or collection.options)
    if not args.keys().isdisjoint(("validationAction", "validationLevel", "validator")):
        options |= {"validationLevel": "strict", "validationAction": "error"} | {
            name: options[name]
            for name in ("validationLevel", "validationAction")
            if name in options
        }
    if "validator" in args:  # as in MongoDB, the previous settings must allow it too
        _check_encryption(options | {"validator": args["validator"]})
    for name in ("pipeline", "validationAction", "validationLevel", "validator", "viewOn"):
        if name in args:
            options[name] = args[name]
    if not args.keys().isdisjoint(("validationAction", "validationLevel", "validator")):
        _check_encryption(options)
    if options.get("validator") == {}:
        del options["validator"]
    if "timeseries" in args:
        options["timeseries"] = coarser(options["timeseries"], args["timeseries"])
    if "expireAfterSeconds" in args:
        options.pop("expireAfterSeconds", None)
        seconds = expiry(args["expireAfterSeconds"], _now_ms(request))
        if seconds is not None:
            options["expireAfterSeconds"] = seconds
    if "changeStreamPreAndPostImages" in args:
        options.pop("changeStreamPreAndPostImages", None)
        if images_wanted(request):
            options["changeStreamPreAndPostImages"] = {"enabled": True}
    return options
