"""A variable in any argument of any stage has the effect of its value, or is refused.

`stage_variables.json` has MongoDB 8.3's error codes, for a variable of the command and for one of a
join. To record it, run this module with MongoDB's connection string as its argument.
"""

from __future__ import annotations

import json
import sys
from pathlib import Path

import pytest
from pymongo import MongoClient
from pymongo.errors import OperationFailure

from integration.sharding.stage_arguments import DOCUMENTS, EXAMPLES, variants
from psdb_query.stages.table import STAGES

RECORDED = Path(__file__).with_name("stage_variables.json")
DIFFERENCES = {
    "$out": [20, 20],  # of two errors, MongoDB reports that a join cannot write
    # As an expression, `$percentile` accepts the variables of joins too.
    "$set.r.$percentile.p": ["same", "same"],
    "$set.r.$percentile.p.0": ["same", "same"],
}


def answer(db, pipeline, **options):
    db.t.update_many({}, {"$unset": {"y": 1}})
    try:
        rows = [*db.c.aggregate(pipeline, **options), *db.t.find({"y": {"$exists": True}})]
    except OperationFailure as error:
        return error.code
    return sorted(map(repr, rows))


def joined(stage, value):
    join = {"from": "c", "let": {"x": "$x"}, "pipeline": [stage], "as": "j"}
    first = [{"$limit": 1}, {"$set": {"x": {"$literal": value}}}]
    return [*first, {"$lookup": join}, {"$unwind": "$j"}, {"$replaceWith": "$j"}]


def outcomes(db):
    """Return the outcomes of the arguments in which a variable does not always act as its value."""
    db.c.create_index([("at", "2dsphere")])
    db.c.insert_many(DOCUMENTS)
    db.t.insert_many(DOCUMENTS)
    found = {}
    for example in EXAMPLES:
        wanted = answer(db, [example])
        assert type(wanted) is list, example
        for path, value, stage in variants(example):
            let = {"x": {"$literal": value}}
            both = answer(db, [stage], let=let), answer(db, joined(stage, value))
            if both != (wanted, wanted):
                found[path] = [
                    each if type(each) is int else "same" if each == wanted else "text"
                    for each in both
                ]
    return found


def test_every_stage_with_input_has_an_example():
    names = {name for name, row in STAGES.items() if row.module and not row.source}
    left = names - {name for example in EXAMPLES for name in example}
    assert left == {
        "$_internalPackBuckets",
        "$_internalRank",
        "$_internalUnwrapScore",
        "$changeStreamSplitLargeEvent",
    }


@pytest.mark.long
@pytest.mark.parametrize("is_sharded", [False, pytest.param(True, marks=pytest.mark.long)])
def test_every_argument(db, is_sharded):
    wanted = json.loads(RECORDED.read_text()) | DIFFERENCES
    if is_sharded:
        # A router reads with `find`, which refuses a collection that is named `$$x`.
        wanted |= {path: [73, 73] for path in wanted if path.endswith((".from", ".coll"))}
        db.client.admin.command("shardCollection", db.c.full_name, key={"_id": "hashed"})
    assert outcomes(db) == {path: each for path, each in wanted.items() if each != ["same"] * 2}


def test_a_cached_pipeline_takes_each_request_s_constants(db):
    db.c.insert_many({"v": n} for n in range(2000))  # enough for columns
    window = {"sortBy": {"v": 1}, "output": {"r": {"$firstN": {"input": "$v", "n": "$$n"}}}}
    quantile = {"$percentile": {"input": "$v", "p": ["$$p"], "method": "approximate"}}
    top = {"$topN": {"n": "$$n", "sortBy": {"v": 1}, "output": "$v"}}
    for n in range(1, 6):
        let = {"n": n, "p": n % 2}
        (row,) = db.c.aggregate([{"$group": {"_id": 0, "q": quantile, "r": top}}], let=let)
        assert row == {"_id": 0, "q": [1999 * (n % 2)], "r": list(range(n))}
        assert db.c.aggregate([{"$setWindowFields": window}], let=let).next()["r"] == row["r"]


if __name__ == "__main__":
    with MongoClient(sys.argv[1]) as client:
        client.drop_database("stage_variables")
        lines = [json.dumps(dict([row]))[1:-1] for row in outcomes(client.stage_variables).items()]
    RECORDED.write_text("{\n" + ",\n".join(lines) + "\n}\n")
