"""The program behind the launchers and the image's `mongod` and `mongos`."""

from __future__ import annotations

import json
import sys
from collections.abc import Callable
from pathlib import Path

from psdb import recovery
from psdb.launch.build_info import build_info
from psdb.launch.environment import version_flags
from psdb.launch.options.config_file import flag_value
from psdb.launch.options.parsing import parse
from psdb.launch.program import run
from psdb.mongod.command_line import CommandLine, as_psdb
from psdb.mongod.process_title import appear_as
from psdb.terminal.arguments import refuse
from psdb.terminal.exit_codes import EXIT_BAD_OPTIONS, EXIT_CANNOT_OPEN
from psdb.terminal.messages import print_error, print_line
from psdb.terminal.passwords import without_passwords
from psdb_base import mongodb_versions, optional


def main(
    program: str, arguments: list[str], translate: Callable[[CommandLine], list[str]] = as_psdb
) -> int:
    """Run as `mongod` or `mongos`, and return the exit code."""
    if sys.flags.optimize:
        print_error("PSDB relies on its assertions; unset PYTHONOPTIMIZE", program)
        return EXIT_BAD_OPTIONS
    try:
        line = CommandLine(program, arguments)
        _appear_as(program, arguments, line.flags)
        if line.has("--version"):
            chosen = flag_value([*version_flags(), *line.flags], mongodb_versions.FLAG)
            info = build_info(mongodb_versions.parse(chosen or mongodb_versions.LATEST))
            print_line(f"{'db' if program == 'mongod' else program} version v{info['version']}")
            print_line(f"Build Info: {json.dumps(info, indent=4)}")
            return 0
        options = parse(translate(line))
    except ValueError as error:
        refuse(str(error))
    if options.command != "router" and not Path(options.dbpath).is_dir():
        problem = f"Data directory {options.dbpath} not found; create it, or change --dbpath"
        print_error(f"NonExistentPath: {problem}", program)
        return EXIT_CANNOT_OPEN
    if options.repair and not options.shutdown:
        return recovery.repair.instead_of_start(options)
    return run(options, [program, *line.flags], ["psdb.mongod", program, *arguments])


def _appear_as(program: str, arguments: list[str], flags: list[str]) -> None:
    """Look like MongoDB's program to the tools that find their servers in the process list."""
    spellings = zip(arguments, flags, without_passwords(flags), strict=True)
    shown = [given if flag == redacted else redacted for given, flag, redacted in spellings]
    path = sys._xoptions.get("launcher", program)  # noqa: SLF001 -- documented
    if not appear_as(program, [path, *shown]) and shown != arguments:
        optional.warn_if_absent("setproctitle")
