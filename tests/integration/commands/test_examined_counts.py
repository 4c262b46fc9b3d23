"""Queries whose work must not grow with the collection, checked by examined keys and documents."""

from __future__ import annotations

import random

import pytest
from pymongo.errors import OperationFailure

POSTS, CATEGORIES = 1200, 6
INDEX_STATS = [{"$indexStats": {}}]
ENGLISH = {"locale": "en", "strength": 1}


@pytest.fixture(scope="module")
def blog(member_client):
    db = member_client.examined_counts
    db.cats.insert_many({"_id": n, "since": POSTS - 3} for n in range(CATEGORIES))
    db.posts.insert_many(
        {"_id": n, "cat": n % CATEGORIES, "at": n, "title": f"{'aAbB'[n % 4]}{n % 50}"}
        for n in range(POSTS)
    )
    db.posts.create_index([("cat", 1), ("at", -1)])
    db.posts.create_index("at")
    db.command("profile", 2)
    yield db
    member_client.drop_database(db)


def run(collection, pipeline, **options):
    """Return the results and the numbers of examined keys and documents."""
    results = list(collection.aggregate(pipeline, batchSize=POSTS + 1, **options))
    entry = collection.database.system.profile.find_one(sort=[("$natural", -1)])
    return results, entry["keysExamined"], entry["docsExamined"]


def join(blog, pipeline, **fields):
    stage = {"$lookup": {"from": "posts", "as": "p", "pipeline": pipeline, **fields}}
    results, keys, docs = run(blog.cats, [stage])
    return [row["p"] for row in results], keys, docs - CATEGORIES


BY_FIELD = {"localField": "_id", "foreignField": "cat"}
LATEST = [{"$sort": {"at": -1}}, {"$limit": 2}, {"$project": {"_id": 1}}]
LATEST_IDS = [[{"_id": POSTS - 6 + n}, {"_id": POSTS - 12 + n}] for n in range(CATEGORIES)]


