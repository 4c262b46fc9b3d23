"""Input from a terminal: prompts, pasted text, history and completion."""

from __future__ import annotations

import os
import re
import select
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

import pymongo
from prompt_toolkit import PromptSession
from prompt_toolkit.completion import CompleteEvent, Completer, Completion
from prompt_toolkit.document import Document
from prompt_toolkit.enums import DEFAULT_BUFFER
from prompt_toolkit.filters import has_focus, is_searching
from prompt_toolkit.history import FileHistory
from prompt_toolkit.key_binding import KeyBindings, KeyPressEvent
from prompt_toolkit.key_binding.bindings.completion import display_completions_like_readline
from prompt_toolkit.search import accept_search
from pymongo.errors import PyMongoError

from psdb.shell.commands import COMMANDS, Session, format_value
from psdb.shell.engine import Engine
from psdb.shell.script import Program, UnfinishedError, translate
from psdb_base import libraries

HISTORY: Final = ".psdb_history"
_SECRET: Final = re.compile(
    r"pwd|passw|\b(?:auth|connect|createUser|updateUser)\b|://[^/\s]*@", re.IGNORECASE
)
_PASTE_SECONDS: Final = 0.05
"""A line that follows this soon belongs to the same paste, on terminals that do not mark pastes."""
_COMPLETION_SECONDS: Final = 2.0


class _History(FileHistory):
    """The programs that have no password. Without a writable file, they are kept in memory."""

    def __init__(self) -> None:
        file = Path.home() / HISTORY
        try:
            file.touch(mode=0o600)
        except OSError:
            file = Path(os.devnull)
        super().__init__(file)

    def append_string(self, string: str) -> None:
        """Ignore a line that the editor adds: only the whole program shows what is a password."""

    def add_program(self, text: str) -> None:
        if text.strip() and not _SECRET.search(text):
            with suppress(OSError):
                super().append_string(text.rstrip())


class Terminal(Completer):
    """Reads programs with line editing. Several shells can share the history."""

    def __init__(self, session: Session, engine: Engine) -> None:
        self._session, self._engine = session, engine
        self._has_keys = False  # keys that have been read, and follow the current one
        self._history, keys = _History(), KeyBindings()
        is_editing = has_focus(DEFAULT_BUFFER) | is_searching
        for ending in (["enter"], ["escape", "enter"]):  # eager, to precede the editor's own
            keys.add(*ending, eager=True, filter=is_editing)(self._end_line)
        keys.add("tab")(self._complete)
        keys.add("c-@")(_end_input)  # a Ctrl-D that precedes the prompt arrives as a null byte
        # The terminal's report of its cursor position could be taken for the rest of a paste.
        os.environ["PROMPT_TOOLKIT_NO_CPR"] = "1"
        editor: PromptSession[str] = PromptSession(
            history=self._history,
            completer=self,
            complete_while_typing=False,
            reserve_space_for_menu=0,
            enable_suspend=True,
            key_bindings=keys,
        )
        # The editor would draw its screen into redirected output, as in `psdb shell | tee log`.
        self._read_line: Callable[[str], str] = editor.prompt if sys.stdout.isatty() else input

    def read_program(self) -> tuple[Program, bool]:
        """Read a complete statement or a whole paste, and return whether Ctrl-D has followed it.

        Raises EOFError if nothing complete precedes Ctrl-D, and ScriptError for invalid input.
        """
        text = self._read_line(_prompt(self._session))

        def program() -> Program:
            return translate("input" if "\n" in text else "", text, may_continue=True)

        try:
            while True:
                if not (self._has_keys or _has_input(_PASTE_SECONDS)):
                    with suppress(UnfinishedError):
                        return program(), False
                text += f"\n{self._read_line('... ')}"
        except EOFError:
            with suppress(UnfinishedError):
                return program(), True
            raise
        finally:
            self._history.add_program(text)

    def _end_line(self, event: KeyPressEvent) -> None:
        """Accept the line, or the one that a search of the history has found."""
        if is_searching():
            accept_search()
        self._has_keys = bool(event.key_processor.input_queue)
        event.app.exit(result=event.current_buffer.text)

    def _complete(self, event: KeyPressEvent) -> None:
        buffer = event.current_buffer
        self._has_keys = bool(event.key_processor.input_queue) or _has_input()
        if self._has_keys and not buffer.document.current_line_before_cursor.strip():
            buffer.insert_text("  ")  # the indentation of a paste
        else:
            display_completions_like_readline(event)

    def get_completions(
        self, document: Document, complete_event: CompleteEvent
    ) -> Iterator[Completion]:
        del complete_event
        line = document.current_line_before_cursor
        word = line.rpartition(" ")[2]
        if self._has_keys and "." not in word and not line.startswith(("show ", "use ")):
            return  # a tab in a paste must not change a name
        for name in completions(self._session, self._engine, line.removesuffix(word), word):
            yield Completion(name, -len(word))


def _end_input(event: KeyPressEvent) -> None:
    if not event.current_buffer.text:
        event.app.exit(exception=EOFError)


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
        names += engine.names("") if word else []
    return sorted({name for name in names if name.startswith(word)})


def _collections(session: Session, db: str) -> list[str]:
    with suppress(PyMongoError), pymongo.timeout(_COMPLETION_SECONDS):
        return session.collection_names(db)
    return []
