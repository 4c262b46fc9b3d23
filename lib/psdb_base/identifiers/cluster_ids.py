"""The `clusterId` of a restored cluster, which says that it was restored.

A server of version 0.3.0 or earlier does not check cluster ids, so it would serve a restored copy
of its cluster. No such server can belong to the copy, whose logs have a newer format, so the copy
refuses to use it. The mark is a part of the id because every server and router already has that.
"""

from __future__ import annotations

from typing import Final

from bson.objectid import ObjectId

_MARK: Final = b"copy"
_MARK_AT: Final = 4
"""The mark replaces random bytes, after the time of creation."""


def restored_id(new: ObjectId) -> ObjectId:
    """Return a new id with the mark."""
    return ObjectId(new.binary[:_MARK_AT] + _MARK + new.binary[_MARK_AT + len(_MARK) :])


def is_restored(cluster_id: ObjectId) -> bool:
    return cluster_id.binary.startswith(_MARK, _MARK_AT)
