"""The loop of `psdb shell`: reads lines, with history and completion where a person types."""

from __future__ import annotations

import argparse
import contextlib
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from pymongo import MongoClient
from pymongo.errors import PyMongoError

from psdb.shell.verbs import WORDS, Session
from psdb.tools.connecting import arguments

HISTORY: Final = ".psdb_history"
_HISTORY_LINES: Final = 1000
_ASK_MS: Final = 10_000
_ENDS: Final = ("exit", "quit")


def run(options: argparse.Namespace) -> int:
    """Do what is typed until the end; return the exit code."""
    typed = sys.stdin.isatty()
    with MongoClient(
        list(options.addresses),
        serverSelectionTimeoutMS=_ASK_MS,
        appname="psdb shell",
        **arguments(),
    ) as client:
        session = Session(client, list(options.addresses))
        if typed:
            session.sure = _sure
            sys.stdout.write("PSDB. `help` lists the words, Ctrl-D ends.\n")
        with _history(session) if typed else contextlib.nullcontext():
            failed = [not _does(session, line) for line in _lines(session, typed=typed)]
    return 0 if typed or not any(failed) else 1


def _does(session: Session, line: str) -> bool:
    """Do one line; tell whether that went well."""
    name, _, rest = line.strip().partition(" ")
    if not name:
        return True
    word = WORDS.get(name)
    try:
        if word is None:
            raise ValueError(f"{name} is no word of this shell; `help` lists them")
        for text in word(session, rest.strip()):
            sys.stdout.write(f"{text}\n")
    except (PyMongoError, ValueError) as error:
        sys.stdout.flush()
        sys.stderr.write(f"{str(error).split(', full error:', 1)[0]}\n")
        return False
    except KeyboardInterrupt:
        sys.stdout.write("\n")
    return True


def _lines(session: Session, *, typed: bool) -> Iterator[str]:
    if not typed:
        yield from sys.stdin
        return
    while True:
        place = f"{session.db}.{session.collection}" if session.collection else session.db
        try:
            line = input(f"{place}> ")
        except KeyboardInterrupt:
            sys.stdout.write("\n")
            continue
        except EOFError:
            sys.stdout.write("\n")
            return
        if line.strip() in _ENDS:
            return
        yield line


def _sure(question: str) -> bool:
    return input(f"{question} [y/N] ").strip().lower() in ("y", "yes")


@contextlib.contextmanager
def _history(session: Session) -> Iterator[None]:
    """Keep what was typed for the next time, and complete words and names of collections."""
    import readline

    file = Path.home() / HISTORY
    with contextlib.suppress(OSError):
        readline.read_history_file(file)
    readline.set_history_length(_HISTORY_LINES)
    readline.set_completer_delims(" ")
    readline.set_completer(lambda text, state: _completed(session, text, state))
    readline.parse_and_bind("tab: complete")
    try:
        yield
    finally:
        with contextlib.suppress(OSError):
            readline.write_history_file(file)


def _completed(session: Session, text: str, state: int) -> str | None:
    import readline

    names = [*WORDS, *_ENDS]
    if readline.get_begidx() > 0:
        with contextlib.suppress(PyMongoError):
            names = session.client[session.db].list_collection_names()
    found = sorted(name for name in names if name.startswith(text))
    return f"{found[state]} " if state < len(found) else None
