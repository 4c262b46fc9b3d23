"""The lifetime of a client's lease: until the client is closed or collected, or the process ends.

`weakref.finalize` would release the lease from an exit handler, before the application's own exit
handlers have used the database. Python destroys modules after all exit handlers, so a destructor
releases the leases that remain. If it does not run, the lease ends with the process's sockets.
"""

from __future__ import annotations

import weakref
from collections.abc import Callable

from psdb.embedded.lease import Lease


class _Leases:
    def __init__(self) -> None:
        self._held: dict[Lease, weakref.ref[object]] = {}

    def hold(self, lease: Lease, client: object) -> Callable[[], None]:
        """Keep a lease for the lifetime of a client. Return a function that releases it earlier."""
        held = self._held  # a reference to `self` could delay its destructor

        def release(_collected: object = None) -> None:
            if held.pop(lease, None) is not None:
                lease.release()

        held[lease] = weakref.ref(client, release)
        return release

    def __del__(self) -> None:
        while self._held:
            self._held.popitem()[0].release()


LEASES = _Leases()
