"""Size, count and time limits, and the MongoDB version that PSDB reports.

The limits that clients can observe are those of the "MongoDB Limits and Thresholds" page.
"""

from typing import Final, NamedTuple

from psdb_base.mongodb_versions import LATEST

DOCUMENT_BYTES_MAX: Final = 16 * 1024 * 1024
"""Largest document a client may store."""
DOCUMENT_INTERNAL_BYTES_MAX: Final = DOCUMENT_BYTES_MAX + 16 * 1024
"""Largest document in a reply or between members (a stored document plus its envelope)."""
MESSAGE_BYTES_MAX: Final = 48_000_000
MESSAGE_INTERNAL_BYTES_MAX: Final = MESSAGE_BYTES_MAX + 64 * 1024
"""Largest message between nodes: a client's message plus the router's fields, or a reply."""
WRITE_BATCH_COUNT_MAX: Final = 100_000
NESTING_STORED_MAX: Final = 181
"""Nesting levels of a stored document: the top level and 180 below it."""
NESTING_MESSAGE_MAX: Final = 201
NESTING_REPLY_MAX: Final = 221
"""A reply can wrap a document of `NESTING_MESSAGE_MAX` levels in a few more levels."""
NAMESPACE_BYTES_MAX: Final = 255
DATABASE_NAME_BYTES_MAX: Final = 63
INDEXES_PER_COLLECTION_MAX: Final = 64
INDEX_FIELDS_MAX: Final = 32
PIPELINE_STAGES_MAX: Final = 1000
SORT_MEMORY_BYTES_MAX: Final = 100 * 1024 * 1024
REPLY_BATCH_BYTES_MAX: Final = DOCUMENT_BYTES_MAX
FIRST_BATCH_COUNT: Final = 101
CURSOR_IDLE_SECONDS_MAX: Final = 600
SESSIONS_MAX: Final = 1_000_000
CONNECTIONS_MAX: Final = 65_536
PRE_HELLO_MESSAGE_BYTES_MAX: Final = 64 * 1024
"""Largest message from a connection before its first `hello`."""
PRE_LOGIN_MESSAGE_BYTES_MAX: Final = 16 * 1024
"""Largest message from an unauthenticated connection when authentication is enabled."""
YIELD_DOCUMENTS: Final = 256
"""Handling this many documents counts as one slice of work; see `scheduling.pausing`."""
YIELD_BYTES: Final = 1024 * 1024
"""Work that encodes documents also yields after this many bytes."""

WIRE_VERSION_MIN: Final = 0
MONGODB_VERSION: Final = LATEST.release
PROFILING_MODES: Final = ("off", "slowOp", "all")
"""`operationProfiling.mode` by profiling level."""
EXPANDED_BYTES_MAX: Final = 125 * 1024 * 1024
"""The size at which MongoDB stops building a value. Only a far smaller one could be stored."""
VOTERS_MAX: Final = 7
"""The voting members of a replica set."""


class SpillSizes(NamedTuple):
    """The sizes at which query stages spill if memory is too small for their usual limit."""

    sort_bytes: int
    other_bytes: int
