"""What an undo tells its user: the counts, some examples, and the documents that cannot return."""

from __future__ import annotations

import os
import shlex
from collections import Counter
from collections.abc import Mapping
from contextlib import ExitStack
from pathlib import Path
from typing import BinaryIO, Final

from psdb.cli.messages import print_line
from psdb.cli.progress import Progress
from psdb.recovery.undo.reversal import Reversal, changed_fields
from psdb.tools.transfer.extended_json.writer import to_json, write_json
from psdb.tools.transfer.options import ExportOptions
from psdb_base.documents.values import Document
from psdb_base.encoding.bson_codec import decode
from psdb_store.files.directory_names import directory_name

_EXAMPLES: Final = 3
_EXAMPLE_CHARACTERS: Final = 160
_CANONICAL: Final = ExportOptions(canonical=True)


def counted(number: int, noun: str = "document") -> str:
    return f"{number:,} {noun}{'s' * (number != 1)}"


def shell_command(db: str, command: Document) -> str:
    return f"db.getSiblingDB({to_json(db)}).runCommand(EJSON.deserialize({to_json(command)}))"


def say(text: str) -> None:
    """Print a line that may contain the names and values of users."""
    print_line("".join(char if char.isprintable() else ascii(char)[1:-1] for char in text))


class Tally:
    """Counts reversals by their collection and result.

    Args:
        names: The namespaces to show, by the UUIDs that the collections had.
    """

    def __init__(self, names: Mapping[bytes, str], progress: Progress) -> None:
        self.names, self._progress = names, progress
        self._counts: Counter[tuple[bytes, str]] = Counter()
        self._examples: dict[tuple[bytes, str], list[str]] = {}
        self.total = self.writes = self.obstacles = 0

    def add(self, reversal: Reversal) -> None:
        self._progress.add(1)
        self.total += 1
        self.writes += reversal.writes
        self.obstacles += bool(reversal.obstacle)
        row = reversal.change.collection, _result(reversal)
        self._counts[row] += 1
        if self._counts[row] <= _EXAMPLES and (reversal.writes or reversal.obstacle):
            self._examples.setdefault(row, []).append(_example(reversal))

    def print(self, *, with_examples: bool) -> None:
        for uuid, result in sorted(self._counts, key=lambda row: (self.names[row[0]], row[1])):
            say(f"{self.names[uuid]}: {counted(self._counts[uuid, result])} {result}")
            for text in self._examples.get((uuid, result), ()) if with_examples else ():
                is_long = len(text) > _EXAMPLE_CHARACTERS
                say(f"    {text[:_EXAMPLE_CHARACTERS]}{'…' * is_long}")


def _result(reversal: Reversal) -> str:
    if reversal.obstacle:
        extent = "reverted in part" if reversal.writes else "left alone"
        return f"{extent} ({reversal.obstacle})"
    if not reversal.writes:
        return "already as before"
    if reversal.present is None:
        return "put back"
    return "removed" if reversal.target is None else "reverted"


def _example(reversal: Reversal) -> str:
    change, present, target, _ = reversal
    if reversal.writes and present and target:
        now, earlier = changed_fields(reversal)
        return f"{to_json({'_id': change.id})}: {to_json(now)} -> {to_json(earlier)}"
    return to_json(decode(change.before or change.after or b""))


class Report(Tally):
    """The results of an undo. Each earlier version that has not returned goes to a file.

    Args:
        prefix: The path of the files, up to the namespace.
    """

    def __init__(self, names: Mapping[bytes, str], progress: Progress, prefix: Path) -> None:
        super().__init__(names, progress)
        self._prefix = prefix
        self._stack = ExitStack()
        self._files: dict[str, BinaryIO] = {}
        self._notes: list[str] = []
        self.has_failures = False

    def add(self, reversal: Reversal) -> None:
        super().add(reversal)
        if reversal.obstacle and (raw := reversal.change.before):
            write_json([raw], self._file(self.names[reversal.change.collection]), _CANONICAL)

    def note(self, text: str) -> None:
        self._notes.append(text)

    def fail(self, text: str) -> None:
        self.note(text)
        self.has_failures = True

    def _path(self, ns: str) -> Path:
        return Path(f"{self._prefix}-{directory_name(ns)}.json")

    def _file(self, ns: str) -> BinaryIO:
        if ns not in self._files:
            path = self._path(ns)
            path.parent.mkdir(parents=True, exist_ok=True)
            path.unlink(missing_ok=True)  # that of an earlier run, or a link
            descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
            self._files[ns] = self._stack.enter_context(os.fdopen(descriptor, "wb"))
        return self._files[ns]

    def close(self) -> None:
        self._stack.close()

    def print_results(self, connection: list[str]) -> None:
        """`connection` has the flags with which `psdb import` reaches the server."""
        say("Result:")
        self.print(with_examples=False)
        for text in self._notes:
            say(text)
        for ns in self._files:
            db, _, name = ns.partition(".")
            words = [f"--db={db}", f"--collection={name}_earlier", f"--file={self._path(ns)}"]
            say(f"The earlier versions are in {self._path(ns)}. To load them beside {ns}:")
            say(f"    {shlex.join(['psdb', 'import', *connection, *words])}")
