"""The read-eval-print loop of `psdb shell`, with history and completion on a terminal."""

from __future__ import annotations

import argparse
import contextlib
import importlib.util
import io
import re
import select
import sys
from collections.abc import Iterator
from itertools import takewhile
from pathlib import Path
from typing import Final, cast

from bson.errors import BSONError
from pymongo.errors import PyMongoError

from psdb.cli.failures import describe
from psdb.shell import calls, statements
from psdb.shell.commands import COMMANDS, Session, format_value
from psdb.shell.connection import connect
from psdb.shell.continuation import PendingInput
from psdb.shell.methods import CURSOR_METHODS, DATABASE_METHODS, METHOD_NAMES
from psdb.tools.addresses import Addresses
from psdb.tools.connecting import arguments
from psdb.tools.transfer.text_encoding import detect_encoding
from psdb_base import libraries

HISTORY: Final = ".psdb_history"
_HISTORY_LINES: Final = 1000
_EXIT_COMMANDS: Final = ("exit", "quit")
_MONGOSH_COMMAND: Final = re.compile(r"(help|it|(?:show|use)\s+[^\s;]+)(?:\s*;|\s+(?=/[/*]))")
"""A command that mongosh also has, up to a semicolon or a comment."""


def run(options: argparse.Namespace) -> int:
    """Execute commands from stdin. Return 1 if stdin is a script and a command failed, else 0."""
    interactive = sys.stdin.isatty()
    seeds = options.addresses
    with connect(
        seeds if isinstance(seeds, Addresses) else Addresses(seeds, {}), arguments()
    ) as client:
        session = Session(client, list(options.addresses))
        session.db = getattr(options.addresses, "database", "") or session.db
        if interactive:
            session.confirm = _confirm
            sys.stdout.write("PSDB shell. Type `help` for a list of commands, or Ctrl-D to exit.\n")
        with _history(session) if interactive else contextlib.nullcontext():
            texts = _typed(session) if interactive else _piped()
            failed = [not _execute(session, text) for text in takewhile(_continues, texts)]
    return 0 if interactive or not any(failed) else 1


def _continues(text: str) -> bool:
    return re.split(r"[\s(;]", calls.without_comments(text))[0] not in _EXIT_COMMANDS


def _output(session: Session, text: str) -> Iterator[str]:
    text = calls.without_comments(text)
    name, rest, *_ = *text.split(maxsplit=1), "", ""
    if first := calls.SWITCH.match(text):
        yield from COMMANDS["use"](session, f"{first['db']}.")
        yield from _output(session, text[first.end() :])
    elif first := _MONGOSH_COMMAND.match(text):
        yield from _output(session, first[1])
        yield from _output(session, text[first.end() :])
    elif name in COMMANDS:
        yield from COMMANDS[name](session, rest.strip())
    elif calls.STATEMENT.match(text):
        for chain in calls.parse_statements(text):
            yield from statements.execute(session, chain)
    elif text.startswith("."):
        raise ValueError("to continue a statement on the next line, end the first with the dot")
    elif calls.JAVASCRIPT.match(text):
        raise ValueError(calls.NO_JAVASCRIPT)
    elif text:
        raise ValueError(f"unknown command {name}; type `help` for a list")


def _execute(session: Session, text: str) -> bool:
    """Execute one statement and return whether it succeeded."""
    try:
        for line in _output(session, text.strip()):
            sys.stdout.write(f"{line}\n")
    except (BSONError, OverflowError, PyMongoError, ValueError) as error:
        sys.stdout.flush()
        sys.stderr.write(f"{describe(error)}\n")
        return False
    except KeyboardInterrupt:
        sys.stdout.write("\n")
    return True


def _piped() -> Iterator[str]:
    stdin = cast("io.TextIOWrapper[io.BufferedReader]", sys.stdin)
    if (encoding := detect_encoding(stdin.buffer.peek())) != "utf-8":
        stdin.reconfigure(encoding=encoding)
    stdin.reconfigure(newline=None)
    pending = PendingInput()
    for line in stdin:
        yield from pending.feed(line)
    yield pending.take()


def _typed(session: Session) -> Iterator[str]:
    pending = PendingInput()
    while True:
        namespace = f"{session.db}.{session.collection}" if session.collection else session.db
        try:
            text = input("... " if pending.lines else f"{namespace}> ")
        except KeyboardInterrupt:
            pending.clear()
            sys.stdout.write("\n")
            continue
        except EOFError:
            sys.stdout.write("\n")
            yield pending.take()
            return
        for line in text.split("\n"):
            yield from pending.feed(line)
        if not (pending.is_open or _is_pasting()):
            yield pending.take()


def _is_pasting() -> bool:
    """Return whether more input has already arrived, which may continue the statement."""
    return sys.platform != "win32" and bool(select.select([sys.stdin], [], [], 0)[0])


def _confirm(question: str) -> bool:
    return input(f"{question} [y/N] ").strip().lower() in ("y", "yes")


@contextlib.contextmanager
def _history(session: Session) -> Iterator[None]:
    """Load and save the history, and enable completion of commands, collections and methods."""
    if importlib.util.find_spec("readline") is None:  # as on Windows
        yield
        return
    file = Path.home() / HISTORY
    with contextlib.suppress(OSError):
        libraries.readline.read_history_file(file)
    matches: list[str] = []

    def complete(word: str, state: int) -> str | None:
        if not state:
            before = libraries.readline.get_line_buffer()[: libraries.readline.get_begidx()]
            is_indentation = not (before + word).strip() and _is_pasting()
            matches[:] = ["  "] if is_indentation else completions(session, before, word)
        return matches[state] if state < len(matches) else None

    libraries.readline.set_history_length(_HISTORY_LINES)
    libraries.readline.set_completer_delims(" ")
    libraries.readline.set_completer(complete)
    libraries.readline.parse_and_bind("tab: complete")
    try:
        yield
    finally:
        with contextlib.suppress(OSError):
            libraries.readline.write_history_file(file)


def completions(session: Session, before: str, word: str) -> list[str]:
    """Return the completions of the last word of a line."""
    collections: list[str] = []
    with contextlib.suppress(PyMongoError):
        collections = session.collection_names()
    receiver = word.rpartition(".")[0]
    if receiver == "db":
        names = [f"db.{name}(" for name in (*DATABASE_METHODS, *statements.NAMING_METHODS)]
        names += [f"db.{name}." for name in collections]
        match [name[3:-1] for name in names if name.startswith(word)]:
            case [only] if not all(part.isidentifier() for part in only.split(".")):
                return [f"db[{format_value(only)}]."]
    elif calls.STATEMENT.match(before + word) and receiver:
        is_cursor = any(f".{name}(" in before + receiver for name in ("aggregate", "find"))
        names = [f"{receiver}.{name}(" for name in (CURSOR_METHODS if is_cursor else METHOD_NAMES)]
    elif before.strip() == "show":
        names = ["collections", "dbs", "roles", "users"]
    elif before.strip() == "use":
        names = [f"{name} " for name in collections]
    else:
        names = [] if before else [f"{name} " for name in (*COMMANDS, *_EXIT_COMMANDS)]
    return sorted(name for name in names if name.startswith(word))
