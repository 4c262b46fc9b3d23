"""The hidden sheet in which an exported workbook records what its cells were.

Without it, a merge cannot distinguish an edited cell from a field changed in the database. The
sheet has a row of digests for each exported row, and the first also has the collection's UUID. It
is a sheet because spreadsheets drop the parts of a file that they do not know.
"""

from __future__ import annotations

from base64 import b64encode
from collections.abc import Sequence
from hashlib import blake2b
from typing import Any, Final

from psdb.tools.transfer.cells.forms import cell_text

_CHARACTERS: Final = 8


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
        self.uuid = uuid
        header = {rows[0][at : at + _CHARACTERS]: at for at in range(0, len(rows[0]), _CHARACTERS)}
        starts = (header.get(digest(heading, uuid)) for heading in headings)
        self._places = {
            i: slice(at, at + _CHARACTERS) for i, at in enumerate(starts) if at is not None
        }
        self.has_all_columns = len(self._places) >= len(header)
        self._key = next((key for key in keys if key and self._places.keys() >= set(key)), [])
        self._rows: dict[str, list[str]] = {}
        for row in rows[1:]:
            self._rows.setdefault("".join(row[self._places[i]] for i in self._key), []).append(row)

    def find(self, cells: Sequence[Any]) -> dict[int, str]:
        """Return the exported digests by the index of the cell; none for a row that was added."""
        if all(cells[index] == "" for index in self._key):
            return {}
        key = "".join(digest(cells[index], self.uuid) for index in self._key)
        found = [{i: row[at] for i, at in self._places.items()} for row in self._rows.get(key, ())]
        if len(found) > 1:
            own = {(index, digest(cell, self.uuid)) for index, cell in enumerate(cells)}
            return max(found, key=lambda digests: len(own & digests.items()))
        return found[0] if found else {}
