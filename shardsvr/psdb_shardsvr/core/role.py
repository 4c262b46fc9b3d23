"""The replication role of a member, as seen by code outside replication."""

from __future__ import annotations

from psdb_base.documents.values import Document


class ReplicationRole:
    """Whether this member is the primary. A plain instance describes a standalone server.

    Attributes:
        is_replicated: The member runs with `--replSet`.
        is_primary: The member accepts writes; always true on a standalone.

    """

    is_replicated = False

    def __init__(self) -> None:
        self.is_primary = not self.is_replicated

    def write_concern_obstacle(self, w: object) -> str:
        """On a primary, return why writes cannot meet a concern other than "majority", or ""."""
        return "" if w in (0, 1) else "it is a standalone"

    async def ask_primary(self, command: Document) -> None:
        """On a secondary, have the primary run an internal command, if it answers promptly."""
