"""The rule that reverses the change of one document, and the statement that applies it.

Nothing here does I/O. The rule compares bytes, on a version that the client has read. The statement
repeats the comparison on the server, so that it changes nothing if another client has written
in between.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

from psdb.recovery.undo.losses import Change
from psdb_base.documents import paths
from psdb_base.documents.order import identical
from psdb_base.documents.values import MISSING, Document
from psdb_base.encoding.bson_codec import decode, encode
from psdb_base.limits import DOCUMENT_BYTES_MAX
from psdb_base.mongodb_versions import Version

CONDITION_FAILED: Final = 40228
"""The error of an update whose document has changed: `$replaceWith` has not received an object."""
_WHOLE_BYTES_MAX: Final = DOCUMENT_BYTES_MAX // 3
"""A replacement has the present and the earlier version, and must fit in one document."""


class Reversal(NamedTuple):
    """What an undo makes of one document.

    Attributes:
        present, target: The document as BSON, as it is and as it should be. None if absent.
        obstacle: Why `target` lacks some or all of the earlier version; empty if it does not.
    """

    change: Change
    present: bytes | None
    target: bytes | None
    obstacle: str = ""

    @property
    def writes(self) -> bool:
        return self.target != self.present

    def refused(self, obstacle: str) -> Reversal:
        return Reversal(self.change, self.present, self.present, obstacle)


def reverse(change: Change, candidates: Sequence[bytes]) -> Reversal:
    """Apply the rule, given the documents that have the `_id` now. Each shard may have one."""
    before, after = change.before, change.after
    present = _choose(change, candidates) if candidates else None
    if before in (present, after):
        return Reversal(change, present, present)
    if present == after:
        return Reversal(change, present, before)
    if present is None:
        return Reversal(change, None, None, "deleted since")
    if after is None:
        return Reversal(change, present, present, "the _id is in use")
    if before is None:
        return Reversal(change, present, present, "changed since")
    merged, is_whole = _merge(decode(before), decode(after), decode(present))
    return Reversal(change, present, encode(merged), "" if is_whole else "changed since")


def _choose(change: Change, candidates: Sequence[bytes]) -> bytes | None:
    """Return the candidate that the command has written, if it still exists."""
    for version in (change.after, change.before):
        if version in candidates:
            return version
    if change.after is None or (len(candidates) == 1 and change.before is not None):
        return candidates[0]
    key = _key_filter(change, change.after)
    found = (raw for raw in candidates if identical(_key_filter(change, raw), key))
    return next(found, candidates[0])


def _merge(before: Document, after: Document, present: Document) -> tuple[Document, bool]:
    """Restore each field that still has the value in `after`. Also return whether all are back."""
    merged, is_whole = dict(present), True
    for name in _differences(before, after):
        old, now = before.get(name, MISSING), present.get(name, MISSING)
        if identical(now, after.get(name, MISSING)):
            merged[name] = old
        elif not identical(now, old):
            is_whole = False
    # A field that the command removed returns behind the one that preceded it.
    names, position = list(present), 0
    for name in before:
        if name in present:
            position = names.index(name) + 1
        elif name in merged:
            names.insert(position, name)
            position += 1
    return {name: merged[name] for name in names if merged[name] is not MISSING}, is_whole


def _differences(one: Document, other: Document) -> list[str]:
    return [
        name
        for name in one | other
        if not identical(one.get(name, MISSING), other.get(name, MISSING))
    ]


def changed_fields(reversal: Reversal) -> tuple[Document, Document]:
    """Return the fields that an update changes, with their present and their earlier values."""
    present, target = decode(reversal.present or b""), decode(reversal.target or b"")
    names = _differences(present, target)
    return _only(present, names), _only(target, names)


def _only(document: Document, names: list[str]) -> Document:
    return {name: document[name] for name in names if name in document}


# -- statements ------------------------------------------------------------------------------------


def statement(
    reversal: Reversal, version: Version, *, by_field: bool, is_isolated: bool
) -> tuple[str, bytes]:
    """Return the name of the command that writes a reversal, and its statement as BSON.

    Args:
        version: That of MongoDB which the server presents.
        by_field: An update depends only on the fields that it changes, so that it succeeds while
            clients keep writing others. Unlike a replacement, it appends the fields that it adds.
        is_isolated: The read belongs to the same transaction, which makes the condition redundant.
    """
    change, present, target, _ = reversal
    if present is None:
        assert target is not None
        return "insert", target
    query = _key_filter(change, present)
    is_unchanged = _is_identical("$$ROOT", decode(present), version)
    if target is None:
        return "delete", encode({"q": query | {"$expr": is_isolated or is_unchanged}, "limit": 1})
    stages: list[Document] = [{"$replaceWith": {"$literal": decode(target)}}]
    if is_isolated:
        return "update", encode({"q": query, "u": stages})
    if by_field or max(len(present), len(target)) > _WHOLE_BYTES_MAX:
        is_unchanged, stages = _field_update(*changed_fields(reversal), version)
    # In the filter, the condition would not show which statement of a batch has failed it.
    guard = {"$replaceWith": {"$cond": [is_unchanged, "$$ROOT", None]}}
    return "update", encode({"q": query, "u": [guard, *stages]})


def _key_filter(change: Change, raw: bytes) -> Document:
    """Return the filter that leads a router to the shard of one document."""
    document = decode(raw)
    values = {path: paths.get(document, tuple(path.split("."))) for path in change.key_paths}
    return {path: {"$eq": None if value is MISSING else value} for path, value in values.items()}


def _field_update(
    present: Document, earlier: Document, version: Version
) -> tuple[Document, list[Document]]:
    """Return a condition and a pipeline. Update operators cannot name `a.b` or `$a` as a field."""
    names = list(present | earlier)
    found = {str(number): {"$getField": {"$literal": name}} for number, name in enumerate(names)}
    expected = {str(number): present[name] for number, name in enumerate(names) if name in present}
    stages: list[Document] = [
        {"$replaceWith": {"$unsetField": {"field": {"$literal": name}, "input": "$$ROOT"}}}
        for name in present
        if name not in earlier
    ]
    stages.append({"$replaceWith": {"$mergeObjects": ["$$ROOT", {"$literal": earlier}]}})
    return _is_identical(found, expected, version), stages


def _is_identical(expression: object, expected: Document, version: Version) -> Document:
    """Return the closest expression to a comparison of bytes.

    `$eq` alone takes 1 for 1.0, and under a collation "a" for "A". A binary collation would keep
    the statement from using the collection's `_id` index, but a hash ignores the collation. It
    takes a long for an equal double, unless Extended JSON spells out the types.
    """
    typed = {"$serializeEJSON": {"input": "$$one", "relaxed": False}}
    hashed = typed if version >= Version.V8_3 else "$$one"
    signature = ["$$one", {"$bsonSize": "$$one"}, {"$toHashedIndexKey": hashed}]
    sides = [
        {"$let": {"vars": {"one": side}, "in": signature}}
        for side in (expression, {"$literal": expected})
    ]
    return {"$eq": sides}
