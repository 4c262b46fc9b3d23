"""Schema validation of stage specifications, with the errors of MongoDB's IDL parser."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from psdb_base.documents.repeated_names import single_valued
from psdb_base.documents.values import UNDEFINED, Document
from psdb_base.errors import Code, MongoError
from psdb_query.describe import type_name


def check_object(
    stage: str, spec: Any, fields: Mapping[str, tuple[str, ...]], required: tuple[str, ...] = ()
) -> Document:
    """Validate the fields of a specification and return it.

    Args:
        stage: The prefix of field names in messages, such as `$densify.range`.
        spec: An object. The caller checks its type, because that message differs by stage.
        fields: The allowed type names of each field. An empty tuple allows any type.
        required: The names of the required fields.

    Raises:
        MongoError: IDLUnknownField (40415), TypeMismatch (14), IDLDuplicateField (40413), or
            IDLFailedToParse (40414) for a missing field.
    """
    single_valued(spec, stage)
    for name, value in spec.items():
        if name not in fields:
            raise MongoError(40415, f"BSON field '{stage}.{name}' is an unknown field.")
        allowed = fields[name]
        if allowed and type_name(value) not in allowed:
            raise wrong_type(f"{stage}.{name}", value, allowed)
    for name in required:
        if name not in spec:
            raise MongoError(40414, f"BSON field '{stage}.{name}' is missing but a required field")
    checked: Document = spec
    return checked


def read_object(
    stage: str, spec: Any, fields: Mapping[str, tuple[str, ...]], required: tuple[str, ...] = ()
) -> Document:
    """Like `check_object`, but first drop typed fields that are null or undefined."""
    given = {
        name: value
        for name, value in single_valued(spec, stage).items()
        if (value is not None and value is not UNDEFINED) or not fields.get(name)
    }
    return check_object(stage, given, fields, required)


def wrong_type(field: str, value: Any, allowed: tuple[str, ...]) -> MongoError:
    """Return the TypeMismatch (14) error for a field."""
    if len(allowed) == 1:
        expected = f"expected type '{allowed[0]}'"
    else:
        expected = f"expected types '[{', '.join(allowed)}]'"
    return MongoError(
        Code.TYPE_MISMATCH,
        f"BSON field '{field}' is the wrong type '{type_name(value)}', {expected}",
    )


def check_strings(field: str, values: Any) -> list[str]:
    """Validate an array of strings and return it without its null elements."""
    for at, value in enumerate(values):
        if type(value) is not str and value not in (None, UNDEFINED):
            raise wrong_type(f"{field}.{at}", value, ("string",))
    return [value for value in values if type(value) is str]


def without_nulls(spec: Document, *names: str) -> Document:
    """Drop null options, which count as not specified. `names` restricts this to some options."""
    return {
        name: value
        for name, value in spec.items()
        if (value is not None and value is not UNDEFINED) or (names and name not in names)
    }
