"""The state of applying an update to one document, and helpers for update error messages."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from psdb_base.documents.values import MISSING, Document
from psdb_base.errors import Code, MongoError
from psdb_query.context import Env
from psdb_query.describe import text_of


class Removed:
    """The type of `REMOVED`."""


REMOVED: Final = Removed()
"""Returned by an operator in place of a new value to delete the field."""

HAS_VALIDATOR: Final = "HAS_VALIDATOR"
"""In the environment if the collection has a validator. As in MongoDB, sorting an empty array
then counts as a modification."""


class UpdateState:
    """The context of applying one update to one document.

    Attributes:
        original: The document before the update. It is never modified.
        env: The runtime variables: `NOW`, `CLUSTER_TIME` and those of `let`.
        position: The array index for the positional operator `$`.
        is_insert: Whether an upsert is creating the document.
        padded: The new lengths of the arrays that the update has padded with nulls so far, by path.
        elements: The number of array elements that `$[]` and array filters have changed.
    """

    __slots__ = ("elements", "env", "is_insert", "original", "padded", "position")

    def __init__(self, original: Document, env: Env, position: str | None, is_insert: bool) -> None:
        self.original = original
        self.env = env
        self.elements = 0
        self.position = position
        self.is_insert = is_insert
        self.padded: dict[tuple[str, ...], int] = {}

    @property
    def id_text(self) -> str:
        """The document's identity for error messages: `_id: 1`, or `no id`."""
        value = self.original.get("_id", MISSING)
        return "no id" if value is MISSING else element_text("_id", value)


def element_text(name: str, value: Any) -> str:
    """Format a field for an error message, such as `a: { b: 1 }`."""
    return f"{name}: {text_of(value)}"


def dotted(path: tuple[str, ...]) -> str:
    return ".".join(path)


def immutable_id(path: Sequence[str]) -> MongoError:
    """Return the ImmutableField (66) error for an update of `_id` or a path inside it."""
    return MongoError(
        Code.IMMUTABLE_FIELD,
        f"Performing an update on the path '{'.'.join(path)}' would modify the immutable "
        "field '_id'",
    )
