"""The `getParameter` and `setParameter` commands."""

from __future__ import annotations

from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_server.arguments.fields import Field, FieldSet
from psdb_server.arguments.generic import GENERIC_FIELDS
from psdb_server.dispatch.command import Reply, Request, bind
from psdb_server.mongodb_parameters import notice_for
from psdb_server.parameters import PARAMETERS, Parameter, check_names

_OPTIONS: Final = FieldSet(
    "getParameter",
    (
        Field("showDetails", "safe bool"),
        Field("allParameters", "safe bool"),
        Field("setAt", "string"),
    ),
)


def _shown(row: Parameter, value: Any, *, details: bool) -> Any:
    if not details:
        return value
    return {
        "value": value,
        "settableAtRuntime": row.at_runtime,
        "settableAtStartup": row.at_startup,
    }


def _set_at(row: Parameter, when: str | None) -> bool:
    """Return whether a parameter matches the `setAt` filter."""
    if when not in (None, "runtime", "startup"):
        raise MongoError(
            Code.BAD_VALUE,
            f"Enumeration value '{when}' for field 'getParameter.setAt' is not a valid value.",
        )
    return when is None or (row.at_runtime if when == "runtime" else row.at_startup)


async def get_parameter(request: Request) -> Reply:
    """Return all parameters (`"*"`), or those that the command names as fields."""
    target = request.target
    options = _OPTIONS.parse(target) if type(target) is dict else {}
    everything = target == "*" or options.get("allParameters", False)
    value_of = request.node.parameter
    reply: Document = {
        name: _shown(row, await value_of(name), details=options.get("showDetails", False))
        for name, row in PARAMETERS.items()
        if _set_at(row, options.get("setAt"))
        and (everything or name in request.body)
        and request.node.parameters[name] != ""
    }
    if not reply:
        raise MongoError(Code.INVALID_OPTIONS, "no option found to get")
    return reply


async def set_parameter(request: Request) -> Reply:
    """Change parameters at run time.

    `was` in the reply is the old value of the first one, and `note` names those without effect.
    """
    names = [name for name in request.body if name != "setParameter" and name not in GENERIC_FIELDS]
    if not names:
        raise MongoError(
            Code.INVALID_OPTIONS, "no option found to set, use help:true to see options "
        )
    check_names(names)
    node, values = request.node, request.body
    was = {name: node.parameters.set(name, values[name]) for name in names if name in PARAMETERS}
    reply: Document = {"was": was.get(names[0])}
    if note := "; ".join(filter(None, map(notice_for, names))):
        node.log.warning(7100080, "Ignoring a parameter", note=note)
        reply["note"] = note
    return reply


COMMANDS = (bind("getParameter", get_parameter), bind("setParameter", set_parameter))
