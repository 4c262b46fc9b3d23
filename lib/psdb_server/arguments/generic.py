"""Validation of generic arguments: the fields that any command accepts, such as `lsid`."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from bson.binary import Binary
from bson.datetime_ms import DatetimeMS
from bson.timestamp import Timestamp

from psdb_base.documents.repeated_names import as_options, single_valued
from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers.session_id import SessionId
from psdb_base.sharding.shard_versions import RoutingMetadata, ShardVersion
from psdb_server.arguments import numbers
from psdb_server.arguments.fields import CHECKS, is_number, type_name
from psdb_server.arguments.generic_values import Generic
from psdb_server.arguments.stable_api import check_fields
from psdb_server.arguments.write_concerns import check_provenance, parse_write_concern
from psdb_server.dispatch.command import Command
from psdb_server.sessions.transactions import check_statement
from psdb_world.hybrid_clock import timestamp_to_int

GENERIC_FIELDS: Final = frozenset(
    {
        "$attempt",
        "$audit",
        "$client",
        "$clusterTime",
        "$configServerState",
        "$configTime",
        "$db",
        "$execution",
        "$namespaceVersions",
        "$pastRanges",
        "$queryOptions",
        "$readPreference",
        "$replData",
        "$shardRanges",
        "$topologyTime",
        "$upserted",
        "apiDeprecationErrors",
        "apiStrict",
        "apiVersion",
        "autocommit",
        "comment",
        "databaseVersion",
        "lsid",
        "maxTimeMS",
        "maxTimeMSOpOnly",
        "rawData",
        "readConcern",
        "runtimeConstants",
        "shardVersion",
        "startTransaction",
        "stmtId",
        "stmtIds",
        "txnNumber",
        "writeConcern",
    }
)
REQUEST_FIELDS: Final = ("$attempt", "$client", "stmtIds")
"""The generic arguments that a router recomputes for each subrequest of a write."""
READ_CONCERN_LEVELS: Final = ("available", "linearizable", "local", "majority", "snapshot")

_LSID_PARTS: Final = {"id": "uuid", "txnNumber": "int", "txnUUID": "uuid", "uid": "binary"}


def parse_generic(command: Command, body: Document) -> Generic:
    """Parse the generic arguments of `body`. Raises MongoDB's error for an invalid one."""
    generic = Generic()
    for name in filter(_PARSERS.__contains__, body):
        value = body[name]
        if value is not None:
            _PARSERS[name](generic, value, command)
    if generic.has_routing_versions:
        generic.routed = _routed(body)
    if generic.has_api_fields:
        _check_api(generic, command, body)
    if generic.read_concern and generic.autocommit is None:
        _check_concern(generic.read_concern, command)
    if generic.txn_number is not None:
        _check_transaction_number(generic, command, body)
    elif generic.autocommit is not None or generic.start_transaction:
        check_statement(generic, command, body)
    return generic


def _check_transaction_number(generic: Generic, command: Command, body: Document) -> None:
    if generic.lsid is None:
        raise MongoError(
            Code.INVALID_OPTIONS, "Transaction number requires a session ID to also be specified"
        )
    if generic.start_transaction or generic.autocommit is not None:
        check_statement(generic, command, body)
        return
    if not command.retryable:
        raise MongoError(
            Code.NOT_A_RETRYABLE_WRITE_COMMAND,
            f"txnNumber may only be provided for multi-document transactions and retryable write "
            f"commands. autocommit:false was not provided, and {command.name} is not a retryable "
            f"write command.",
        )


def _check_api(generic: Generic, command: Command, body: Document) -> None:
    if body.get("apiVersion") is None:
        raise MongoError(
            4886600, "Provided apiStrict and/or apiDeprecationErrors without passing apiVersion"
        )
    version = CHECKS["string"](body["apiVersion"], "apiVersion")
    if version != "1":
        raise MongoError(Code.API_VERSION_ERROR, 'API version must be "1"')
    if generic.api_strict and not command.api_v1:
        raise MongoError(
            Code.API_STRICT_ERROR,
            f"Provided apiStrict:true, but the command {command.name} is not in API Version 1. "
            "Information on supported commands and migrations in API Version 1 can be found at "
            "https://www.mongodb.com/docs/manual/reference/stable-api/",
        )
    if generic.api_strict:
        check_fields(command, body)


