"""`psdb shell`: runs `--eval` and script files, or else a pipe or the read-eval-print loop."""

from __future__ import annotations

import argparse
import io
import sys
from contextlib import closing, suppress

from pymongo.errors import OperationFailure

from psdb import shell
from psdb.client.target import Target
from psdb.shell import pipe, script
from psdb.shell.commands import Exit, Session
from psdb.shell.connection import Connection
from psdb.shell.engine import Display, Engine, EngineLostError
from psdb.shell.host import Host
from psdb.shell.script import ScriptError
from psdb.terminal.exit_codes import EXIT_FAILED, EXIT_INTERRUPTED
from psdb.terminal.messages import print_line
from psdb_base.errors import Code


def run(options: argparse.Namespace, target: Target) -> int:
    """Return the code that a script gave to `quit`, or else whether an error has ended it."""
    if isinstance(sys.stdout, io.TextIOWrapper):  # a message must not end a migration halfway
        encoding = "utf-8" if sys.stdout.encoding == "ascii" else None
        sys.stdout.reconfigure(encoding=encoding, errors="backslashreplace")
    with closing(Session([_connect(target)], target.database or "test")) as session:
        try:
            with closing(Engine(Host(session).answer)) as engine:
                _run_input(options, session, engine)
        except Exit as request:
            if request.code is not None:
                return request.code
        except (EngineLostError, KeyboardInterrupt, ScriptError) as error:
            return _report(session, error)
        return 0


def _connect(target: Target) -> Connection:
    try:  # PSDB's tools look for the user in `admin`, and mongosh in the database of the address
        return Connection(target)
    except OperationFailure as error:
        has_no_choice = "authSource" in target.login or not target.database
        if error.code != Code.AUTHENTICATION_FAILED or has_no_choice:
            raise
    return Connection(target._replace(login={**target.login, "authSource": target.database}))


def _run_input(options: argparse.Namespace, session: Session, engine: Engine) -> None:
    snippets = [script.translate("--eval", text) for text in options.eval]
    files = [script.read_file(name) for name in options.file]
    programs = [*snippets, *files]
    is_piped = (options.shell or not programs) and not sys.stdin.isatty()
    for number, program in enumerate(programs, 1):
        display: Display = (options.json or "mongosh") if number == len(snippets) else "none"
        is_part = is_piped or number < len(programs)
        engine.run(program._replace(is_part=is_part), display, shows_each=False)
    if programs and not options.shell:
        return
    if is_piped:
        for program in pipe.read_programs(engine.run_timers):
            engine.run(program, "lines", shows_each=True)
        return
    if not options.quiet:
        print_line("PSDB shell. Type `help` for a list of commands, or Ctrl-D to exit.")
    _interact(session, engine)


def _interact(session: Session, engine: Engine) -> None:
    session.is_interactive = True
    terminal = shell.terminal.Terminal(session, engine)
    with suppress(EOFError):
        is_last = False
        while not is_last:
            try:
                program, is_last = terminal.read_program()
                engine.run(program, "mongosh", shows_each=True)
            except (EngineLostError, KeyboardInterrupt, ScriptError) as error:
                shell.terminal.discard_input()
                _report(session, error)
    print_line("")


def _report(session: Session, error: BaseException) -> int:
    """Say why a script has ended, and return the exit code."""
    cause = error.__cause__ if isinstance(error, EngineLostError) else error
    if is_interrupt := isinstance(cause, KeyboardInterrupt):
        with suppress(KeyboardInterrupt):
            for connection in session.connections:
                connection.kill_interrupted()
        sys.stderr.write("\n" if session.is_interactive else "interrupted\n")
    else:
        sys.stderr.write(f"{cause or 'the JavaScript engine has ended unexpectedly'}\n")
    if cause is not error and session.is_interactive:
        sys.stderr.write("JavaScript was restarted, so its variables are lost\n")
    return EXIT_INTERRUPTED if is_interrupt else EXIT_FAILED
