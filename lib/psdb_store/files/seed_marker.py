"""The seed marker: a file that permits discarding a member's data when it joins a replica set.

It means that the data directory holds only the root user and the documents that a container created
at its first start (see `psdb_shardsvr.replication.seed_data`).
"""

from typing import Final

NAME: Final = "seed.json"
CONTENT: Final = b'{"format": 1}\n'
