"""The data files that a repair leaves out, and the commands that import their documents.

Such a file is usually obsolete: a compaction has replaced it, or its collection was dropped. But
the manifest may itself be the wrong one, and the file is then the only copy of its documents.
"""

from __future__ import annotations

import shlex
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

import msgspec

from psdb.directory.data_directory import DISK
from psdb_store.files.inventory import data_paths, file_number
from psdb_store.repair.intact_lines import intact_lines


class OmittedFile(NamedTuple):
    """A data file, by its path in a member's directory, and the collection in its header."""

    member: Path
    path: str
    ns: str

    def finding(self) -> str:
        return f"{self.member / self.path}: this file of {self.ns} is left out"

    def advice(self, kept: Path, destination: list[str]) -> str:
        """Return how to import it, once the member's old files are in `kept`."""
        file = kept / self.path if (kept / self.path).exists() else self.member / self.path
        # A separate collection keeps outdated documents from mixing with the repaired ones.
        name = f"{self.ns}_{file_number(self.path)}"
        target = [*destination, "-d", "recovered", "-c", name]
        command = shlex.join(["psdb", "import", *target, "--type", "psdb", str(file)])
        return f"to import the omitted file of {self.ns}, run:\n  {command}"


def omitted_files(member: Path, is_used: Callable[[str], bool]) -> list[OmittedFile]:
    paths = [path for path in data_paths(DISK, str(member)) if path.startswith("data/")]
    return [OmittedFile(member, one, _namespace(member / one)) for one in paths if not is_used(one)]


def _namespace(file: Path) -> str:
    first = next(intact_lines(DISK, str(file), lambda _number, _line: None), b"{}")
    return str(msgspec.json.decode(first).get("ns") or ".".join(file.parts[-3:-1]))
