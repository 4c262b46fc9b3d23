"""Runs `psdb export` and `psdb import`, and captures their output."""

from __future__ import annotations

import contextlib
import io
from dataclasses import dataclass

import pytest

from psdb.cli import main
from support.servers import Server


@dataclass
class Done:
    """A tool's exit code and output."""

    returncode: int
    stdout: str
    stderr: str


def psdb(server: Server, tool: str, *arguments: str, stdin: str = "") -> Done:
    return run(tool, "--uri", server.uri, "-d", "tools", *arguments, stdin=stdin)


def run(*arguments: str, stdin: str = "") -> Done:
    """Run a tool in process. Its text streams are ASCII, as in the C locale."""
    out, err = io.TextIOWrapper(io.BytesIO(), "ascii"), io.StringIO()
    with (
        contextlib.redirect_stdout(out),
        contextlib.redirect_stderr(err),
        pytest.MonkeyPatch.context() as patch,
    ):
        patch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(stdin.encode()), "ascii"))
        code = main(list(arguments))
    return Done(code, out.buffer.getvalue().decode(), err.getvalue())
