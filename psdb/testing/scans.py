"""The collection scans that the servers report for `pytest --psdb-forbid-scans`."""

from __future__ import annotations

import json
import shutil
import tempfile
from pathlib import Path
from typing import ClassVar, Final

_QUERIES_SHOWN: Final = 10
_CHARACTERS_SHOWN: Final = 1000


class ScanReport:
    """A file to which servers append one line for each scan, before they reply to the query.

    Attributes:
        active: The report that newly started deployments write to, if any.
    """

    active: ClassVar[ScanReport | None] = None

    def __init__(self) -> None:
        self.path = Path(tempfile.mkdtemp(prefix="psdb-scans-"), "scans.jsonl")
        self.path.touch()
        self._offset = 0

    @classmethod
    def activate(cls) -> ScanReport:
        """Create a report, and make it the active one until it is closed."""
        report = cls.active = cls()
        return report

    def close(self) -> None:
        ScanReport.active = None
        shutil.rmtree(self.path.parent, ignore_errors=True)

    def skip(self) -> None:
        """Disregard the scans so far."""
        self._offset = self.path.stat().st_size

    def describe(self) -> str:
        """Describe the scans since `skip`, or return "" if there were none."""
        with self.path.open("rb") as file:
            file.seek(self._offset)
            lines = dict.fromkeys(line for line in file if line.endswith(b"\n"))
        shown = [_describe(line) for line in list(lines)[:_QUERIES_SHOWN]]
        if len(lines) > _QUERIES_SHOWN:
            shown.append(f"  and {len(lines) - _QUERIES_SHOWN} more")
        return "\n".join(shown)


def _describe(line: bytes) -> str:
    query = json.loads(line)
    query = query.get("readable", query)  # the form of a document that JSON cannot hold exactly
    ns = query.pop("ns", "")
    text = ", ".join(
        f"{name} {json.dumps(part, ensure_ascii=False)}" for name, part in query.items()
    )
    return f"  {ns}: {text[:_CHARACTERS_SHOWN]}"
