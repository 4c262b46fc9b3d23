"""Child processes that may outlive their parent."""

from __future__ import annotations

import subprocess
from collections.abc import Mapping, Sequence

from psdb_world.platforms import system


def start_detached(
    arguments: Sequence[str], environment: Mapping[str, str]
) -> subprocess.Popen[bytes]:
    """Start a process that neither Ctrl-C nor the closing of the terminal reaches.

    Its stdin is a pipe, and its stdout and stderr share another pipe.
    """
    return subprocess.Popen(  # noqa: S603 -- the caller builds the command line
        arguments,
        bufsize=0,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        env=environment,
        **system.DETACHED,
    )
