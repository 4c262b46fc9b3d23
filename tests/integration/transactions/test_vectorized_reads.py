"""Vectorized and row execution agree on a member: between writes, and in transactions."""

from __future__ import annotations

import pytest
from pymongo import MongoClient, ReplaceOne
from pymongo.read_concern import ReadConcern

from support.analytic_queries import Generator
from support.slices import seeds
from support.vectorized_kit import check_agreement, generated_read

COUNT = 1100


@pytest.fixture
def member_db(replica_set):
    with MongoClient(replica_set.uri) as client:
        yield client.vectorized
        client.drop_database("vectorized")


def change(generator, collection, **options):
    ids = generator.sample(range(COUNT + 30), 40)
    writes = [ReplaceOne({"_id": n}, generator.document(), upsert=True) for n in ids[:30]]
    collection.bulk_write(writes, **options)
    collection.update_many(
        {"_id": {"$mod": [9, ids[0] % 9]}}, {"$set": {"d": ids[1] / 8}}, **options
    )
    collection.delete_many({"_id": {"$in": ids[30:]}}, **options)


@pytest.mark.long
@pytest.mark.parametrize("seed", seeds("PSDB_COLUMN_SEEDS", 1, 6))
def test_generated_reads_agree_between_writes_and_in_snapshots(member_db, seed):
    generator, client, c = Generator(seed, rare_types=False), member_db.client, member_db.c
    c.insert_many(generator.documents(COUNT))
    member_db.other.insert_many(generator.documents(4))
    if seed % 2:
        c.create_index("i")

    def check(collection=c, **options):
        reads = [generated_read(generator, collection, **options) for _ in range(4)]
        check_agreement(client, reads)

    check()
    change(generator, c)
    check(c.with_options(read_concern=ReadConcern("majority")))
    with client.start_session() as session, session.start_transaction():
        change(generator, c, session=session)
        c.insert_one({"_id": "outside", "i": 1, "d": 1.5})
        c.update_one({"_id": "outside"}, {"$set": {"s": "a"}})
        # A failed read would abort the transaction, so these cannot fail.
        group = {"_id": {"s": "$s", "x": "$o.x"}, "d": {"$sum": "$d"}, "last": {"$last": "$_id"}}
        reads = {
            "group": lambda: list(c.aggregate([{"$group": group}], session=session)),
            "distinct": lambda: c.distinct("e.q", {"d": {"$gt": 0}}, session=session),
            "find": lambda: list(c.find({"d": {"$lt": 9}}, {"n": 1}, session=session).sort("t")),
        }
        check_agreement(client, list(reads.items()))
