"""Error reporting for the tool subcommands: one line with the cause and the remedy.

A tool handles the errors that are specific to it, and lets the others propagate to `run_tool`.
"""

from __future__ import annotations

import argparse
import errno
import sys
import traceback
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from bson.errors import BSONError

from psdb import OpenError
from psdb.terminal.exit_codes import EXIT_FAILED, EXIT_INTERRUPTED
from psdb.terminal.messages import error_summary, print_error
from psdb_base import libraries
from psdb_base.errors import Code, MongoError

if TYPE_CHECKING:
    from pymongo.errors import PyMongoError

_FLAG_REMEDIES: Final[dict[int | None, str]] = {
    Code.AUTHENTICATION_FAILED: "check --username, --password and --authenticationDatabase",
    Code.UNAUTHORIZED: "log in with --username as a user who has this privilege",
}
_URI_REMEDIES: Final[dict[int | None, str]] = {
    Code.AUTHENTICATION_FAILED: "check the user name and password in --from and --to",
    Code.UNAUTHORIZED: "name a user who has this privilege, as in mongodb://USER:PASSWORD@HOST/",
}
"""`psdb sync` has two deployments, so it takes credentials only in connection strings."""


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
        print_error(describe(error, options.command), f"psdb {options.command}")
        return EXIT_INTERRUPTED if isinstance(error, KeyboardInterrupt) else EXIT_FAILED


def describe(error: BaseException, command: str = "") -> str:
    """Return one line with the cause of an error and, if one is known, the remedy."""
    from psdb.directory.data_directory import DirectoryError

    if isinstance(error, libraries.pymongo.errors.PyMongoError):
        text = _describe_driver_error(error, command)
    elif isinstance(error, MongoError):
        text = _with_remedy(error.message, error.code, command)
    elif isinstance(error, OSError):
        text = _describe_system_error(error)
    elif isinstance(error, KeyboardInterrupt):
        text = "interrupted"
    elif isinstance(error, BSONError | DirectoryError | OpenError | OverflowError | ValueError):
        text = str(error)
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


def _describe_driver_error(error: PyMongoError, command: str) -> str:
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
    return _with_remedy(summary, getattr(error, "code", None), command)


def _with_remedy(summary: str, code: int | None, command: str) -> str:
    remedy = (_URI_REMEDIES if command == "sync" else _FLAG_REMEDIES).get(code)
    return f"{summary.rstrip('.')}; {remedy}" if remedy else summary


def _describe_system_error(error: OSError) -> str:
    cause = error.strerror or str(error)
    if error.filename:
        cause = f"{error.filename}: {cause}"
    if error.errno in (errno.ENOSPC, errno.EDQUOT):
        return f"{cause}; free some disk space, including that in TMPDIR"
    return f"{cause}; check the path and its permissions" if error.filename else cause
