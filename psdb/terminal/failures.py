"""Error reporting for the tool subcommands: one line with the cause and the remedy.

A tool raises CommandError, and lets the errors of the driver and the system propagate.
"""

from __future__ import annotations

import argparse
import errno
import sys
import traceback
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from bson.errors import BSONError

from psdb.terminal.errors import CommandError
from psdb.terminal.exit_codes import EXIT_FAILED, EXIT_INTERRUPTED
from psdb.terminal.messages import error_summary, print_error
from psdb_base import libraries
from psdb_base.errors import Code, MongoError

if TYPE_CHECKING:
    from pymongo.errors import PyMongoError

_LOGIN_REMEDIES: Final[dict[int | None, str]] = {
    Code.AUTHENTICATION_FAILED: "check --username, --password and --authenticationDatabase",
    Code.UNAUTHORIZED: "log in with --username as a user who has this privilege",
}


def run_tool(tool: Callable[[argparse.Namespace], int], options: argparse.Namespace) -> int:
    """Run a subcommand and return its exit code. A traceback is printed only with `--verbose`."""
    try:
        return tool(options)
    except BrokenPipeError:  # the reader, such as `head`, has exited
        sys.stdout = None  # otherwise Python reports the failed flush at exit
        return EXIT_FAILED
    except (Exception, KeyboardInterrupt) as error:  # noqa: BLE001 -- the last handler
        if options.verbose:
            traceback.print_exc()
        remedies = getattr(options, "login_remedies", _LOGIN_REMEDIES)
        print_error(describe(error, remedies), f"psdb {options.command}")
        if isinstance(error, CommandError):
            return error.exit_code
        return EXIT_INTERRUPTED if isinstance(error, KeyboardInterrupt) else EXIT_FAILED


def describe(error: BaseException, remedies: dict[int | None, str] = _LOGIN_REMEDIES) -> str:
    """Return one line with the cause of an error and, if one is known, the remedy."""
    if isinstance(error, CommandError | BSONError):
        text = str(error)
    elif isinstance(error, libraries.pymongo.errors.PyMongoError):
        text = _describe_driver_error(error, remedies.get(getattr(error, "code", None)))
    elif isinstance(error, MongoError):
        text = _with_remedy(error.message, remedies.get(error.code))
    elif isinstance(error, OSError):
        text = _describe_system_error(error)
    elif isinstance(error, KeyboardInterrupt):
        text = "interrupted"
    else:
        text = f"unexpected {type(error).__name__}: {error}; add --verbose for the traceback"
    return " ".join(text.splitlines())


def describe_listen_error(error: OSError, flag: str, port: int) -> str:
    """Describe the failure to listen on the port that `flag` sets."""
    if error.errno == errno.EADDRINUSE:
        cause = f"Address already in use; stop the other process, or change {flag}"
    else:
        cause = f"{error.strerror or error}; check --bind_ip and {flag}"
    return f"cannot listen on port {port}: {cause}"


def _describe_driver_error(error: PyMongoError, remedy: str | None) -> str:
    summary = error_summary(error).rstrip(".")
    if isinstance(error, libraries.pymongo.errors.NotPrimaryError):
        return f"{summary}; give the primary's address, or a URI with ?replicaSet=NAME"
    if isinstance(error, libraries.pymongo.errors.ConnectionFailure):
        return (
            f"cannot reach the server ({summary}); start it with 'psdb up', or check the address "
            "and the TLS options"
        )
    if isinstance(error, libraries.pymongo.errors.ConfigurationError):
        return f"invalid connection settings: {summary}"
    return _with_remedy(summary, remedy)


def _with_remedy(summary: str, remedy: str | None) -> str:
    return f"{summary.rstrip('.')}; {remedy}" if remedy else summary


def _describe_system_error(error: OSError) -> str:
    cause = error.strerror or str(error)
    if error.filename:
        cause = f"{error.filename}: {cause}"
    if error.errno in (errno.ENOSPC, errno.EDQUOT):
        return f"{cause}; free some disk space, including that in TMPDIR"
    return f"{cause}; check the path and its permissions" if error.filename else cause
