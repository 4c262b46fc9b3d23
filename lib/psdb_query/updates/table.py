"""The table of update operators, which MongoDB's messages call modifiers."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from msgspec import Struct

from psdb_query.updates import arrays, fields
from psdb_query.updates.context import ParseContext
from psdb_query.updates.nodes import Leaf


class Modifier(Struct, frozen=True):
    """An update operator.

    Attributes:
        make: Parses a field name and its operand into a leaf, or raises MongoDB's parse error.
        renames: Whether the operand is a second path.
    """

    make: Callable[[str, Any, ParseContext], Leaf]
    renames: bool = False


MODIFIERS: Final[dict[str, Modifier]] = {
    "$addToSet": Modifier(arrays.make_add_to_set),
    "$bit": Modifier(fields.make_bit),
    "$currentDate": Modifier(fields.make_current_date),
    "$inc": Modifier(fields.make_inc),
    "$max": Modifier(fields.make_max),
    "$min": Modifier(fields.make_min),
    "$mul": Modifier(fields.make_mul),
    "$pop": Modifier(arrays.make_pop),
    "$pull": Modifier(arrays.make_pull),
    "$pullAll": Modifier(arrays.make_pull_all),
    "$push": Modifier(arrays.make_push),
    "$rename": Modifier(fields.make_rename, renames=True),
    "$set": Modifier(fields.make_set),
    "$setOnInsert": Modifier(fields.make_set_on_insert),
    "$unset": Modifier(fields.make_unset),
}
