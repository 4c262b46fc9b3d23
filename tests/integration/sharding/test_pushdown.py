"""What reaches the shards of a `$facet` or a join, checked by the documents that they handle."""

from __future__ import annotations

import random

import pytest
from pymongo import MongoClient

from psdb.testing import ShardedCluster

POSTS, AUTHORS = 1200, 6
COUNT = [{"$count": "n"}]


@pytest.fixture(scope="module")
def cluster():
    with ShardedCluster(2) as running, MongoClient(running.uri) as client:
        yield client


@pytest.fixture(scope="module")
def blog(cluster):
    """`posts` is sharded, and `plain` has the same documents on one shard."""
    db = cluster.pushdown
    db.client.admin.command("shardCollection", db.posts.full_name, key={"author": "hashed"})
    db.client.admin.command("shardCollection", db.users.full_name, key={"_id": "hashed"})
    db.users.insert_many({"_id": n} for n in range(AUTHORS))
    for collection in (db.posts, db.plain):
        collection.insert_many(
            {"_id": n, "author": n % AUTHORS, "at": n * 7 % POSTS, "t": "aAbB"[n % 4]}
            for n in range(POSTS)
        )
        collection.create_index([("author", 1), ("at", -1)])
    return db


@pytest.fixture(scope="module")
def work(blog):
    """A function that runs a pipeline, and also returns what the shards examined and sent."""
    hosts = [row["host"].rpartition("/")[2] for row in blog.client.config.shards.find()]
    shards = [MongoClient(host, directConnection=True) for host in hosts]

    def totals():
        metrics = [shard.admin.command("serverStatus")["metrics"] for shard in shards]
        examined = sum(each["queryExecutor"]["scannedObjects"] for each in metrics)
        return examined, sum(each["document"]["returned"] for each in metrics)

    def run(collection, pipeline):
        list(collection.aggregate(pipeline))  # chooses the plans
        before, results = totals(), list(collection.aggregate(pipeline))
        return results, *(new - old for old, new in zip(before, totals(), strict=True))

    yield run
    for shard in shards:
        shard.close()


@pytest.mark.sweep("True")
@pytest.mark.parametrize("is_sorted_before", [False, True])
def test_the_shards_send_only_a_page_and_a_count_to_a_facet(blog, work, is_sorted_before):
    sort, page = [{"$sort": {"at": -1}}], [{"$skip": 2}, {"$limit": 3}]
    facet = {"$facet": {"rows": page if is_sorted_before else sort + page, "total": COUNT}}
    (result,), _, sent = work(blog.posts, [*sort, facet] if is_sorted_before else [facet])
    assert [row["at"] for row in result["rows"]] == [POSTS - 3, POSTS - 4, POSTS - 5]
    assert result["total"] == [{"n": POSTS}]
    assert sent <= 2 * 6


def drawn_branch(rng):
    match = rng.choice([[], [], [{"$match": {"t": "a"}}], [{"$match": {"at": -1}}]])
    sort = {"$sort": {rng.choice(["t", "author"]): rng.choice([1, -1]), "_id": 1}}
    start = rng.choice(
        [
            COUNT,
            [{"$group": {"_id": {"k": "one"}, "a": {"$sum": 2}, "b": {"$sum": 1}}}],
            [sort, {"$skip": rng.randrange(30)}, {"$limit": 4}],
            [sort, {"$limit": 9}, {"$group": {"_id": None, "ids": {"$push": "$_id"}}}],
            [{"$skip": rng.randrange(30)}, {"$limit": 4}, {"$project": {"t": 1}}],
            [{"$limit": 5}, {"$match": {"t": "b"}}],
        ]
    )
    return [*match, *start]


@pytest.mark.sweep("0", "19")
@pytest.mark.parametrize("seed", range(30))
def test_a_split_facet_equals_one_on_a_single_shard(blog, seed):
    rng = random.Random(seed)
    facet = {name: drawn_branch(rng) for name in rng.sample("aAbc", rng.randint(1, 4))}
    options = rng.choice([{}, {"collation": {"locale": "en", "strength": 1}}])
    for least in (0, 700, POSTS):
        match = {"$match": {"at": {"$gte": least}}}
        stages = [match, {"$sort": {"at": rng.choice([1, -1])}}, {"$facet": facet}]
        expected = list(blog.plain.aggregate(stages, **options))
        assert repr(list(blog.posts.aggregate(stages, **options))) == repr(expected)


