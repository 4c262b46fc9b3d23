"""The start of a server. Its flags are in `psdb.launch`, as other features start servers too."""

from __future__ import annotations

from psdb import recovery
from psdb.launch import program


def main(arguments: list[str]) -> int:
    options, argv = program.parse(arguments), ["psdb", *arguments]
    if options.repair and not options.shutdown:
        return recovery.repair.instead_of_start(options)
    return program.run(options, argv, argv)
