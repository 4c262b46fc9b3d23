"""The hidden sheet in which an exported workbook records what its cells were.

Without it, a merge cannot distinguish an edited cell from a field changed in the database. The
sheet has a row of digests for each exported row, and the first also has the collection's UUID. It
is a sheet because spreadsheets drop the parts of a file that they do not know.

The results of a pipeline or a view have no digests, because they may not be stored values: a merge
would ignore a computed column as unedited. Their sheet has only the UUID, which stops a merge.
"""

from __future__ import annotations

import re
from base64 import b64encode
from collections.abc import Sequence
from hashlib import blake2b
from typing import Any, Final

from psdb.transfer.cells.forms import cell_text

UNKNOWN_UUID: Final = "unknown"
_CHARACTERS: Final = 8
_CELL: Final = re.compile("." * _CHARACTERS)


def digest(cell: Any, uuid: str) -> str:
    """A number has 15 digits, because some spreadsheets save no more."""
    text = f"{cell:.15g}" if type(cell) in (int, float) else cell_text(cell)
    return b64encode(blake2b(text.encode(), digest_size=6, key=uuid.encode()).digest()).decode()


class ExportRecord:
    """Finds what a row was when it was exported, although rows and columns may have moved.

    Args:
        rows: The digests of the header, and of each row.
        keys: The indexes of the headings that could identify a row, in order of preference.
    """

    def __init__(
        self, uuid: str, rows: list[str], headings: Sequence[str], keys: Sequence[list[int]]
    ) -> None:
        self.uuid, self._header = uuid, _CELL.findall(rows[0])
        self.headings = [digest(heading, uuid) for heading in headings]
        self.has_all_columns = set(self._header) <= set(self.headings)
        exported = {index for index, one in enumerate(self.headings) if one in self._header}
        self._key = next((key for key in keys if key and exported.issuperset(key)), [])
        starts = [self._header.index(self.headings[index]) * _CHARACTERS for index in self._key]
        self._rows: dict[str, list[str]] = {}
        for row in rows[1:]:
            key = "".join(row[start : start + _CHARACTERS] for start in starts)
            self._rows.setdefault(key, []).append(row)

    def find(self, cells: Sequence[Any]) -> dict[str, str]:
        """Return the exported digests by that of their heading; none for a row that was added."""
        if all(cells[index] == "" for index in self._key):
            return {}
        rows = self._rows.get("".join(digest(cells[at], self.uuid) for at in self._key), ())
        found = [dict(zip(self._header, _CELL.findall(row), strict=False)) for row in rows]
        if len(found) > 1:
            own = {(self.headings[at], digest(cell, self.uuid)) for at, cell in enumerate(cells)}
            return max(found, key=lambda digests: len(own & digests.items()))
        return found[0] if found else {}
