"""The embedded mode: `psdb.open` and the server process behind it.

The server is a single-process cluster, as started by `psdb up`. It holds a lock on a file in the
data directory and publishes its ports and secrets next to it (`directory`). Each client holds a
lease, which is a loopback connection (`lease`), and the server stops when none is left (`leases`).
"""
