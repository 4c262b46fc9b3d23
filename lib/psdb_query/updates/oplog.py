"""The updates that oplog entries describe: whole documents, and diffs in the format `$v: 2`.

An entry records a result, so the rules for a client's update do not apply: names may begin with
`$`, and empty timestamps stay empty. A restore also applies entries to documents that are newer
than they are. A diff therefore never fails because of the document. It skips a nested change to a
missing field, and sets a field of the wrong type to null, which a later entry overwrites.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from bson.objectid import ObjectId

from psdb_base.documents import order
from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.limits import DOCUMENT_BYTES_MAX
from psdb_base.scheduling.pausing import paced
from psdb_query.context import DEFAULT_CONTEXT, Env
from psdb_query.describe import type_name
from psdb_query.filters import tree
from psdb_query.updates.parse import parse_operators
from psdb_query.updates.update import Kind, OperatorUpdate, Update, apply_replacement

_SECTIONS: Final = "duis"
"""The initials of a diff's sections, in their order: delete, update, insert and sub-diff."""
_NULL_BYTES_MIN: Final = 3
"""The least size of a null in an array: its type, one digit and the terminator."""


class LoggedUpdate(Update):
    """A replacement, or for the kind `operators` a checked diff, of the document with an `_id`."""

    __slots__ = ("_change", "_collation", "_id", "kind")

    def __init__(
        self, kind: Kind, identifier: Any, change: Document, collation: order.Collation | None
    ) -> None:
        super().__init__(DEFAULT_CONTEXT)
        self.kind, self._id, self._change, self._collation = kind, identifier, change, collation

    def apply(
        self,
        doc: Document,
        env: Env,  # noqa: ARG002 -- part of the interface
        *,
        position: str | None = None,  # noqa: ARG002
        is_insert: bool = False,  # noqa: ARG002
    ) -> Document:
        new = self._change if self.kind == "replacement" else _Patcher().apply(doc, self._change)
        new = {"_id": doc["_id"], **new}
        if not order.equal(doc["_id"], new["_id"], self._collation):
            raise MongoError(13596, "an oplog entry cannot change the _id of a document")
        if not order.equal(doc["_id"], new["_id"]):  # it has the same key in another spelling
            doc = {**doc, "_id": new["_id"]}
        return apply_replacement(doc, new)

    def upsert(
        self,
        filter_: Document | tree.Node,  # noqa: ARG002 -- part of the interface
        env: Env,
        new_id: Callable[[], ObjectId],  # noqa: ARG002
    ) -> Document:
        return self.apply({"_id": self._id}, env)


class LoggedOperators(Update):
    """The operators of an old entry. Like a diff, they skip a path that the document blocks."""

    __slots__ = ("_spec", "_whole")
    kind: Kind = "operators"

    def __init__(self, spec: Document) -> None:
        super().__init__(DEFAULT_CONTEXT)
        self._spec, self._whole = spec, _compile_operators(spec)

    def apply(
        self,
        doc: Document,
        env: Env,
        *,
        position: str | None = None,  # noqa: ARG002 -- part of the interface
        is_insert: bool = False,
    ) -> Document:
        if (new := _if_viable(self._whole, doc, env, is_insert=is_insert)) is not None:
            return new
        changes = {path: name for name, fields in self._spec.items() for path in fields}
        for path, name in paced(sorted(changes.items()), 20):
            single = _compile_operators({name: {path: self._spec[name][path]}})
            doc = _if_viable(single, doc, env, is_insert=is_insert) or doc
        return doc


def _compile_operators(spec: Document) -> Update:
    return OperatorUpdate(parse_operators(spec, DEFAULT_CONTEXT, None), DEFAULT_CONTEXT)


def _if_viable(update: Update, doc: Document, env: Env, *, is_insert: bool) -> Document | None:
    try:
        return update.apply(doc, env, is_insert=is_insert)
    except MongoError as error:
        if error.code != Code.PATH_NOT_VIABLE:
            raise
        return None


def compile_logged(identifier: Any, change: Document, collation: order.Collation | None) -> Update:
    """Compile the field `o` of an insert or update entry, for a collection with this collation."""
    if "_id" in change:
        return LoggedUpdate("replacement", identifier, change, collation)
    version = change.get("$v", 1)
    if version == 1:  # MongoDB logged operators before version 5.0
        return LoggedOperators({name: value for name, value in change.items() if name != "$v"})
    if version != 2:
        raise MongoError(4772600, "Expected _id field or $v field missing or $v:1 or $v:2")
    if type(diff := change.get("diff")) is not dict:
        raise MongoError(
            4772601, f"Expected 'diff' field to be an object, instead got type: {type_name(diff)}"
        )
    _check_object_diff(diff)
    return LoggedUpdate("operators", identifier, diff, collation)


