"""The services that scripts call: output, files, the shell's commands and, by `Driver`, servers."""

from __future__ import annotations

import getpass
import math
import os
import sys
import time
from collections.abc import Callable, Mapping
from typing import Any, Final

from bson.decimal128 import Decimal128
from bson.errors import BSONError
from pymongo.errors import ConnectionFailure, PyMongoError

from psdb.notation import dates
from psdb.notation.date_text import InvalidDateError
from psdb.shell import files, pipe, script
from psdb.shell.commands import COMMANDS, Exit, Notice, Session, format_json
from psdb.shell.driver import Driver
from psdb.shell.errors import NamedError, UnsupportedError
from psdb.shell.instrumentation import instrument
from psdb.terminal.errors import UsageError
from psdb.terminal.failures import describe
from psdb.terminal.messages import error_summary
from psdb_base import optional
from psdb_base.documents.values import Document
from psdb_base.errors import Code

_COMMAND_ERRORS: Final = (BSONError, OverflowError, PyMongoError, ValueError)
_CALL_ERRORS: Final = (
    *_COMMAND_ERRORS,
    EOFError,
    LookupError,
    NamedError,
    OSError,
    TypeError,
    script.ScriptError,
)
_LABELS: Final = ("TransientTransactionError", "UnknownTransactionCommitResult")


def _parse_decimal(text: str) -> Decimal128:
    try:
        return Decimal128(text)
    except ArithmeticError:
        raise NamedError(
            "BSONError", f"{text} is not a number that Decimal128 holds exactly"
        ) from None


def _time(convert: Callable[[Any], int], value: object) -> float:
    try:
        return float(convert(value))
    except InvalidDateError:
        return math.nan
    except ValueError as error:
        raise UnsupportedError(str(error)) from None


def _compare_text(first: str, second: str) -> int:
    from psdb_query.collation.spec import Collation  # noqa: PLC0415 -- few scripts need it

    if not (first + second).isascii():
        optional.warn_if_absent("icu")
    collation = Collation.parse({"locale": "en_US"})
    assert collation is not None
    left, right = collation.sort_key(first), collation.sort_key(second)
    return (left > right) - (left < right)


def _write(text: str) -> None:
    sys.stdout.write(text)
    sys.stdout.flush()


def _write_json(values: list[Any], is_indented: bool) -> None:
    indent = 2 if is_indented else None
    _write("".join(f"{format_json(value, indent)}\n" for value in values))


def _legible(text: str) -> str:
    return os.fsencode(text).decode(errors="replace")


def _environment() -> dict[str, str]:
    return {_legible(name): _legible(value) for name, value in os.environ.items()}


def _command_line() -> list[str]:
    """Return `process.argv`, in which the arguments of the shell begin at index 2."""
    arguments = sys.argv[2:] if sys.argv[1:2] == ["shell"] else sys.argv[1:]
    return list(map(_legible, [sys.executable, sys.argv[0], *arguments]))


def _quit(code: int | None) -> None:
    raise Exit(code)


_FUNCTIONS: Final[dict[str, Callable[..., Any]]] = {
    **files.CALLS,
    "ask_password": lambda: getpass.getpass("Enter password: "),
    "command_line": _command_line,
    "compare_text": _compare_text,
    "environment": _environment,
    "format_decimal": lambda value: f"{value}",
    "from_local_time": lambda time: _time(dates.from_local, int(time)),
    "has_input": pipe.has_input,
    "instrument": instrument,
    "notify": lambda text: sys.stderr.write(f"{text}\n"),
    "parse_date": lambda text: _time(dates.parse_any, text),
    "parse_decimal": _parse_decimal,
    "parse_iso_date": lambda text: float(dates.parse_iso(text)),
    "quit": _quit,
    "random_hex": lambda size: os.urandom(size).hex(),
    "read_script": lambda path: script.read_file(path)._asdict(),
    "sleep": lambda milliseconds: time.sleep(max(0, milliseconds) / 1000),
    "write": _write,
    "write_json": _write_json,
}
"""The calls that need no state. Times are doubles, because a 64-bit integer would be a `Long`."""


class Host:
    """Answers the calls of the JavaScript engine."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._has_database = True
        self._functions: dict[str, Callable[..., Any]] = _FUNCTIONS | {
            **Driver(session.connections).calls(),
            "current_database": self._current_database,
            "is_interactive": lambda: session.is_interactive,
            "run_shell_command": self._run_command,
            "select_database": self._select_database,
        }

    def answer(self, name: str, parameters: Mapping[str, Any]) -> Document:
        function = self._functions[name]
        try:
            return {"value": function(**parameters)}
        except BrokenPipeError:
            raise
        except _CALL_ERRORS as error:
            return {"error": _script_error(error)}

    def _current_database(self) -> Document:
        if not self._has_database:  # the statement was not meant for the previous database
            raise UsageError("`use` has failed, so there is no db; type use NAME")
        return {"connection": self._session.current, "name": self._session.script_db}

    def _select_database(self, connection: int, name: str) -> None:
        self._session.current, self._has_database = connection, True
        self._session.select(f"{name}.")

    def _run_command(self, name: str, text: str, is_in_file: bool) -> bool:
        """Run one of the shell's own commands, and return whether `db` must be read again.

        A failure ends the script, unless the command was typed at a terminal.
        """
        session, before = self._session, self._session.script_db
        try:
            for line in COMMANDS[name](session, text):
                is_aside = isinstance(line, Notice) and not session.is_interactive
                (sys.stderr.write if is_aside else _write)(f"{line}\n")
        except _COMMAND_ERRORS as error:
            if name == "use":
                self._has_database, session.collection = False, ""
            message = describe(error) if isinstance(error, PyMongoError) else str(error)
            if is_in_file or not session.is_interactive:
                raise NamedError("CommandError", message) from None
            sys.stderr.write(f"{message}\n")
        else:
            self._has_database |= name == "use"
        return name == "use" or session.script_db != before


def _script_error(error: Exception) -> Document:
    """Return the name, the message and the fields that an error has in mongosh."""
    if isinstance(error, NamedError):
        return {"name": error.name, "message": str(error), "fields": error.fields}
    if not isinstance(error, PyMongoError):
        return {
            "name": "Error",
            "message": describe(error) if isinstance(error, OSError) else str(error),
        }
    fields: Document = {"errorLabels": list(filter(error.has_error_label, _LABELS))}
    name = "MongoNetworkError" if isinstance(error, ConnectionFailure) else "MongoError"
    if isinstance(reply := getattr(error, "details", None), Mapping) and "errmsg" in reply:
        name, fields = "MongoServerError", {**fields, **reply, "errorResponse": reply}
    message = fields.get("errmsg", error_summary(error))
    if fields.get("code") == Code.NOT_WRITABLE_PRIMARY:
        message = describe(error)
    return {"name": name, "message": message, "fields": fields}
