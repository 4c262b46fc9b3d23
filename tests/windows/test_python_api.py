"""`psdb.open` and the pytest fixtures."""

from __future__ import annotations

import asyncio
import subprocess
import sys

import pytest

import psdb


def check_transaction_and_change_stream(db):
    with db.create_collection("orders").watch() as stream:
        with db.client.start_session() as session, session.start_transaction():
            db.orders.insert_one({"_id": 1}, session=session)
        assert next(stream)["documentKey"] == {"_id": 1}


def test_processes_share_an_open_directory(dbpath):
    program = "import psdb, sys; psdb.open(sys.argv[1]).app.orders.insert_one({'_id': 2})"
    with psdb.open(dbpath) as client:
        check_transaction_and_change_stream(client.app)
        subprocess.run([sys.executable, "-c", program, dbpath], input=b"", check=True)
    with psdb.open(dbpath) as client:
        assert client.app.orders.distinct("_id") == [1, 2]


def test_a_temporary_database_opens_asynchronously():
    async def count():
        async with await psdb.open_async() as client:
            await client.app.orders.insert_one({})
            return await client.app.orders.count_documents({})

    assert asyncio.run(count()) == 1


def test_the_mongo_db_fixture(mongo_db):
    check_transaction_and_change_stream(mongo_db)


@pytest.mark.parametrize("fault", ["kill_primary", "step_down", "pause"])
def test_a_write_survives_a_fault(mongo_db, psdb_faults, fault):
    members = [psdb_faults.secondaries[0]] if fault == "pause" else []
    with getattr(psdb_faults, fault)(*members):
        mongo_db.orders.insert_one({"_id": 1})
    assert mongo_db.orders.count_documents({}) == 1
