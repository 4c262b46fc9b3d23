"""Parsing of the oplog entries that `applyOps` receives."""

from __future__ import annotations

from typing import Any, Final, NamedTuple

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_query.describe import type_name
from psdb_server.arguments.fields import Field, FieldSet

_FIELD_TYPES: Final = {
    "any": "_id rid stmtId",
    "bool": "b checkExistenceForDiffInsert fromMigrate isTimeseries",
    "date": "wall",
    "number": "multiOpType t txnNumber v",
    "object": "lsid m o o2 postImageOpTime preImageOpTime prevOpTime versionContext",
    "string": "container destinedRecipient needsRetryImage ns op",
    "timestamp": "ts",
    "uuid": "ui",
}
_FIELDS: Final = FieldSet(
    "OplogEntryBase",
    tuple(
        Field(name, kind, required=name == "o")
        for kind, names in _FIELD_TYPES.items()
        for name in names.split()
    ),
)
_NESTED_FIELDS: Final = FieldSet("applyOps", (Field("count", "number"),), strict=False)
_VERBS: Final = (
    "applyOps",
    "collMod",
    "create",
    "drop",
    "dropDatabase",
    "dropIndexes",
    "renameCollection",
)
_REFUSED_VERBS: Final = (
    "abortIndexBuild",
    "abortTransaction",
    "commitIndexBuild",
    "commitTransaction",
    "createIndexes",
    "startIndexBuild",
)


class Entry(NamedTuple):
    """A parsed entry.

    Attributes:
        name: The collection of an insert, update or delete.
        change, key: The fields `o` and `o2`.
        upserts: The field `b`.
        is_logged: It has a `ts`, or is part of an entry that has, so it comes from an oplog.
    """

    op: str
    db: str
    name: str
    uuid: bytes | None
    change: Document
    key: Document
    upserts: bool
    is_logged: bool

    @property
    def verb(self) -> str:
        """The name of its command, or "" if it changes a document."""
        return next(iter(self.change)) if self.op == "c" else ""

    def nested(self) -> list[Document]:
        """Return the operations of an `applyOps` entry."""
        for name, code in (("prepare", 51145), ("partialTxn", 31056)):
            if self.change.get(name):
                raise MongoError(code, f"applyOps does not accept an entry with '{name}'")
        _NESTED_FIELDS.parse(self.change)
        return checked_operations(self.change["applyOps"])


def parse_entry(operation: Document, *, is_logged: bool) -> Entry:
    """Parse an operation that `checked_operations` has returned, other than a no-op."""
    fields = _FIELDS.parse(operation)
    db, _, name = fields["ns"].partition(".")
    if fields["op"] not in ("c", "d", "i", "u"):
        raise _not_enumerated(fields["op"], "OplogEntryBase.op")
    if not name:
        raise MongoError(Code.INVALID_NAMESPACE, f"invalid ns: {db}")
    entry = Entry(
        fields["op"],
        db,
        name,
        bytes(fields["ui"]) if "ui" in fields else None,
        fields["o"],
        fields.get("o2", {}),
        fields.get("b", False),
        is_logged or "ts" in fields,
    )
    if entry.verb in _REFUSED_VERBS:
        raise MongoError(
            Code.COMMAND_NOT_SUPPORTED,
            f"The {entry.verb} operation is not supported in applyOps mode",
        )
    return entry


def checked_operations(operations: Any) -> list[Document]:
    """Return the operations. If one of them is not an oplog entry at all, none is applied."""
    if type(operations) is not list:
        raise _mistyped("applyOps", "array", operations)
    for at, operation in enumerate(operations):
        if type(operation) is not dict:
            raise _mistyped(str(at), "object", operation)
        if type(operation.get("op")) is not str:
            raise MongoError(
                Code.NO_SUCH_KEY, "Wrong type for ''. Expected a string, got a missing."
            )
        _check_namespace(operation, at)
        if operation["op"] == "c":
            verb = next(iter(operation["o"]), "") if type(operation.get("o")) is dict else ""
            if verb not in _VERBS and verb not in _REFUSED_VERBS:
                raise _not_enumerated(verb, "commandString")
            if verb == "dropDatabase" and len(operations) > 1:
                raise MongoError(6275900, "dropDatabase in an applyOps must be the only entry")
    return operations


def _check_namespace(operation: Document, at: int) -> None:
    if "ns" not in operation:
        raise MongoError(Code.ILLEGAL_OPERATION, f'op does not contain required "ns" field: {at}')
    if type(ns := operation["ns"]) is not str:
        raise MongoError(Code.ILLEGAL_OPERATION, f'"ns" field is not a string: {at}')
    if not ns and operation["op"] != "n":
        raise MongoError(Code.ILLEGAL_OPERATION, f'"ns" field is empty: {at}')
    if "." not in ns and operation["op"] not in ("c", "n"):
        raise MongoError(Code.INVALID_NAMESPACE, f"invalid ns: {ns}")


def _mistyped(field: str, wanted: str, value: Any) -> MongoError:
    return MongoError(
        Code.TYPE_MISMATCH,
        f"Wrong type for '{field}'. Expected a {wanted}, got a {type_name(value)}.",
    )


def _not_enumerated(value: str, field: str) -> MongoError:
    return MongoError(
        Code.BAD_VALUE, f"Enumeration value '{value}' for field '{field}' is not a valid value."
    )