def parse_lsid(value: Any, path: str = "lsid") -> SessionId:
    """Parse a session id: `{id: UUID}`, optionally with the owner's digest in `uid`."""
    if type(value) is not dict:
        raise MongoError(
            Code.TYPE_MISMATCH,
            f"BSON field '{path}' is the wrong type '{type_name(value)}', expected type 'object'",
        )
    if value.get("id") is None:
        raise MongoError(40414, f"BSON field '{path}.id' is missing but a required field")
    identifier = value["id"]
    if type(identifier) is Binary and identifier.subtype == 4:
        if len(identifier) != 16:
            raise MongoError(
                Code.INVALID_UUID, "uuid must be a 16-byte binary field with UUID (4) subtype"
            )
    else:
        raise MongoError(
            Code.TYPE_MISMATCH,
            f"BSON field '{path}.id' is the wrong binData type "
            f"'{type_name(identifier)}', expected type 'UUID'",
        )
    if len(value) > 1:
        for name, part in single_valued(value, path).items():
            if name not in _LSID_PARTS:
                raise MongoError(40415, f"BSON field '{path}.{name}' is an unknown field.")
            CHECKS[_LSID_PARTS[name]](part, f"{path}.{name}")
    return SessionId.read(value)


def _routed(body: Document) -> RoutingMetadata:
    """Parse the routing metadata that a router attaches to a command."""
    version = body.get("shardVersion")
    database = body.get("databaseVersion")
    return RoutingMetadata(
        None if version is None else ShardVersion.parse(version),
        None if database is None else CHECKS["object"](database, "databaseVersion"),
        body.get("$pastRanges", body.get("$shardRanges")),
        body.get("$namespaceVersions"),
        body.get("$attempt"),
        body.get("$upserted"),
        is_past="$pastRanges" in body,
    )


type _Parser = Callable[[Generic, Any, Command], None]


def _lsid(generic: Generic, value: Any, _command: Command) -> None:
    generic.lsid = parse_lsid(value)


def _txn_number(generic: Generic, value: Any, _command: Command) -> None:
    if not is_number(value):
        raise MongoError(
            Code.TYPE_MISMATCH,
            f"BSON field 'txnNumber' is the wrong type '{type_name(value)}', expected type 'long'",
        )
    generic.txn_number = CHECKS["int"](value, "txnNumber")
    if generic.txn_number < 0:
        raise MongoError(Code.INVALID_OPTIONS, "Transaction number cannot be negative")


def _stmt_ids(generic: Generic, value: Any, _command: Command) -> None:
    generic.stmt_ids = parse_statement_ids(value)


def parse_statement_ids(value: Any) -> list[int]:
    if type(value) is list and set(map(type, value)) == {int}:
        return value
    return [CHECKS["int"](item, "stmtIds") for item in CHECKS["array"](value, "stmtIds")]


def _stmt_id(generic: Generic, value: Any, _command: Command) -> None:
    generic.stmt_ids = [CHECKS["int"](value, "stmtId")]


def _autocommit(generic: Generic, value: Any, _command: Command) -> None:
    generic.autocommit = CHECKS["bool"](value, "autocommit")
    if generic.autocommit:
        raise MongoError(Code.INVALID_OPTIONS, "Specifying autocommit=true is not allowed.")


def _start_transaction(generic: Generic, value: Any, _command: Command) -> None:
    generic.start_transaction = CHECKS["bool"](value, "startTransaction")
    if not generic.start_transaction:
        raise MongoError(Code.INVALID_OPTIONS, "Specifying startTransaction=false is not allowed.")


def _max_time_ms(generic: Generic, value: Any, command: Command) -> None:
    generic.max_time_ms = numbers.max_time_ms(value, command.name)


