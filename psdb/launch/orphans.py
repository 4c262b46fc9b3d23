"""Waiting for the servers of a supervisor that was killed, which stop by themselves."""

from __future__ import annotations

import socket
import time
from contextlib import suppress
from pathlib import Path
from typing import Final

from psdb.directory import cluster_file, data_directory
from psdb.launch.activity import Patience
from psdb_base.errors import MongoError

_POLL_SECONDS: Final = 0.05


def wait_until_stopped(dbpath: Path, seconds: float) -> None:
    """Wait while servers hold a cluster's directories although none of them listens.

    The time limit counts from their last progress. The caller then checks the locks as usual.
    """
    with suppress(MongoError, ValueError, OSError):  # the caller reports a faulty directory
        processes = cluster_file.read(dbpath)
        patience = Patience([dbpath / f"{name}.log" for name in processes], seconds, "stopping")
        while processes and _is_locked(dbpath) and not patience.has_run_out():
            if any(_listens(process.port) for process in processes.values()):
                return
            time.sleep(_POLL_SECONDS)


def _is_locked(dbpath: Path) -> bool:
    with suppress(MongoError), data_directory.stopped(dbpath, "processes"):
        return False
    return True


def _listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((cluster_file.HOST, port)) == 0
