"""The embedded mode: `psdb.open` and the server process behind it.

The server is a single-process cluster, as started by `psdb up`. It holds a lock on a file in the
data directory and publishes its ports and secrets next to it (`directory`). Each client holds a
lease, which is a loopback connection (`lease`), and the server stops when none is left (`leases`).
"""

from typing import TYPE_CHECKING

from psdb_base.gateways import submodule_loader

if TYPE_CHECKING:
    from psdb.embedded import detached  # noqa: F401
else:
    __getattr__ = submodule_loader(__name__)
