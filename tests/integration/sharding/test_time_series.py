"""Sharded time series collections."""

from __future__ import annotations

import datetime
from typing import Any


def test_measurements_are_placed_by_their_sorted_metadata(db: Any) -> None:
    options = {"timeField": "t", "metaField": "m"}
    db.client.admin.command(
        "shardCollection", db.series.full_name, key={"m": "hashed"}, timeseries=options
    )
    time = datetime.datetime(2026, 1, 1)
    db.series.insert_many({"t": time, "m": {"z": n, "b": 0}} for n in range(12))
    for n in range(12):
        db.series.insert_one({"t": time, "m": {"z": n, "b": 0}})
        assert db.series.count_documents({"m": {"b": 0, "z": n}}) == 2
