"""The API call for slow operations by query shape, with their index advice."""

from __future__ import annotations

from typing import Final

import pymongo

from psdb.dashboard.data.index_review import review
from psdb.dashboard.data.queries import database_named
from psdb.dashboard.monitoring.server_monitor import SLOW_KEPT
from psdb.dashboard.monitoring.slow_shapes import group
from psdb.dashboard.sessions import Session
from psdb_base.documents.values import Document

_SHAPES_MAX: Final = 100
_REVIEW_SECONDS: Final = 5


def shapes(session: Session, _request: Document) -> Document:
    rows, client = [], session.monitor.polling_client
    found = group(session.monitor.slow_entries())
    with pymongo.timeout(_REVIEW_SECONDS):  # an unavailable shard must not withhold the list
        for row, advice in found[:_SHAPES_MAX]:
            name = row["ns"].partition(".")[0]
            rows.append(row | {"advice": advice and review(database_named(client, name), advice)})
    return {"shapes": rows, "count": len(found), "entriesKept": SLOW_KEPT}
