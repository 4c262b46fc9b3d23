"""The output of an undo: the counts, some examples, and the documents that cannot return."""

from __future__ import annotations

import os
import shlex
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryFile
from typing import BinaryIO, Final

from psdb.recovery.undo import paths
from psdb.recovery.undo.reversal import Reversal
from psdb.terminal.errors import CommandError
from psdb.terminal.messages import print_line
from psdb.terminal.progress import Progress
from psdb.transfer.extended_json.writer import to_json, write_json
from psdb.transfer.options import ExportOptions
from psdb_base.documents.values import Document
from psdb_base.encoding.bson_codec import decode
from psdb_store.files.directory_names import directory_name

TITLE: Final = "psdb undo"
_FIELDS_SHOWN: Final = 20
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
    """Counts reversals by their collection and result, and conflicts by their field.

    Args:
        names: The namespaces to show, by the present names of the collections.
    """

    def __init__(self, names: Mapping[str, str], progress: Progress) -> None:
        self.names, self._progress = names, progress
        self._counts: Counter[tuple[str, str]] = Counter()
        self._examples: dict[tuple[str, str], list[str]] = {}
        self._conflicts: defaultdict[str, Counter[str]] = defaultdict(Counter)
        self._ignorable: defaultdict[str, Counter[str]] = defaultdict(Counter)
        self.total = self.writes = self.obstacles = 0

    def add(self, reversals: Sequence[Reversal]) -> None:
        for reversal in reversals:
            self._add(reversal)
        # At once, or the first document of a batch would seem to have taken the time of all.
        if reversals:
            self._progress.add(len(reversals))

    def _add(self, reversal: Reversal) -> None:
        self.total += 1
        self.writes += reversal.writes
        self.obstacles += bool(reversal.obstacle)
        row = self.names[reversal.change.collection], _result(reversal)
        self._counts[row] += 1
        if reversal.conflicts:
            self._conflicts[row[0]].update(map(".".join, reversal.conflicts))
        if reversal.has_other_fields:
            self._ignorable[row[0]].update(map(".".join, reversal.conflicts))
        if self._counts[row] <= _EXAMPLES and (reversal.writes or reversal.obstacle):
            self._examples.setdefault(row, []).append(_example(reversal))

    def print(self, *, with_examples: bool) -> None:
        for (ns, result), number in sorted(self._counts.items()):
            say(f"{ns}: {counted(number)} {result}")
            for text in self._examples.get((ns, result), ()) if with_examples else ():
                is_long = len(text) > _EXAMPLE_CHARACTERS
                say(f"    {text[:_EXAMPLE_CHARACTERS]}{'…' * is_long}")
        for ns, fields in sorted(self._conflicts.items()):
            for field, number in fields.most_common(_FIELDS_SHOWN):
                say(f"{ns}: {field} has changed since in {counted(number)}")
            if len(fields) > _FIELDS_SHOWN:
                say(f"{ns}: so have {counted(len(fields) - _FIELDS_SHOWN, 'other field')}")
            for field, _ in self._ignorable[ns].most_common(1):
                flag = shlex.quote(f"--ignoreField={field}")
                say(f"If the other fields do not depend on it, {flag} reverts them and keeps it.")


def _result(reversal: Reversal) -> str:
    if reversal.obstacle:
        return f"left alone ({reversal.obstacle})"
    if not reversal.writes:
        return "already as before"
    if reversal.present is None:
        return "put back"
    return "removed" if reversal.target is None else "reverted"


def _example(reversal: Reversal) -> str:
    change, present, target = reversal[:3]
    if not (reversal.writes and present and target):
        return to_json(decode(change.before or change.steps[0].after or b""))
    found = paths.differences(present, target)
    now, earlier = (
        paths.with_values(
            None, _with_parents({path: ends[side] for path, ends in found.items()}), None
        )
        for side in (0, 1)
    )
    return f"{to_json({'_id': change.id})}: {to_json(decode(now))} -> {to_json(decode(earlier))}"


def _with_parents(values: dict[paths.Path, bytes]) -> dict[paths.Path, bytes]:
    return {parent: paths.OBJECT for path in values for parent in paths.prefixes(path)} | values


def check_writable(directory: Path) -> None:
    """Raise CommandError unless the files of a report can be created there."""
    try:
        directory.mkdir(parents=True, exist_ok=True)
        TemporaryFile(dir=directory).close()
    except OSError as error:
        raise CommandError(
            f"nothing was changed, because the earlier versions that cannot return could not be "
            f"saved in {directory.absolute()} ({error.strerror}); give a writable --out"
        ) from error


class Report(Tally):
    """The results of an undo. Each earlier version that has not returned goes to a file.

    Args:
        prefix: The path of the files, up to the namespace.
    """

    def __init__(self, names: Mapping[str, str], progress: Progress, prefix: Path) -> None:
        super().__init__(names, progress)
        self._prefix = prefix
        self._stack = ExitStack()
        self._files: dict[str, BinaryIO] = {}
        self._notes: list[str] = []
        self.has_failures = False

    def _add(self, reversal: Reversal) -> None:
        super()._add(reversal)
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
