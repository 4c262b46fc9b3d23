"""The most recently used clients, which are the only ones that keep idle connections.

A suite can retain thousands of clients, and each connection costs a file descriptor and a running
member. PyMongo would close them on a thread for each client. This uses neither a thread nor a
clock, since tests replace both: the use of one client releases the connections of an earlier one.
"""

from __future__ import annotations

import weakref
from collections import OrderedDict
from contextlib import suppress
from typing import Any, Final

CLIENTS_MAX: Final = 32

_clients: OrderedDict[int, weakref.ref[Any]] = OrderedDict()


def note_use(client: Any) -> None:
    """Make a client the most recent. Each step is atomic, so threads and forks need no lock."""
    _clients.pop(id(client), None)
    _clients[id(client)] = weakref.ref(client)
    oldest = None
    with suppress(KeyError):
        if len(_clients) > CLIENTS_MAX:
            oldest = _clients.popitem(last=False)[1]()
    if oldest is not None:
        oldest._release_connections()  # noqa: SLF001