@pytest.mark.parametrize("name", ["posts", "plain"])
@pytest.mark.parametrize("is_correlated", [False, True])
def test_the_limit_of_a_join_reaches_the_foreign_shard(blog, work, name, is_correlated):
    latest = [{"$sort": {"at": -1}}, {"$limit": 2}]
    join = {"localField": "_id", "foreignField": "author", "pipeline": latest}
    if is_correlated:
        match = {"$match": {"$expr": {"$eq": ["$author", "$$id"]}}}
        join = {"let": {"id": "$_id"}, "pipeline": [match, *latest]}
    stages = [{"$sort": {"_id": 1}}, {"$lookup": {"from": name, "as": "p", **join}}]
    rows, examined, sent = work(blog.users, stages)
    assert [[post["at"] for post in row["p"]] for row in rows] == [
        [POSTS - 6 + n, POSTS - 12 + n] for n in range(AUTHORS)
    ]
    assert max(examined, sent) <= 12 * AUTHORS


def test_a_count_prefers_an_exact_index_to_the_hashed_one(blog, work):
    stages = [{"$match": {"author": {"$in": [1, 2, 3]}}}, *COUNT]
    assert work(blog.posts, stages)[:2] == ([{"n": POSTS // 2}], 0)


@pytest.mark.parametrize(
    ("source", "count"), [({"db": "config", "coll": "collections"}, 1), ("missing", 0)]
)
def test_a_join_reads_the_catalog_or_a_missing_collection(blog, source, count):
    stages = [{"$match": {"_id": blog.posts.full_name}}, {"$project": {"key": 1}}]
    rows = blog.users.aggregate([{"$lookup": {"from": source, "pipeline": stages, "as": "c"}}])
    assert [len(row["c"]) for row in rows] == [count] * AUTHORS


def test_equal_subqueries_run_once(blog, work):
    stages = [{"$match": {"$expr": {"$eq": ["$author", "$$a"]}}}, {"$limit": 2}]
    join = {"from": "posts", "let": {"a": "$author"}, "pipeline": stages, "as": "j"}
    results, _, sent = work(blog.posts, [{"$lookup": join}])
    assert all([post["author"] for post in row["j"]] == [row["author"]] * 2 for row in results)
    assert POSTS <= sent < POSTS + 100


def test_explain_reports_the_work_of_a_join_on_the_router(blog):
    join = {"$lookup": {"from": "posts", "localField": "_id", "foreignField": "at", "as": "j"}}
    for name, count in (("users", AUTHORS), ("plain", POSTS)):
        reply = blog.command("explain", {"aggregate": name, "pipeline": [join], "cursor": {}})
        (stage,) = reply["splitPipeline"]["mergerPart"]
        assert (stage["nReturned"], stage["totalDocsExamined"]) == (count, POSTS)
        assert stage["collectionScans"] == 2


@pytest.mark.long
def test_a_split_facet_holds_only_the_needed_fields(cluster):
    large = cluster.large_facets.c
    cluster.admin.command("shardCollection", large.full_name, key={"sk": "hashed"})
    large.insert_many(
        {"_id": n, "sk": 1, "p": "x" * (9 if n == 0 else 1) * 2**20} for n in range(140)
    )
    page = [{"$sort": {"_id": 1}}, {"$limit": 200}]
    copies = [{"$set": {"o.z": 1, "o.y": "$sk"}}, {"$set": {"y": "$o"}}]
    for first in ([], copies, [{"$set": {"q": "$p"}}]):
        facet = {"$facet": {"rows": [*page, {"$project": {"_id": 1}}], "total": COUNT}}
        (result,) = large.aggregate([*first, facet], allowDiskUse=False)
        assert result == {"rows": [{"_id": n} for n in range(140)], "total": [{"n": 140}]}
    (result,) = large.aggregate([*copies, {"$facet": {"rows": [*page, {"$skip": 138}]}}])
    assert [row["_id"] for row in result["rows"]] == [138, 139]
    cluster.drop_database("large_facets")


def test_shards_run_the_stages_of_sub_pipelines_and_of_first(db):
    db.client.admin.command("shardCollection", db.posts.full_name, key={"_id": "hashed"})
    db.posts.create_index([("cat", 1), ("at", -1)])
    db.posts.insert_many(({"_id": n, "cat": n % 2, "at": n} for n in range(400)), ordered=False)
    db.cats.insert_many([{"_id": 0}, {"_id": 1}])
    latest = [{"$sort": {"at": -1}}, {"$limit": 1}, {"$project": {"_id": 1}}]
    join = {"from": "posts", "localField": "_id", "foreignField": "cat", "as": "p"}
    results = db.cats.aggregate([{"$lookup": {**join, "pipeline": latest}}])
    assert [row["p"] for row in results] == [[{"_id": 398}], [{"_id": 399}]]
    stages = [{"$sort": {"cat": 1, "at": -1}}, {"$group": {"_id": "$cat", "at": {"$first": "$at"}}}]
    assert list(db.posts.aggregate(stages)) == [{"_id": 0, "at": 398}, {"_id": 1, "at": 399}]
    explained = db.command("explain", {"aggregate": "posts", "pipeline": stages, "cursor": {}})
    assert "$group" in explained["splitPipeline"]["shardsPart"][1]
    assert "DISTINCT_SCAN" in str(explained["shards"])