def _is_of_array(diff: Document) -> bool:
    return next(iter(diff), None) == "a"


def _check_nested(diff: Document) -> None:
    (_check_array_diff if _is_of_array(diff) else _check_object_diff)(diff)


def _check_object_diff(diff: Document) -> None:
    if not diff:
        raise MongoError(4770500, "Expected diff to be non-empty")
    fields: list[str] = []
    last = ""
    for name, section in paced(diff.items(), 3):
        if not name:
            raise MongoError(4770505, "Expected the sections of a diff to have names")
        if last == "s" != name[0]:
            raise MongoError(4770514, f"Expected only sub-diffs after a sub-diff, but got '{name}'")
        if name[0] != "s" and name[0] not in (_SECTIONS.partition(last)[2] if last else _SECTIONS):
            raise MongoError(4770503, f"Unexpected section: {name} in document diff")
        if type(section) is not dict:
            raise MongoError(4770507, f"Expected {name[0]} section to be type object")
        last = name[0]
        if last == "s":
            _check_nested(section)
        fields += [name[1:]] if last == "s" else section
    if len(set(fields)) < len(fields):
        raise MongoError(4728000, "duplicate field name in diff")


def _check_array_diff(diff: Document) -> None:
    (_, flag), *changes = diff.items()
    if flag is not True:
        raise MongoError(4770520 if flag is False else 4770519, "Expected 'a' to be true")
    length = changes.pop(0)[1] if changes and changes[0][0] == "l" else DOCUMENT_BYTES_MAX
    if type(length) is not int:
        raise MongoError(4770507, "Expected l section to be type int")
    if length < 0:
        raise MongoError(13548, "Expected the length of an array not to be negative")
    previous = -1
    for name, value in paced(changes, 3):
        digits = name[1:]
        if not digits:
            raise MongoError(4770521, f"Expected '{name}' to have an array index")
        if not (digits.isascii() and digits.isdigit() and len(digits) < 20):
            raise MongoError(4770512, f"Expected integer but got {digits}")
        if name[0] not in "su":
            raise MongoError(4770502, f"Expected either 'u' or 's' at the start of '{name}'")
        if int(digits) <= previous:
            raise MongoError(13548, "Expected the indexes of an array diff to ascend")
        if (previous := int(digits)) >= length:
            raise MongoError(12495901, f"The index {digits} is beyond the length of the array")
        if name[0] == "s":
            if type(value) is not dict:
                raise MongoError(4770501, f"Expected the sub-diff '{name}' to be an object")
            _check_nested(value)


class _Patcher:
    """Applies one diff. It counts the padding of arrays, since a short diff can request much."""

    def __init__(self) -> None:
        self._padding = 0

    def apply(self, old: Any, diff: Document) -> Any:
        if _is_of_array(diff):
            return self._array(old, diff) if type(old) is list else None
        return self._object(old, diff) if type(old) is dict else None

    def _object(self, old: Document, diff: Document) -> Document:
        new = dict(old)
        for name, section in paced(diff.items(), 3):
            if name[0] in "di":  # an inserted field moves to the end
                for field in paced(section):
                    new.pop(field, None)
            if name[0] in "iu":
                new |= section
            elif name[0] == "s" and name[1:] in new:
                new[name[1:]] = self.apply(new[name[1:]], section)
        return new

    def _array(self, old: list[Any], diff: Document) -> list[Any]:
        new = old[: diff.get("l")]
        for name, value in paced(diff.items(), 3):
            if name not in ("a", "l"):
                position = int(name[1:])
                new += self._nulls(position - len(new))
                element = new[position] if position < len(new) else None
                new[position : position + 1] = [
                    value if name[0] == "u" else self.apply(element, value)
                ]
        return new + self._nulls(diff.get("l", 0) - len(new))

    def _nulls(self, count: int) -> list[None]:
        self._padding += max(0, count)
        if self._padding * _NULL_BYTES_MIN > DOCUMENT_BYTES_MAX:
            raise MongoError(
                Code.BSON_OBJECT_TOO_LARGE,
                f"Resulting document after update is larger than {DOCUMENT_BYTES_MAX}",
            )
        return [None] * count
