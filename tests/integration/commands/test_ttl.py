"""TTL indexes delete expired documents and no others."""

from __future__ import annotations

import datetime
import time
from pathlib import Path

import pytest
from pymongo import MongoClient

from support.servers import Server


@pytest.mark.long
def test_expired_documents_are_deleted(tmp_path: Path) -> None:
    flags = ("--setParameter", "ttlMonitorSleepSecs=1")
    with Server.up(tmp_path / "data", *flags) as server, MongoClient(server.uri) as client:
        now = datetime.datetime.now(datetime.UTC)
        collection = client.ttl.c
        collection.create_index("at", expireAfterSeconds=60)
        collection.insert_many(
            [
                {"_id": "old", "at": now - datetime.timedelta(seconds=120)},
                {"_id": "array", "at": [now, now - datetime.timedelta(seconds=120)]},
                {"_id": "new", "at": now},
                {"_id": "none"},
                {"_id": "text", "at": "yesterday"},
            ]
        )
        deadline = time.monotonic() + 20
        while collection.count_documents({}) != 3 and time.monotonic() < deadline:
            time.sleep(0.05)
        assert sorted(d["_id"] for d in collection.find({})) == ["new", "none", "text"]


@pytest.mark.parametrize("fixture", ["db", "member_db"])
def test_a_new_monitor_interval_applies_immediately(request, fixture) -> None:
    db = request.getfixturevalue(fixture)
    past = datetime.datetime(2020, 1, 1, tzinfo=datetime.UTC)
    db.c.create_index("at", expireAfterSeconds=0)
    db.c.insert_one({"at": past})
    admin = db.client.admin
    # The monitor is in the middle of its pause of a minute.
    assert admin.command("setParameter", 1, ttlMonitorSleepSecs=1)["was"] == 60
    try:
        deadline = time.monotonic() + 30
        while db.c.count_documents({}):
            assert time.monotonic() < deadline
            time.sleep(0.05)
    finally:
        admin.command("setParameter", 1, ttlMonitorSleepSecs=60)
