"""Input from a terminal: prompts, pasted text, history and completion."""

from __future__ import annotations

import importlib.util
import os
import re
import select
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

import pymongo
from pymongo.errors import PyMongoError

from psdb.shell.commands import COMMANDS, Session, format_value
from psdb.shell.engine import Engine
from psdb.shell.script import Program, UnfinishedError, translate
from psdb_base import libraries

HISTORY: Final = ".psdb_history"
_HISTORY_LINES: Final = 1000
_HAS_READLINE: Final = importlib.util.find_spec("readline") is not None  # Windows has none
_SECRET: Final = re.compile(
    r"pwd|passw|\b(?:auth|connect|createUser|updateUser)\b|://[^/\s]*@", re.IGNORECASE
)
_PASTE_SECONDS: Final = 0.05
"""A line that follows this soon belongs to the same paste, on terminals that do not mark pastes."""
_COMPLETION_SECONDS: Final = 2.0


def read_program(session: Session) -> tuple[Program, bool]:
    """Read a complete statement or a whole paste, and return whether Ctrl-D has followed it.

    Raises EOFError if nothing complete precedes Ctrl-D, and ScriptError for invalid input.
    """
    text = _read_line(_prompt(session))

    def program() -> Program:
        return translate("input" if "\n" in text else "", text, may_continue=True)

    try:
        while True:
            if not _has_input(_PASTE_SECONDS):
                with suppress(UnfinishedError):
                    return program(), False
            text += f"\n{_read_line('... ')}"
    except EOFError:
        with suppress(UnfinishedError):
            return program(), True
        raise
    finally:
        if _HAS_READLINE and text.strip() and not _SECRET.search(text):
            libraries.readline.add_history(text.rstrip())


def _read_line(prompt: str) -> str:
    # A Ctrl-D that precedes the prompt is an empty read, which readline would get as a null byte.
    if sys.platform != "win32" and _has_input():
        if not any(libraries.fcntl.ioctl(sys.stdin, libraries.termios.FIONREAD, bytes(4))):
            os.read(sys.stdin.fileno(), 1)  # or it would also end the parent shell
            raise EOFError
    return input(prompt)


def discard_input() -> None:
    """Discard what has arrived since a failed program was read: it may be the rest of a paste."""
    if sys.platform != "win32":
        libraries.termios.tcflush(sys.stdin, libraries.termios.TCIFLUSH)


def _prompt(session: Session) -> str:
    namespace = f"{session.db}.{session.collection}" if session.collection else session.db
    return f"{session.bare_name} ({namespace})> " if session.bare_name else f"{namespace}> "


def _has_input(seconds: float = 0) -> bool:
    if sys.platform == "win32":
        return libraries.msvcrt.kbhit()
    return bool(select.select([sys.stdin], [], [], seconds)[0])


@contextmanager
def line_editing(session: Session, engine: Engine) -> Iterator[None]:
    """Load and save the history, and enable completion."""
    if not _HAS_READLINE:
        yield
        return
    readline, file = libraries.readline, Path.home() / HISTORY
    with suppress(OSError):
        readline.read_history_file(file)
    matches: list[str] = []

    def complete(word: str, state: int) -> str | None:
        if not state:
            before = readline.get_line_buffer()[: readline.get_begidx()]
            is_indentation = not (before + word).strip() and _has_input()
            matches[:] = ["  "] if is_indentation else completions(session, engine, before, word)
        return matches[state] if state < len(matches) else None

    readline.set_auto_history(False)
    readline.set_history_length(_HISTORY_LINES)
    readline.set_completer_delims(" ")
    readline.set_completer(complete)
    if "libedit" in (readline.__doc__ or ""):  # as on macOS; it has its own syntax
        readline.parse_and_bind("bind ^I rl_complete")
    else:
        readline.parse_and_bind("tab: complete")
        readline.parse_and_bind("set enable-bracketed-paste on")
    try:
        yield
    finally:
        with suppress(OSError):
            readline.write_history_file(file)


def completions(session: Session, engine: Engine, before: str, word: str) -> list[str]:
    """Return the completions of the last word of a line."""
    receiver = word.rpartition(".")[0]
    if receiver == "db":
        names = [f"db.{name}" for name in engine.names("db")]
        names += [f"db.{name}." for name in _collections(session, session.script_db)]
        match [name[3:-1] for name in names if name.startswith(word)]:
            case [only] if not all(part.isidentifier() for part in only.split(".")):
                return [f"db[{format_value(only)}]."]
    elif receiver:
        kind = receiver
        if re.search(r"\bdb[.\[]", before + receiver):
            is_cursor = re.search(r"\.(aggregate|find)\(", before + receiver)
            kind = "<cursor>" if is_cursor else "<collection>"
        names = [f"{receiver}.{name}" for name in engine.names(kind)]
    elif before.strip() == "show":
        names = ["collections", "dbs", "roles", "users"]
    elif before.strip() == "use":
        names = [f"{name} " for name in _collections(session, session.db)]
    else:
        names = [] if before else [f"{name} " for name in COMMANDS]
        names += engine.names("") if word and not _has_input() else []
    return sorted({name for name in names if name.startswith(word)})


def _collections(session: Session, db: str) -> list[str]:
    with suppress(PyMongoError), pymongo.timeout(_COMPLETION_SECONDS):
        return session.collection_names(db)
    return []
