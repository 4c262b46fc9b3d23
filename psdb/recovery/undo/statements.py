"""The statements that write a reversal, unless another client has changed its document meanwhile.

| Condition | Checks | Used |
|---|---|---|
| `whole` | A digest of all bytes; for a delete or a `$` field, an expression | First |
| `fields` | The top-level fields that it changes | If clients keep writing other fields |
| `none` | Nothing | In a transaction that has read the document |
"""

from __future__ import annotations

from typing import Final, Literal

import bson

from psdb.recovery.undo.reversal import Reversal, key_filter
from psdb.transfer.raw_documents import encode_document, raw_document
from psdb_base import undo_marks
from psdb_base.documents.order import identical
from psdb_base.documents.values import MISSING, Document
from psdb_base.encoding import bson_codec
from psdb_base.encoding.bson_codec import decode, encode
from psdb_base.errors import Code
from psdb_base.mongodb_versions import Version

type Condition = Literal["whole", "fields", "none"]
CONDITION_FAILED: Final = (Code.NO_MATCHING_DOCUMENT, 40228)
"""The errors of an update whose document has changed. In the second, `$replaceWith` lacks input."""


def verb_of(reversal: Reversal) -> str:
    if reversal.present is None:
        return "insert"
    return "delete" if reversal.target is None else "update"


def statement(reversal: Reversal, version: Version, condition: Condition) -> bytes:
    """Return the statement as BSON. `version` is that of MongoDB which the server presents."""
    present, target = reversal.present, reversal.target
    if present is None:
        assert target is not None
        return target
    query = key_filter(reversal.change, present)
    if target is None:
        is_unchanged = condition == "none" or _is_identical("$$ROOT", decode(present), version)
        return encode({"q": query | {"$expr": is_unchanged}, "limit": 1})
    if condition != "fields" and _can_replace(target):
        update: Document = {"q": encode_document(query), "u": raw_document(target)}
        if condition == "whole":
            update["c"] = {undo_marks.EXPECTED_FIELD: undo_marks.digest(present)}
        return bson.encode(update)
    stages: list[Document] = [{"$replaceWith": {"$literal": decode(target)}}]
    if condition == "none":
        return encode({"q": query, "u": stages})
    if condition == "fields":
        test, stages = _field_update(*_changed_fields(decode(present), decode(target)), version)
    else:
        test = _is_identical("$$ROOT", decode(present), version)
    # In the filter, the condition would not show which statement of a batch has failed it.
    return encode({"q": query, "u": [{"$replaceWith": {"$cond": [test, "$$ROOT", None]}}, *stages]})


def _can_replace(raw: bytes) -> bool:
    """A replacement cannot have a top-level field that looks like an operator."""
    return b"$" not in raw or not any(name[:1] == "$" for name, *_ in bson_codec.fields(raw))


def _changed_fields(present: Document, target: Document) -> tuple[Document, Document]:
    def changed(document: Document, other: Document) -> Document:
        return {
            name: value
            for name, value in document.items()
            if not identical(value, other.get(name, MISSING))
        }

    return changed(present, target), changed(target, present)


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
