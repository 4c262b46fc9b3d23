"""The replication role of a member, as seen by code outside replication."""

from __future__ import annotations


class ReplicationRole:
    """Whether this member is the primary. A plain instance describes a standalone server.

    Attributes:
        is_replicated: The member runs with `--replSet`.
        is_primary: The member accepts writes; always true on a standalone.

    """

    is_replicated = False

    def __init__(self) -> None:
        self.is_primary = not self.is_replicated