def _cluster_time(generic: Generic, value: Any, _command: Command) -> None:
    time = value.get("clusterTime") if type(value) is dict else None
    if type(time) is Timestamp:
        generic.cluster_time = timestamp_to_int(time)
        return
    gossip = CHECKS["object"](value, "$clusterTime")
    if "clusterTime" not in gossip:
        raise MongoError(
            40414, "BSON field '$clusterTime.clusterTime' is missing but a required field"
        )
    CHECKS["timestamp"](time, "$clusterTime.clusterTime")  # always raises


def _read_preference(generic: Generic, value: Any, _command: Command) -> None:
    preference = as_options(CHECKS["object"](value, "$readPreference"), "$readPreference")
    mode = preference.get("mode")
    if mode not in ("nearest", "primary", "primaryPreferred", "secondary", "secondaryPreferred"):
        raise MongoError(
            Code.FAILED_TO_PARSE,
            f"Could not parse $readPreference mode '{mode}'. Only the modes "
            "'primary', 'primaryPreferred', 'secondary', 'secondaryPreferred', and 'nearest' are "
            "supported.",
        )
    _check_staleness(preference, mode)
    if (hedge := preference.get("hedge")) is not None:
        if (
            CHECKS["object"](hedge, "readPreference.hedge").get("enabled", True)
            and mode == "primary"
        ):
            raise MongoError(Code.INVALID_OPTIONS, "cannot enable hedging for the primary mode")
    generic.read_preference = preference


STALENESS_SECONDS_LEAST: Final = 90


def _check_staleness(preference: Document, mode: str) -> None:
    """Validate the `tags` and `maxStalenessSeconds` of a read preference."""
    given = preference.get("tags")
    tags = [] if given is None else CHECKS["objects"](given, "$readPreference.tags")
    if mode == "primary" and any(tags):
        raise MongoError(Code.BAD_VALUE, "Only empty tags are allowed with primary read preference")
    staleness = preference.get("maxStalenessSeconds")
    if staleness is None:
        return
    seconds = CHECKS["int"](staleness, "$readPreference.maxStalenessSeconds")
    if seconds < 0:
        raise MongoError(Code.BAD_VALUE, "maxStalenessSeconds must be a non-negative integer")
    if seconds and mode == "primary":
        raise MongoError(Code.BAD_VALUE, "maxStalenessSeconds can not be set for the primary mode")
    if 0 < seconds < STALENESS_SECONDS_LEAST:
        raise MongoError(
            Code.MAX_STALENESS_OUT_OF_RANGE,
            f"maxStalenessSeconds value can not be less than {STALENESS_SECONDS_LEAST}",
        )


def _api_strict(generic: Generic, value: Any, _command: Command) -> None:
    generic.has_api_fields = True
    generic.api_strict = CHECKS["bool"](value, "apiStrict")


def _api_version(generic: Generic, _value: Any, _command: Command) -> None:
    generic.has_api_fields = True


def _internal_field(name: str, *, versions: bool = False) -> _Parser:
    """Return the parser for a field that only servers may send."""

    def parse(generic: Generic, _value: Any, _command: Command) -> None:
        generic.internal_field = name
        generic.has_routing_versions = generic.has_routing_versions or versions

    return parse


def _runtime_constants(generic: Generic, value: Any, _command: Command) -> None:
    generic.internal_field = "runtimeConstants"
    constants = CHECKS["object"](value, "runtimeConstants")
    now = constants.get("localNow")
    if type(now) is not DatetimeMS:
        raise MongoError(Code.TYPE_MISMATCH, "'runtimeConstants.localNow' must be a date")
    time = CHECKS["timestamp"](constants.get("clusterTime"), "runtimeConstants.clusterTime")
    generic.moment = (now, time)


def _api_deprecation_errors(generic: Generic, value: Any, _command: Command) -> None:
    generic.has_api_fields = True
    CHECKS["bool"](value, "apiDeprecationErrors")


