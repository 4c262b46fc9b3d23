"""The read-eval-print loop of `psdb shell`, with history and completion on a terminal."""

from __future__ import annotations

import argparse
import contextlib
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from bson.errors import BSONError
from pymongo import MongoClient
from pymongo.errors import PyMongoError

from psdb.cli.failures import describe
from psdb.shell.commands import COMMANDS, Session
from psdb.tools.connecting import arguments
from psdb_base import libraries

HISTORY: Final = ".psdb_history"
_HISTORY_LINES: Final = 1000
_TIMEOUT_MS: Final = 10_000
_EXIT_COMMANDS: Final = ("exit", "quit")


def run(options: argparse.Namespace) -> int:
    """Execute commands from stdin. Return 1 if stdin is a script and a command failed, else 0."""
    interactive = sys.stdin.isatty()
    with MongoClient(
        list(options.addresses),
        serverSelectionTimeoutMS=_TIMEOUT_MS,
        appname="psdb shell",
        **arguments(),
    ) as client:
        client.admin.command("ping")  # fails at once, instead of at the first command
        session = Session(client, list(options.addresses))
        session.db = getattr(options.addresses, "database", "") or session.db
        if interactive:
            session.confirm = _confirm
            sys.stdout.write("PSDB shell. Type `help` for a list of commands, or Ctrl-D to exit.\n")
        with _history(session) if interactive else contextlib.nullcontext():
            failed = [
                not _execute(session, line) for line in _lines(session, interactive=interactive)
            ]
    return 0 if interactive or not any(failed) else 1


def _execute(session: Session, line: str) -> bool:
    """Execute one line and return whether it succeeded."""
    name, _, rest = line.strip().partition(" ")
    if not name:
        return True
    command = COMMANDS.get(name)
    try:
        if command is None:
            raise ValueError(f"unknown command {name}; type `help` for a list")
        for text in command(session, rest.strip()):
            sys.stdout.write(f"{text}\n")
    except (BSONError, OverflowError, PyMongoError, ValueError) as error:
        sys.stdout.flush()
        sys.stderr.write(f"{describe(error)}\n")
        return False
    except KeyboardInterrupt:
        sys.stdout.write("\n")
    return True


def _lines(session: Session, *, interactive: bool) -> Iterator[str]:
    if not interactive:
        yield from sys.stdin
        return
    while True:
        namespace = f"{session.db}.{session.collection}" if session.collection else session.db
        try:
            line = input(f"{namespace}> ")
        except KeyboardInterrupt:
            sys.stdout.write("\n")
            continue
        except EOFError:
            sys.stdout.write("\n")
            return
        if line.strip() in _EXIT_COMMANDS:
            return
        yield line


def _confirm(question: str) -> bool:
    return input(f"{question} [y/N] ").strip().lower() in ("y", "yes")


@contextlib.contextmanager
def _history(session: Session) -> Iterator[None]:
    """Load and save the history, and enable completion of commands and collection names."""
    file = Path.home() / HISTORY
    with contextlib.suppress(OSError):
        libraries.readline.read_history_file(file)
    libraries.readline.set_history_length(_HISTORY_LINES)
    libraries.readline.set_completer_delims(" ")
    libraries.readline.set_completer(lambda text, state: _complete(session, text, state))
    libraries.readline.parse_and_bind("tab: complete")
    try:
        yield
    finally:
        with contextlib.suppress(OSError):
            libraries.readline.write_history_file(file)


def _complete(session: Session, text: str, state: int) -> str | None:
    names = [*COMMANDS, *_EXIT_COMMANDS]
    if libraries.readline.get_begidx() > 0:
        with contextlib.suppress(PyMongoError):
            names = session.client[session.db].list_collection_names()
    matches = sorted(name for name in names if name.startswith(text))
    return f"{matches[state]} " if state < len(matches) else None