def test_a_count_in_a_join_reads_no_documents(blog):
    found, keys, docs = join(blog, [{"$count": "n"}], **BY_FIELD)
    assert found == [[{"n": POSTS // CATEGORIES}]] * CATEGORIES
    assert (keys, docs) == (POSTS, 0)


def test_the_sort_and_limit_of_a_join_reach_the_index(blog):
    found, keys, docs = join(blog, LATEST, **BY_FIELD)
    assert found == LATEST_IDS
    assert max(keys, docs) <= 8 * CATEGORIES


def test_a_correlated_match_moves_ahead_and_reaches_the_index(blog):
    stages = [{"$set": {"kind": "post"}}, {"$match": {"$expr": {"$eq": ["$cat", "$$id"]}}}]
    found, keys, docs = join(blog, [stages[1], *LATEST], let={"id": "$_id"})
    assert found == LATEST_IDS
    assert max(keys, docs) <= 8 * CATEGORIES
    found, keys, docs = join(blog, [*stages, {"$limit": 1}], let={"id": "$_id"})
    assert [(post["cat"], post["kind"]) for (post,) in found] == [(n, "post") for n in range(6)]
    assert max(keys, docs) <= 8 * CATEGORIES


def test_a_correlated_range_reaches_the_index(blog):
    stages = [{"$match": {"$expr": {"$gt": ["$at", "$$since"]}}}, {"$count": "n"}]
    found, keys, docs = join(blog, stages, let={"since": "$since"})
    assert found == [[{"n": 2}]] * CATEGORIES
    assert keys == docs == 2  # all categories have the same value, and share one subquery


IN_ORDER = {"$sort": {"cat": 1, "at": -1}}


@pytest.mark.parametrize(
    ("before", "accumulator", "first"),
    [
        ([IN_ORDER], {"$first": "$at"}, POSTS - 6),
        ([IN_ORDER], {"$last": "$at"}, 0),
        ([{"$sort": {"cat": -1, "at": 1}}], {"$last": "$at"}, POSTS - 6),
        ([{"$match": {"at": {"$lt": 600}}}, IN_ORDER], {"$first": "$at"}, 594),
        ([], {"$top": {"sortBy": {"at": 1}, "output": "$at"}}, 0),
        ([], {"$bottom": {"sortBy": {"at": 1}, "output": "$at"}}, POSTS - 6),
    ],
)
def test_a_group_skips_through_the_index(blog, before, accumulator, first):
    found, keys, docs = run(blog.posts, [*before, {"$group": {"_id": "$cat", "at": accumulator}}])
    assert {row["_id"]: row["at"] for row in found} == {n: first + n for n in range(CATEGORIES)}
    assert keys <= 16 * CATEGORIES
    assert docs <= 4 * CATEGORIES


@pytest.mark.sweep("0")
@pytest.mark.parametrize("seed", range(3))
def test_a_group_scan_equals_a_collection_scan(member_db, seed):
    rng, c = random.Random(seed), member_db.c
    for n in range(150):
        keys = {
            name: rng.choice([1, 1, 1, 1.0, "x", None, n]) for name in "ab" if rng.random() < 0.9
        }
        c.insert_one({"_id": n, "t": rng.random(), "f": rng.randrange(4), **keys})
    c.create_index([("a", 1), ("b", -1), ("t", 1)])
    accumulators = [
        {"$first": "$_id"},
        {"$last": "$$ROOT"},
        {"$firstN": {"input": "$_id", "n": 6}},
        {"$lastN": {"input": "$_id", "n": 3}},
    ]
    for _ in range(20):
        sign = rng.choice([1, -1])
        pipeline = [
            {"$match": rng.choice([{}, {"f": 1}, {"a": {"$in": [1, None]}}, {"t": {"$gt": 0.5}}])},
            {"$sort": {"a": sign, "b": -sign, "t": sign}},
            {
                "$group": {"_id": rng.choice([None, "$a", "$b", {"a": "$a", "b": "$b"}])}
                | dict(zip("xy", rng.sample(accumulators, 2), strict=True))
            },
        ]
        expected = list(c.aggregate(pipeline, hint={"$natural": 1}))
        assert repr(list(c.aggregate(pipeline))) == repr(expected), pipeline


def test_a_collation_keeps_vectorized_execution(blog):
    find = {"find": "posts", "sort": {"title": -1, "_id": 1}, "limit": 3, "collation": ENGLISH}
    assert [row["_id"] for row in blog.command(find)["cursor"]["firstBatch"]] == [59, 159, 259]
    assert "vectorizedDocs" in str(blog.command("explain", find)["executionStats"])
    is_first = {"$cond": [{"$eq": ["$title", "A0"]}, 1, 0]}
    group = {"$group": {"_id": None, "n": {"$sum": is_first}, "top": {"$max": "$title"}}}
    assert run(blog.posts, [group], collation=ENGLISH)[0] == [{"_id": None, "n": 12, "top": "B9"}]
    command = {"aggregate": "posts", "pipeline": [group], "cursor": {}, "collation": ENGLISH}
    assert "'fallbackDocs': 0" in str(blog.command("explain", command))


def test_a_join_on_numbers_uses_an_index_of_another_collation(blog):
    stage = {"$lookup": {"from": "posts", "as": "p", "pipeline": [{"$count": "n"}], **BY_FIELD}}
    results, keys, docs = run(blog.cats, [{"$limit": 1}, stage], collation=ENGLISH)
    assert (results[0]["p"], keys, docs) == ([{"n": 200}], 200, 1)


def test_an_index_of_another_collation_does_not_bound_strings(member_db):
    member_db.c.create_index([("a", 1), ("b", 1)])
    member_db.c.insert_one({"a": 1, "b": "ab"})
    between = {"a": 1, "b": {"$gt": "a", "$lt": "B"}}  # an empty range in binary order
    assert member_db.c.count_documents(between, collation={"locale": "en"}) == 1


@pytest.mark.parametrize("stored", [7, 7.0, [3, 7], "7", None, {"a": 7}])
def test_a_long_or_finds_the_branches_of_a_value(member_db, stored):
    member_db.c.insert_many([{"k": stored, "v": 7}, {"k": stored, "v": 8}])
    pairs = {"$or": [{"k": n, "v": n} for n in range(40)]}
    assert member_db.c.count_documents(pairs) == (stored in (7, [3, 7]))


def test_a_top_k_sort_moves_ahead_of_added_fields(blog):
    join = {"$lookup": {"from": "cats", "localField": "cat", "foreignField": "_id", "as": "c"}}
    results, keys, docs = run(blog.posts, [{"$set": {"kind": "post"}}, join, *LATEST[:2]])
    assert [(row["at"], row["kind"], row["c"][0]["_id"]) for row in results] == [
        (POSTS - 1, "post", 5),
        (POSTS - 2, "post", 4),
    ]
    assert max(keys, docs) <= 4
    results, _, _ = run(blog.posts, [{"$set": {"at": "$cat"}}, *LATEST[:2]])
    assert [row["at"] for row in results] == [5, 5]


def test_a_page_sorts_by_nested_fields(member_db):
    values = [{"x": 2}, {"x": None}, {}, {"x": 1.5}, {"x": "a"}, {"x": 2}]
    member_db.c.insert_many({"_id": n, "s": value} for n, value in enumerate(values))
    stages = [{"$set": {"t": "$s"}}, {"$sort": {"t.x": -1, "_id": -1}}]
    assert [row["_id"] for row in member_db.c.aggregate(stages)] == [4, 5, 0, 3, 2, 1]


def test_an_index_of_another_collation_provides_the_order_of_numbers(blog):
    stages = [{"$match": {"at": {"$gte": 5}}}, {"$sort": {"at": -1}}, {"$limit": 2}]
    found, keys, docs = run(blog.posts, stages, collation=ENGLISH)
    assert [post["at"] for post in found] == [POSTS - 1, POSTS - 2]
    assert max(keys, docs) <= 8


@pytest.mark.parametrize("condition", [{"$ne": 1}, {"$gte": ""}, {"$type": ["string", "int"]}])
def test_an_index_of_another_collation_does_not_order_strings(member_db, condition):
    member_db.c.create_index("a")
    member_db.c.insert_many({"a": text} for text in "aBcD")
    found = member_db.c.find({"a": condition}, sort=[("a", 1)], collation=ENGLISH)
    assert [row["a"] for row in found] == list("aBcD")


def test_a_collation_keeps_distinct_on_columns_for_arrays_of_numbers(member_db):
    member_db.c.insert_many({"n": [n % 3, 7.0], "t": ["b", "B"]} for n in range(POSTS))
    assert member_db.c.distinct("n", collation=ENGLISH) == [0, 1, 2, 7.0]
    assert member_db.c.distinct("t", collation=ENGLISH) == ["B"]


def test_a_merge_reads_few_keys_beyond_its_page(blog):
    stages = [{"$match": {"cat": {"$in": [0, 1, 2, 3]}}}, {"$sort": {"at": -1}}, {"$limit": 40}]
    found, keys, docs = run(blog.posts, stages, hint="cat_1_at_-1")
    assert [post["at"] for post in found] == [n for n in range(POSTS)[::-1] if n % 6 < 4][:40]
    assert docs == 40
    assert keys <= 3 * 40


def test_a_query_with_several_scans_of_an_index_counts_as_one_access(blog):
    def accesses():
        rows = blog.posts.aggregate([{"$indexStats": {}}])
        return next(row["accesses"]["ops"] for row in rows if row["name"] == "cat_1_at_-1")

    before = accesses()
    for _ in range(3):
        blog.posts.find_one({"cat": {"$in": [1, 2, 3]}}, sort=[("at", -1)], hint="cat_1_at_-1")
        blog.posts.find_one(
            {"$or": [{"cat": 1, "at": 7}, {"cat": 2, "title": "b2"}]}, hint="cat_1_at_-1"
        )
    assert accesses() - before == 6


def test_a_join_by_a_list_reads_the_foreign_collection_once(blog):
    stages = [{"$match": {"$expr": {"$in": ["$at", "$$wanted"]}}}, {"$project": {"_id": 1}}]
    wanted = [{"$add": ["$_id", 7.0]}, "$_id", None, "$_id", "text"]
    found, _, docs = join(blog, stages, let={"wanted": wanted})
    assert found == [[{"_id": n}, {"_id": n + 7}] for n in range(CATEGORIES)]
    assert docs == POSTS
    with pytest.raises(OperationFailure) as caught:
        join(blog, stages, let={"wanted": "$_id"})
    assert caught.value.code == 40081


def test_a_repeated_page_after_a_key_keeps_the_bounds_of_its_or(member_client):
    def examined():
        return member_client.admin.command("serverStatus")["metrics"]["queryExecutor"]["scanned"]

    posts = member_client.examined_pages.posts  # the profiler would prevent lookups
    posts.insert_many({"_id": n, "cat": 1, "at": n} for n in range(200))
    posts.create_index([("cat", 1), ("at", -1)])
    for last in range(10, 100, 10):
        after, before = [{"at": {"$lt": last}}, {"at": last, "_id": {"$lt": last}}], examined()
        page = posts.find({"cat": 1, "$or": after}, sort=[("at", -1)], limit=3)
        assert [post["at"] for post in page] == [last - 1, last - 2, last - 3]
        assert examined() - before <= 12
    member_client.drop_database(posts.database)


def test_an_index_of_another_collation_loses_no_group(blog):
    blog.cased.create_index([("t", 1), ("s", 1)], collation=ENGLISH)
    blog.cased.insert_many({"t": 1, "s": s} for s in "aaaaA")
    group = {"$group": {"_id": "$s", "n": {"$first": "$t"}}}
    results, *_ = run(blog.cased, [{"$match": {"t": {"$gte": 0}}}, {"$sort": {"t": 1}}, group])
    assert sorted(row["_id"] for row in results) == ["A", "a"]


def explained(collection, command):
    return collection.database.command("explain", command, verbosity="executionStats")


def explained_pipeline(collection, stages):
    return explained(collection, {"aggregate": collection.name, "pipeline": stages, "cursor": {}})


def test_skipped_index_entries_are_not_fetched(blog):
    stages = [{"$sort": {"at": 1}}, {"$skip": 1000}, {"$limit": 10}]
    results, keys, docs = run(blog.posts, stages)
    assert ([row["at"] for row in results], keys, docs) == ([*range(1000, 1010)], 1010, 10)
    assert explained_pipeline(blog.posts, stages)["executionStats"]["totalDocsExamined"] == 10


@pytest.mark.parametrize("key", [{"at": "hashed"}, {"$**": 1}, {"at.$**": 1}])
def test_a_join_uses_any_index_that_a_find_would(blog, key):
    blog.other.drop()
    blog.other.insert_many({"at": n} for n in range(50))
    blog.other.create_index(key)
    found, _, docs = join(blog, [], localField="_id", foreignField="at", **{"from": "other"})
    assert ([post["at"] for (post,) in found], docs) == ([*range(CATEGORIES)], CATEGORIES)


def test_explain_reports_the_work_of_a_join(blog):
    spec = {"from": "posts", "as": "p", "localField": "_id", "foreignField": "title"}
    statistics = explained_pipeline(blog.cats, [{"$lookup": spec}])["executionStats"]
    assert statistics["totalDocsExamined"] == CATEGORIES + POSTS
    names = ("totalDocsExamined", "collectionScans", "indexesUsed", "nReturned")
    for field, work in (("title", [POSTS, 1, []]), ("at", [CATEGORIES, 0, ["at_1"]])):
        stage = {"$lookup": spec | {"foreignField": field, "pipeline": [{"$unset": "cat"}]}}
        shown = explained_pipeline(blog.cats, [stage])["stages"][1]
        assert [shown[name] for name in names] == [*work, CATEGORIES]


@pytest.mark.long
def test_a_query_does_the_same_work_in_every_form(blog):
    blog.command("create", "all_posts", viewOn="posts", pipeline=[])
    rng = random.Random(1)

    def accesses():
        return {row["name"]: row["accesses"]["ops"] for row in blog.posts.aggregate(INDEX_STATS)}

    def work_of(command):
        blog.command("planCacheClear", "posts")
        before, reply = accesses(), blog.command(command)
        if "explain" in command:
            docs = reply["executionStats"]["totalDocsExamined"]
        else:
            docs = blog.system.profile.find_one(sort=[("$natural", -1)])["docsExamined"]
        return [name for name, count in accesses().items() if count > before[name]], docs

    for _ in range(25):
        conditions = {"cat": rng.randrange(6), "at": {"$gt": rng.randrange(POSTS)}, "title": "a8"}
        query = {
            "filter": dict(rng.sample(list(conditions.items()), rng.randrange(3))),
            "sort": rng.choice([None, {"at": -1}, {"_id": 1}, {"title": 1}]),
            "skip": rng.choice([0, 3, 150]),
            "limit": rng.choice([0, 1, 20]),
        }
        query = {name: value for name, value in query.items() if value}
        stages = [{"$match" if name == "filter" else f"${name}": query[name]} for name in query]
        find = {"find": "posts", **query, "batchSize": POSTS + 1}
        aggregate = {"aggregate": "posts", "pipeline": stages, "cursor": {"batchSize": POSTS + 1}}
        union = [{"$unionWith": {"coll": "posts", "pipeline": stages}}]
        forms = [find, aggregate, find | {"find": "all_posts"}]
        forms += [aggregate | {"aggregate": "absent", "pipeline": union}]
        works = [work_of(form) for form in (*forms, {"explain": find}, {"explain": aggregate})]
        assert works == works[:1] * 6, query


def any_of(field, values):
    return {"$or": [{"$eq": [field, {"$literal": value}]} for value in values]}


@pytest.mark.parametrize(
    ("expression", "ids"),
    [
        (any_of("$at", [4]), [4]),
        (any_of("$_id", range(0, 400, 2)), range(0, 400, 2)),
        ({"$and": [any_of("$at", [4, 9]), {"$ne": ["$at", "$$REMOVE"]}]}, [4, 9]),
        ({"$or": [{"$lt": ["$at", 2]}, {"$and": [{"$eq": [7, "$at"]}, "$cat"]}]}, [0, 1, 7]),
        ({"$in": ["$at", [5, 9.0, "x"]]}, [5, 9]),
        ({"$lt": ["$at", {"$toInt": "3"}]}, range(3)),
        ({"$lte": ["$at", {"$subtract": ["$$page.end", 1]}]}, range(4)),
    ],
)
def test_an_expression_reaches_the_index_in_any_spelling(blog, expression, ids):
    found, _, docs = run(blog.posts, [{"$match": {"$expr": expression}}], let={"page": {"end": 4}})
    assert (sorted(post["_id"] for post in found), docs) == (list(ids), len(ids))


@pytest.mark.parametrize(
    "stages",
    [
        [{"$match": {"$expr": {"$and": [{"$size": "$c"}, {"$eq": ["$_id", 0]}]}}}],
        [{"$sort": {"_id": 1}}, {"$limit": 1}],
    ],
)
def test_a_join_runs_only_for_the_documents_that_later_stages_select(blog, stages):
    inner = [{"$match": {"$expr": {"$eq": ["$_id", "$$cat"]}}}]
    lookup = {"$lookup": {"from": "cats", "let": {"cat": "$cat"}, "pipeline": inner, "as": "c"}}
    (post,), _, docs = run(blog.posts, [lookup, *stages])
    assert (post["_id"], post["c"]) == (0, [{"_id": 0, "since": POSTS - 3}])
    assert docs <= 1 + CATEGORIES


def test_a_conjunct_stays_behind_its_guard(blog):
    guarded = {"$and": [{"$gt": ["$n", 1]}, {"$eq": [{"$divide": [4, "$_id"]}, 2]}]}
    stages = [{"$set": {"n": {"$add": ["$_id", 1]}}}, {"$match": {"$expr": guarded}}]
    assert [cat["_id"] for cat in blog.cats.aggregate(stages)] == [2]
