"""The handle of a deployment, which exists for as long as a client or a patch refers to it."""

from __future__ import annotations

import os
import threading
import weakref
from contextlib import suppress
from functools import partial
from typing import Final

from psdb.mock import upkeep
from psdb.testing import control
from psdb_base import optional

_HOST: Final = "psdb.testserver.mock_host"


class ServerStore:
    """A deployment that starts with its first client. Clients with the same `_store` share it."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._port = 0

    @property
    def port(self) -> int:
        with self._lock:
            if not self._port:
                optional.warn_if_absent("icu")
                where = control.path(_HOST)
                self._port = control.order("start", where)
                upkeep.start()
                remove = partial(_remove, where, self._port, os.getpid())
                weakref.finalize(self, upkeep.submit, remove).atexit = False
            return self._port

    def __deepcopy__(self, _memo: object) -> ServerStore:
        return self


def _remove(where: str, port: int, owner: int) -> None:
    if owner == os.getpid():  # a forked process must leave its parent's data
        with suppress(control.DeploymentError):
            control.order("stop", where, port=port)
