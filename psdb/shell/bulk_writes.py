"""`bulkWrite`, as one command for each operation, because the `bulkWrite` command needs 8.0."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from typing import Any, Final

from psdb.shell.methods import METHODS, Call, UsageError, optional_document
from psdb_base.documents.values import Document

_ARGUMENTS: Final = {
    "deleteMany": ("filter",),
    "deleteOne": ("filter",),
    "insertOne": ("document",),
    "replaceOne": ("filter", "replacement"),
    "updateMany": ("filter", "update"),
    "updateOne": ("filter", "update"),
}
_COUNTS: Final = ("matchedCount", "modifiedCount", "deletedCount")


def bulk_write(
    run: Callable[[Call], Document], name: str, operations: Any, options: Any = None
) -> Document:
    """Check all operations, run them in order, and return their total counts."""
    if type(operations) is not list:
        raise UsageError("bulkWrite needs an array of operations")
    shared = dict(optional_document(options))
    is_ordered = shared.pop("ordered", True)
    total: Counter[str] = Counter()
    errors = []
    for at, call in enumerate([_call(name, operation, shared) for operation in operations]):
        try:
            result = run(call)
        except UsageError as error:
            errors.append(f"operation {at}: {error}")
            if is_ordered:
                break
        else:
            total["insertedCount"] += "insertedId" in result
            total.update({count: result.get(count, 0) for count in _COUNTS})
            total["upsertedCount"] += "upsertedId" in result
    if errors:
        raise UsageError("; ".join([*errors, *(f"{count}: {n}" for count, n in (+total).items())]))
    return dict(total)


def _call(name: str, operation: Any, options: Document) -> Call:
    match list(optional_document(operation, "an operation").items()):
        case [(kind, dict(fields))] if kind in _ARGUMENTS:
            if not fields.keys() >= set(_ARGUMENTS[kind]):
                raise UsageError(f"{kind} needs {' and '.join(_ARGUMENTS[kind])}")
            arguments = [fields.pop(argument) for argument in _ARGUMENTS[kind]]
            return METHODS[kind](name, *arguments, options | fields)
    raise UsageError(f"an operation must be one of {', '.join(_ARGUMENTS)}")
