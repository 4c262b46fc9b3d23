"""The flags that manage a server's process: `--fork`, `--pidfilepath`, `--syslog`, `--shutdown`."""

from __future__ import annotations

import argparse
import os
import select
import signal
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final

from psdb.directory.data_directory import member_names
from psdb.launch import first_user
from psdb.launch.activity import INTERVAL_SECONDS, Patience
from psdb.terminal.exit_codes import EXIT_FAILED
from psdb.terminal.messages import print_error, print_line
from psdb_store.files.inventory import LOCK_NAME
from psdb_world.files import ownership
from psdb_world.files.file_lock import is_locked

START_SECONDS_MAX: Final = 120.0
"""How long `--fork` waits for a server whose log shows no progress."""
_POLL_SECONDS: Final = 0.01
_READY_DESCRIPTOR: Final = "PSDB_READY_DESCRIPTOR"
"""The variable that passes the pipe to the waiting parent across an exec."""


@contextmanager
def managed(
    options: argparse.Namespace, command: Sequence[str] = ()
) -> Iterator[Callable[[], None]]:
    """Prepare the process of a server, and yield the function to call once that is ready.

    `command` is the module, with its arguments, that runs the same server in a new interpreter.
    """
    report_ready = partial(_report_ready, _fork(options, command)) if options.fork else lambda: None
    if options.command != "router":
        ownership.preserve(options.dbpath)
    if options.pidfilepath:
        _write_process_id(Path(options.pidfilepath).absolute())
    options.rotates_log = options.rotates_log and Path(options.logpath or os.devnull).is_file()
    with ExitStack() as stack:
        if options.syslog:
            from psdb.launch.system_log import forwarding  # Windows has no syslog module

            program = "mongos" if options.command == "router" else "mongod"
            options.logpath = stack.enter_context(forwarding(program, options.syslogFacility))
        yield report_ready


def _write_process_id(path: Path) -> None:
    try:
        with path.open("w", encoding="ascii") as file:
            ownership.hand_over(str(path))
            file.write(f"{os.getpid()}\n")
    except OSError as error:
        print_error(f"cannot write --pidfilepath {path}: {error.strerror}")
        sys.exit(EXIT_FAILED)


def _fork(options: argparse.Namespace, command: Sequence[str]) -> int:
    """Continue in a child process, and return the pipe on which it reports that it is ready.

    The parent exits after that report, or with the child's exit code if the child fails. Until
    then, the child's error messages reach the parent's stderr. Where a fork must execute a new
    interpreter, that runs `command` and so arrives here a second time.
    """
    from psdb.launch import fork_server

    if inherited := os.environ.pop(_READY_DESCRIPTOR, None):
        os.set_inheritable(int(inherited), False)
        return int(inherited)
    log = Path(options.logpath or os.devnull)
    print_line("about to fork child process, waiting until server is ready for connections.")
    reader, writer = os.pipe()
    patience = Patience([log], START_SECONDS_MAX)
    if pid := os.fork():
        os.close(writer)
        print_line(f"forked process: {pid}")
        while not select.select([reader], [], [], INTERVAL_SECONDS)[0]:
            if patience.has_run_out() and log.is_file():  # syslog or a pipe cannot be read back
                print_error("the server makes no progress in its startup; killing it")
                os.kill(pid, signal.SIGKILL)
                break
        if os.read(reader, 1):
            print_line("child process started successfully, parent exiting")
            sys.exit(0)
        code = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
        print_line(f"ERROR: child process failed, exited with {code}")
        sys.exit(code if code > 0 else EXIT_FAILED)
    os.close(reader)
    os.setsid()
    if command and fork_server.EXECS:
        os.set_inheritable(writer, True)
        os.environ[_READY_DESCRIPTOR] = str(writer)
        user = getattr(options, "first_user", None)
        if user and not first_user.from_environment(os.environ):  # it was typed at the prompt
            os.environ.update(zip(first_user.VARIABLES, user, strict=True))
        fork_server.execute(command)
    return writer


def _report_ready(pipe: int) -> None:
    from psdb.launch import fork_server

    # A caller that captures the output waits until every process has closed its pipes.
    fork_server.release_streams(0, 1, 2)
    with suppress(OSError):  # the parent has been killed
        os.write(pipe, b"1")
    os.close(pipe)


def shut_down(dbpath: Path) -> int:
    """Stop the server of a data directory, wait until it has released the data, and return 0."""
    names = ("", *member_names(dbpath, "one process"))
    try:
        locks = [lock for name in names if is_locked(lock := str(dbpath / name / LOCK_NAME))]
        pid = Path(locks[0]).read_text(encoding="ascii").strip() if locks else ""
        if not pid.isdigit():
            print_error(f"no server is running with the dbpath {dbpath}")
            return EXIT_FAILED
        print_line(f"Killing process with pid: {pid}")
        os.kill(int(pid), signal.SIGTERM)
    except OSError as error:
        print_error(f"cannot stop the server of {dbpath}: {error}")
        return EXIT_FAILED
    while any(map(is_locked, locks)):
        time.sleep(_POLL_SECONDS)
    return 0
