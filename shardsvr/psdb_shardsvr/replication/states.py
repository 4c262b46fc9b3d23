"""MongoDB's replica set member states, and the errors of a member that is not primary."""

from __future__ import annotations

from typing import Final

from psdb_base.errors import Code, MongoError

STARTUP: Final = 0
PRIMARY: Final = 1
SECONDARY: Final = 2
RECOVERING: Final = 3
STARTUP2: Final = 5
ARBITER: Final = 7
DOWN: Final = 8
REMOVED: Final = 10
NAMES: Final = {
    STARTUP: "STARTUP",
    PRIMARY: "PRIMARY",
    SECONDARY: "SECONDARY",
    RECOVERING: "RECOVERING",
    STARTUP2: "STARTUP2",
    ARBITER: "ARBITER",
    DOWN: "(not reachable/healthy)",
    REMOVED: "REMOVED",
}
STANDALONE_WRITES: Final = (
    "This member took writes as a standalone, so it cannot rejoin its replica set. Once the set "
    "has a primary, move this member's data directory aside, and restart it on an empty one"
)


def not_primary() -> MongoError:
    """Return the error for a write on a member that is not primary."""
    return MongoError(Code.NOT_WRITABLE_PRIMARY, "not primary")


def stepped_down() -> MongoError:
    """Return the error for operations that are awaiting a commit when the primary steps down."""
    return MongoError(Code.INTERRUPTED_DUE_TO_REPL_STATE_CHANGE, "operation was interrupted")
