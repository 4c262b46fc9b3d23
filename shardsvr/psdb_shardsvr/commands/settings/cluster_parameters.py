"""`getClusterParameter`, `setClusterParameter` and the table of cluster parameters."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, NamedTuple

from bson.int64 import Int64
from bson.timestamp import Timestamp

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_query.describe import type_name
from psdb_server.arguments.fields import Field, FieldSet, is_number
from psdb_server.arguments.numbers import truncated
from psdb_server.dispatch.command import Reply, Request, bind
from psdb_shardsvr.catalog.settings import PARAMETERS, Settings
from psdb_shardsvr.member import Member

NEVER: Final = Timestamp(0, 0)
"""The `clusterParameterTime` of a parameter that was never set."""
_OWNER: Final = "ClusterServerParameter"


class ClusterParameter(NamedTuple):
    """A parameter's default value, and the function that validates and normalizes a new one."""

    default: Document
    read: Callable[[Document], Document]


def _one_field(name: str, kind: str, default: Any, make: Callable[[Any], Any]) -> ClusterParameter:
    """Declare a parameter with a single field, which takes its default when omitted."""
    fields = FieldSet(_OWNER, (Field(name, kind),))

    def read(value: Document) -> Document:
        given = fields.parse(value)
        return {name: make(given[name]) if name in given else default}

    return ClusterParameter({name: default}, read)


def _positive(value: int) -> Int64:
    if value <= 0:
        raise MongoError(
            Code.BAD_VALUE, "Expected a positive integer for 'expireAfterSeconds' field"
        )
    return Int64(value)


def _read_images(value: Document) -> Document:
    """Parse `{preAndPostImages: {expireAfterSeconds: seconds or "off"}}`."""
    images: Any = value.get("preAndPostImages")
    if set(value) != {"preAndPostImages"} or type(images) is not dict:
        raise MongoError(
            Code.BAD_VALUE, "changeStreamOptions takes {preAndPostImages: {expireAfterSeconds}}"
        )
    seconds: Any = images.get("expireAfterSeconds")
    if set(images) != {"expireAfterSeconds"} or not (seconds == "off" or is_number(seconds)):
        raise MongoError(
            Code.BAD_VALUE,
            "Expected a positive integer or 'off' for the 'expireAfterSeconds' parameter",
        )
    if seconds == "off":
        return value
    whole = truncated(seconds, "expireAfterSeconds")
    if whole <= 0:
        raise MongoError(Code.BAD_VALUE, "Numeric value of 'expireAfterSeconds' should be positive")
    return {"preAndPostImages": {"expireAfterSeconds": Int64(whole)}}


CLUSTER_PARAMETERS: Final[dict[str, ClusterParameter]] = {
    "changeStreamOptions": ClusterParameter(
        {"preAndPostImages": {"expireAfterSeconds": "off"}}, _read_images
    ),
    "changeStreams": _one_field("expireAfterSeconds", "int", Int64(3600), _positive),
    "defaultMaxTimeMS": _one_field("readOperations", "count", Int64(0), Int64),
    "pauseMigrationsDuringMultiUpdates": _one_field("enabled", "bool", False, bool),
}
"""The parameters, sorted by name.

`pauseMigrationsDuringMultiUpdates` has no effect, because multi-document writes always delay
migrations.
"""


def parameters_in_effect(settings: Settings) -> Document:
    """Return the value of each parameter, without the time at which it was set."""
    return {
        name: {
            field: settings.get((PARAMETERS, name)).get(field, default)
            for field, default in parameter.default.items()
        }
        for name, parameter in CLUSTER_PARAMETERS.items()
    }


def _parameter(name: str) -> str:
    if name not in CLUSTER_PARAMETERS:
        raise MongoError(Code.NO_SUCH_KEY, f"Unknown server parameter: {name}")
    return name


def _requested_names(target: Any) -> list[str]:
    """Return the parameter names that a command requests."""
    if target == "*":
        return list(CLUSTER_PARAMETERS)
    path = "getClusterParameter.getClusterParameter"
    if type(target) not in (str, list):
        raise MongoError(
            Code.TYPE_MISMATCH,
            f"BSON field '{path}' is the wrong type '{type_name(target)}', expected types "
            "'[string, array]'",
        )
    names = [target] if type(target) is str else target
    if not names:
        raise MongoError(
            Code.BAD_VALUE,
            "Must supply at least one cluster server parameter name to getClusterParameter",
        )
    for at, name in enumerate(names):
        if type(name) is not str:
            raise MongoError(
                Code.TYPE_MISMATCH,
                f"BSON field '{path}.{at}' is the wrong type '{type_name(name)}', expected type "
                "'string'",
            )
    return [_parameter(name) for name in names]


async def get_cluster_parameter(request: Request[Member]) -> Reply:
    """Return one parameter, several, or all of them (`"*"`)."""
    names = _requested_names(request.target)
    stored = request.node.settings.documents(PARAMETERS)
    return {
        "clusterParameters": [
            stored.get(name)
            or {"_id": name, "clusterParameterTime": NEVER, **CLUSTER_PARAMETERS[name].default}
            for name in names
        ]
    }


async def set_cluster_parameter(request: Request[Member]) -> Reply:
    """Set one parameter: `{setClusterParameter: {name: {…}}}`."""
    if len(request.target) > 1:
        raise MongoError(
            Code.INVALID_OPTIONS, "setClusterParameter only supports setting exactly one parameter"
        )
    member = request.node
    name, value = next(iter(request.target.items()), ("", {}))
    read = CLUSTER_PARAMETERS[_parameter(name)].read
    if type(value) is not dict:
        raise MongoError(Code.BAD_VALUE, "Cluster parameter value must be an object")
    for field in value:
        if field.startswith("$"):
            raise MongoError(
                Code.DOLLAR_PREFIXED_FIELD_NAME,
                f"The dollar ($) prefixed field '{field}' in '{field}' is not allowed in the "
                "context of an update's replacement document.",
            )
    stored: Document = {"clusterParameterTime": member.clock.tick(), **read(value)}
    await member.settings.put((PARAMETERS, name), stored)
    return {}


COMMANDS = (
    bind("getClusterParameter", get_cluster_parameter),
    bind("setClusterParameter", set_cluster_parameter),
)
