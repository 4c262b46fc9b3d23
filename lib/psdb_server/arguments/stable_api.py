"""Enforcement of `apiStrict`: fields of Stable API commands that are outside the Stable API."""

from __future__ import annotations

from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_server.declarations.model import Declaration

_OWNERS: Final = {"find": "FindCommandRequest"}


def check_fields(command: Declaration, body: Document) -> None:
    """Raise APIStrictError (323) for a field that `apiStrict` does not allow."""
    name = command.name
    for field in body:
        if field in command.unstable:
            raise _strict_error(f"{_OWNERS.get(name, name)}.{field}")
    for path in command.unstable:
        field, _, nested = path.partition(".")
        value: Any = body.get(field)
        for row in value if type(value) is list else [value]:
            if type(row) is dict and nested in row:
                raise _strict_error(f"{name}.{path}")


def _strict_error(path: str) -> MongoError:
    return MongoError(
        Code.API_STRICT_ERROR, f"BSON field '{path}' is not allowed with apiStrict:true."
    )
