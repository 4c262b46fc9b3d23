"""The launchers of `psdb link`, which are shell scripts."""

from __future__ import annotations

import shlex
import sys
from pathlib import Path
from typing import Final

from psdb.terminal.errors import CommandError

PROGRAMS: Final = ("mongod", "mongos")
_HEADER: Final = "#!/bin/sh\n# Written by `psdb link`.\n"


def write_launchers(directory: Path) -> list[Path]:
    """Write or update the launchers. Raises CommandError instead of replacing another program."""
    if sys.platform == "win32":
        raise CommandError("the launchers are shell scripts, which Windows cannot run; use WSL")
    paths = [directory.absolute() / program for program in PROGRAMS]
    for path in paths:
        if path.is_symlink() or (path.exists() and not _is_launcher(path)):
            raise CommandError(f"{path} already exists; remove it, or choose another directory")
    directory.mkdir(parents=True, exist_ok=True)
    for path in paths:
        # `exec` keeps the process id, to which the calling tool sends its signals.
        # The server shows `launcher` as its first argument in the process list.
        command = f'{shlex.quote(sys.executable)} -P -X "launcher=$0" -m psdb.mongod {path.name}'
        path.write_text(f'{_HEADER}exec {command} "$@"\n', encoding="utf-8")
        path.chmod(0o755)
    return paths


def _is_launcher(path: Path) -> bool:
    with path.open("rb") as file:
        return file.read(len(_HEADER)) == _HEADER.encode()
