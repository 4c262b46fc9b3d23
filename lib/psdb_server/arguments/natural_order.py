"""`$natural` in a sort or a hint, which asks for a collection scan in one direction."""

from __future__ import annotations

from typing import Any

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_query.numeric import as_integer, is_number


def natural_direction(order: Any, option: str = "hint") -> int | None:
    """Return 1 or -1 for `{$natural: ...}`, and None for any other hint or sort.

    Raises BadValue (2) if the value is anything else or the document has other fields.
    """
    if type(order) is not dict or "$natural" not in order:
        return None
    value = order["$natural"]
    direction = as_integer(value) if is_number(value) else None
    if len(order) > 1 or direction not in (1, -1):
        raise MongoError(
            Code.BAD_VALUE, f"$natural {option} cannot be set to a value other than -1 or 1."
        )
    return direction


def split_natural(sort: Document | None, hint: Any) -> tuple[Document | None, Any]:
    """Return the sort and the hint, converting a `$natural` sort to the equivalent hint.

    Raises BadValue (2) if the existing hint conflicts with that sort.
    """
    direction = natural_direction(sort, "sort")
    if direction is None:
        return sort, hint
    hinted = natural_direction(hint)
    if hint and hinted is None:
        raise MongoError(Code.BAD_VALUE, "index hint not allowed with $natural sort order")
    if hinted is not None and hinted != direction:
        raise MongoError(
            Code.BAD_VALUE, "$natural hint must be in the same direction as $natural sort order"
        )
    return None, {"$natural": direction}
