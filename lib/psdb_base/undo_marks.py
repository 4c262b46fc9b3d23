"""What `psdb undo` asks of a server: to mark its log entries, and to check a document's bytes.

The mark identifies the reversed writes for a later undo; see `psdb.recovery.undo.selection`. It
travels in a command's `comment`, which every router passes on.

The check travels in the constants of a replacement, which any other server refuses. It therefore
cannot be ignored.
"""

from __future__ import annotations

import re
from hashlib import sha256
from typing import Final

COMMENT_FIELD: Final = "psdbUndo"
EXPECTED_FIELD: Final = "psdbExpected"
"""The constant with the `digest` of the only version that a replacement may replace."""
_MARK: Final = re.compile(r"[-+/:0-9a-z]{1,4096}")


def mark_in(comment: object) -> str:
    """Return the mark in the `comment` of a command. It is empty for an ordinary one."""
    mark = comment.get(COMMENT_FIELD) if type(comment) is dict else None
    return mark if type(mark) is str and _MARK.fullmatch(mark) else ""


def digest(raw: bytes) -> bytes:
    return sha256(raw).digest()
