"""Parsing any command line of `psdb`, without running it."""

from __future__ import annotations

from psdb.cli import program
from psdb.launch.options import parsing


def parse(arguments):
    is_server = program.COMMANDS[arguments[0]].kind == "server"
    return (parsing if is_server else program).parse(arguments)
