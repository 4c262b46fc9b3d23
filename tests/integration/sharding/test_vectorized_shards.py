"""Vectorized execution on shards: partial results merge correctly, and orphans stay hidden."""

from __future__ import annotations

import pytest

from support.analytic_queries import Generator
from support.slices import seeds
from support.vectorized_kit import OPTIONS, outcome


@pytest.mark.parametrize("seed", seeds("PSDB_COLUMN_SEEDS", 0, 4))
def test_shards_with_orphans_agree_with_row_execution(db, seed):
    generator, admin, c = Generator(seed, rare_types=False), db.client.admin, db.c
    admin.command("shardCollection", c.full_name, key={"_id": 1})
    c.insert_many(generator.documents(1300))
    admin.command("split", c.full_name, middle={"_id": 1000})
    donor = db.client.config.databases.find_one({"_id": db.name})["primary"]
    recipient = db.client.config.shards.find_one({"_id": {"$ne": donor}})["_id"]

    def check(*pipeline):
        """Compare with row execution, which a leading `$redact` forces."""
        run, redacted = c.with_options(OPTIONS).aggregate, [{"$redact": "$$KEEP"}, *pipeline]
        assert outcome(lambda: list(run([*pipeline]))) == outcome(lambda: list(run(redacted)))

    with c.find(batch_size=2) as cursor:
        next(cursor)  # an open cursor delays the deletion of the orphans
        admin.command("moveChunk", c.full_name, find={"_id": 1000}, to=recipient)
        assert db.command("collStats", "c")["shards"][donor]["count"] == 1300

        total = [{"$group": {"_id": None, "ids": {"$sum": "$_id"}}}]
        assert list(c.aggregate(total)) == [{"_id": None, "ids": sum(range(1300))}]
        assert "vectorizedStages" in repr(
            db.command("aggregate", "c", pipeline=total, explain=True)
        )
        assert c.distinct("_id") == list(range(1300))
        assert len(list(c.find({"absent": None}))) == 1300
        for _ in range(2):  # the shards answer in any order, on which these results do not depend
            match, number = {"$match": generator.filter()}, generator.number(2)
            sums = {"_id": {"$type": "$n"}, "sum": {"$sum": number}, "mean": {"$avg": "$d"}}
            check(match, {"$unwind": "$e"}, {"$group": sums}, {"$sort": {"_id": 1}})
            check(match, {"$sort": generator.sort() | {"_id": 1}}, {"$limit": 20})