def _read_concern(generic: Generic, value: Any, command: Command) -> None:
    given = CHECKS["object"](value, "request.readConcern")
    concern = {
        name: item
        for name, item in as_options(given, "readConcern").items()
        if item is not None or name not in ("level", "provenance")
    }
    for name, item in concern.items():
        if name == "provenance":
            check_provenance(CHECKS["string"](item, "readConcern.provenance"), "readConcern")
        elif name == "level":
            _check_level(item)
        elif name in ("afterClusterTime", "atClusterTime"):
            CHECKS["timestamp"](item, f"readConcern.{name}")
        elif name == "afterOpTime":
            CHECKS["object"](item, f"readConcern.{name}")
        elif name != "$waitLastStableRecoveryTimestamp":
            raise MongoError(40415, f"BSON field 'readConcern.{name}' is an unknown field.")
    if "atClusterTime" in concern:
        if concern.get("level") != "snapshot":
            raise MongoError(
                Code.INVALID_OPTIONS,
                "atClusterTime field can be set only if level is equal to snapshot",
            )
        if "afterClusterTime" in concern:
            raise MongoError(
                Code.INVALID_OPTIONS,
                "Specifying a timestamp for readConcern snapshot in a causally consistent session "
                "is not allowed. See "
                "https://docs.mongodb.com/manual/core/read-isolation-consistency-recency/"
                "#causal-consistency",
            )
    if command.name != "getMore":  # a cursor keeps its original read concern
        generic.read_concern = concern


def _check_level(level: Any) -> None:
    if CHECKS["string"](level, "readConcern.level") not in READ_CONCERN_LEVELS:
        raise MongoError(
            Code.BAD_VALUE,
            f"Enumeration value '{level}' for field 'readConcern.level' is not a valid value.",
        )


def _check_concern(concern: Document, command: Command) -> None:
    """Check that a command outside a transaction supports its read concern."""
    level = concern.get("level", "local")
    if level != "local" and (
        not command.read_concern or (level == "snapshot" and not command.snapshot)
    ):
        raise MongoError(
            Code.INVALID_OPTIONS,
            f'Command {command.name} does not support {{ readConcern: {{ level: "{level}" }} }} '
            ":: caused by :: read concern not supported",
        )


def _write_concern(generic: Generic, value: Any, command: Command) -> None:
    generic.write_concern = parse_write_concern(value)
    if not command.write_concern:
        raise MongoError(Code.INVALID_OPTIONS, "Command does not support writeConcern")


def _raw_data(generic: Generic, value: Any, command: Command) -> None:
    generic.raw_data = CHECKS["bool"](value, "rawData")
    if generic.raw_data and not command.raw_data:
        raise MongoError(Code.INVALID_OPTIONS, "Command does not support the rawData option")


_PARSERS: Final = {
    "$attempt": _internal_field("$attempt"),
    "$clusterTime": _cluster_time,
    "$execution": _internal_field("$execution"),
    "$namespaceVersions": _internal_field("$namespaceVersions", versions=True),
    "$pastRanges": _internal_field("$pastRanges"),
    "$readPreference": _read_preference,
    "$shardRanges": _internal_field("$shardRanges"),
    "$upserted": _internal_field("$upserted"),
    "apiDeprecationErrors": _api_deprecation_errors,
    "apiStrict": _api_strict,
    "apiVersion": _api_version,
    "autocommit": _autocommit,
    "databaseVersion": _internal_field("databaseVersion", versions=True),
    "fromRouter": _internal_field("fromRouter"),
    "lsid": _lsid,
    "maxTimeMS": _max_time_ms,
    "rawData": _raw_data,
    "readConcern": _read_concern,
    "runtimeConstants": _runtime_constants,
    "shardVersion": _internal_field("shardVersion", versions=True),
    "startTransaction": _start_transaction,
    "stmtId": _stmt_id,
    "stmtIds": _stmt_ids,
    "txnNumber": _txn_number,
    "writeConcern": _write_concern,
}
