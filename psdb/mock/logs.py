"""Keeps PyMongo's log messages about mock clients out of a test's log, as mongomock has none.

Applications often set the root logger to DEBUG. PyMongo then logs seven messages for each
operation, with its documents, and formatting them takes longer than the operation. A level on
one of PyMongo's own loggers is a request for them, and is honored.
"""

from __future__ import annotations

import logging
from functools import partial
from typing import Final

from bson import ObjectId

_PARENT: Final = logging.getLogger("pymongo")
_CHILDREN: Final = ("command", "connection", "serverSelection", "topology")


class MockId(ObjectId):
    """The identifier of a mock client, which each of its messages carries."""

    __slots__ = ()


def _is_wanted(logger: logging.Logger, record: logging.LogRecord) -> bool:
    fields = getattr(record.msg, "_kwargs", {})
    is_of_mock = isinstance(fields.get("clientId") or fields.get("topologyId"), MockId)
    return not is_of_mock or bool(logger.level or _PARENT.level)


def install() -> None:
    for logger in map(_PARENT.getChild, _CHILDREN):
        logger.addFilter(partial(_is_wanted, logger))
