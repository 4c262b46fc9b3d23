"""The answers and the work of queries on which an index or a rewrite can lose."""

from __future__ import annotations

import pytest
from bson import Binary, Int64

from parity.reads import scripts
from parity.simulated import simulated
from psdb_base.errors import Code
from psdb_query.stages.spilling import ExternalSort
from psdb_query.stages.streaming.match import PrefilterStage

COUNT, LOCAL = 5000, 100
EVENTS = [{"_id": n, "k": n % 20, "u": n % 500, "rare": n % 499 == 0} for n in range(COUNT)]
TIMED = [{"_id": n, "t": n, "k": n % 20, "m": n % 5, "a": [n]} for n in range(COUNT)]
RARE = {"$match": {"rare": True}}
VIEWS = {
    "totals": [{"$group": {"_id": "$k", "s": {"$sum": 1}}}],
    "few": [RARE],
    "short": [{"$unset": "rare"}],
    "fragile": [{"$set": {"q": {"$divide": [1, {"$subtract": ["$k", 19]}]}}}, RARE],
    "matched": [
        {"$lookup": {"from": "c", "localField": "k", "foreignField": "_id", "as": "c"}},
        {"$match": {"c": {"$ne": []}}},
    ],
    "scanning": [{"$lookup": {"from": "e", "localField": "k", "foreignField": "no", "as": "c"}}],
    "joining": [{"$lookup": {"from": "e", "pipeline": [RARE], "as": "all"}}],
}
FAILS_FOR_19 = {"$divide": [1, {"$subtract": ["$k", 19]}]}
ORDER_VIEWS = {
    "converted": [{"$set": {"t": {"$toString": "$t"}}}],
    "removed": [{"$unset": "t"}],
    "renamed": [{"$project": {"k": 1, "time": "$t"}}],
    "rerooted": [{"$replaceWith": {"_id": "$_id", "k": "$k", "t": "$t"}}],
    "tied": [{"$sort": {"m": 1}}],
    "unwound": [{"$unset": "t"}, {"$unwind": "$m"}],
}
FIRST_OF_EACH = {"$group": {"_id": "$k", "t": {"$first": "$t"}, "n": {"$sum": 1}}}
SAME_K, ABOVE = {"$eq": ["$k", "$$k"]}, {"$gt": ["$u", "$$i"]}


@pytest.fixture(scope="module", params=[False, pytest.param(True, marks=pytest.mark.long)])
def read(request):
    """Return a function from a collection and stages to their results and their cost."""
    setup = [("admin", {"shardCollection": "d.e", "key": {"_id": "hashed"}})] * request.param
    commands = [
        {"insert": "e", "documents": EVENTS},
        {"createIndexes": "e", "indexes": [{"key": {name: 1}, "name": name} for name in "ku"]},
        {"insert": "timed", "documents": TIMED},
        {"createIndexes": "timed", "indexes": [{"key": {name: 1}, "name": name} for name in "akt"]},
        {"createIndexes": "wide", "indexes": [{"key": {"k": 1, "_id": -1}, "name": "k"}]},
        {"insert": "wide", "documents": [each | {"s": "x" * 20_000} for each in EVENTS[:1000]]},
        {"insert": "c", "documents": [{"_id": n, "k": n % 19} for n in range(LOCAL)]},
        *({"create": name, "viewOn": "e", "pipeline": each} for name, each in VIEWS.items()),
        {"createIndexes": "o", "indexes": [{"key": {"k": 1, "t": -1}, "name": "k"}]},
        {"insert": "o", "documents": TIMED[:600]},
        *({"create": name, "viewOn": "o", "pipeline": each} for name, each in ORDER_VIEWS.items()),
        {"create": "fragile_o", "viewOn": "o", "pipeline": [{"$set": {"t": FAILS_FOR_19}}]},
        {"create": "newest", "viewOn": "o", "pipeline": [FIRST_OF_EACH]},
        {"createIndexes": "tags", "indexes": [{"key": {"a": 1}, "name": "a"}]},
        {"insert": "tags", "documents": [e | {"a": [e["k"], e["k"] + 1]} for e in EVENTS[:600]]},
        {"create": "tagged", "viewOn": "tags", "pipeline": VIEWS["short"]},
    ]
    with simulated(sharded=request.param) as (deployment, _):
        send = scripts.sender(deployment)
        list(scripts.run(send, setup + [("d", each) for each in commands]))

        def aggregate(name, *stages, **options):
            command = {"aggregate": name, "pipeline": list(stages), "cursor": {}, **options}
            rows = scripts.run_measured(
                send, [("d", command)], lambda: scripts.work_and_uses(deployment)
            )
            return next(rows)

        yield aggregate


on_a_member = pytest.mark.parametrize("read", [False], indirect=True)


def where(expression):
    return {"$match": {"$expr": expression}}


def join(name, *stages, **fields):
    inner = {"let": {"i": "$_id", "k": "$k"}, "pipeline": list(stages)} if stages else {}
    return {"$lookup": {"from": name, "as": "j", **inner, **fields}}


def joined_ids(found):
    return [sorted(match["_id"] for match in each["j"]) for each in found]


def rare(condition):
    rows = [each for each in EVENTS if each["rare"]]
    return lambda i: [each["_id"] for each in rows if condition(each, i)]


BY_KEYS, BY_K = (
    {"localField": "keys", "foreignField": "_id"},
    {"localField": "k", "foreignField": "k"},
)
SAME_AND_ABOVE = rare(lambda e, i: e["k"] == i % 19 and e["u"] > i)
GRAPH = {"from": "joining", "startWith": "$_id", "connectFromField": "no", "connectToField": "_id"}
REPEATING = [
    (
        join("totals", where({"$and": [{"$eq": ["$_id", "$$k"]}, {"$gt": ["$s", "$$i"]}]})),
        lambda i: [i % 19],
    ),
    (join("totals", {"$project": {"s": "$$i"}}, **BY_KEYS), lambda i: [i % 19, 19]),
    (join("totals", **BY_KEYS), lambda i: [i % 19, 19]),
    (join("few", where(ABOVE)), rare(lambda e, i: e["u"] > i)),
    (
        join("e", RARE, where({"$or": [SAME_K, {"$eq": ["$u", "$$i"]}]})),
        rare(lambda e, i: e["k"] == i % 19 or e["u"] == i),
    ),
    (
        join("e", RARE, where({"$gt": ["$u", {"$add": ["$$i", 400]}]})),
        rare(lambda e, i: e["u"] > i + 400),
    ),
    (join("e", RARE, where({"$and": [SAME_K, ABOVE]})), SAME_AND_ABOVE),
    (join("e", RARE, where(ABOVE), **BY_K), SAME_AND_ABOVE),
    ({"$graphLookup": GRAPH | {"as": "j"}}, lambda i: [i]),
]


@pytest.mark.parametrize(("stage", "expected"), REPEATING)
def test_a_join_that_repeats_work_changes_to_one_read(read, stage, expected):
    found, cost = read("c", {"$set": {"keys": ["$k", 19]}}, stage)
    assert joined_ids(found) == list(map(expected, range(LOCAL)))
    assert cost["uses", "fullRead"] == 1
    assert cost["documents"] <= (4 if "$graphLookup" in stage else 3) * COUNT + 2 * LOCAL


@pytest.mark.parametrize(("bound", "reads"), [("$$i", 1), (-1, 0)])
def test_a_join_by_equality_reads_all_only_if_it_queries_a_value_again(read, bound, reads):
    counted = where({"$gt": [{"$abs": "$u"}, bound]}), {"$count": "n"}
    found, cost = read("c", join("e", *counted, **BY_K))
    assert found[99]["j"] == [{"n": 200 if reads else 250}]
    assert cost["uses", "fullRead"] == reads


@pytest.mark.parametrize("name", ["e", "short"])
def test_a_join_keeps_its_cheap_queries(read, name):
    following = where({"$gt": ["$_id", "$$i"]}), {"$sort": {"_id": 1}}, {"$limit": 1}
    found, cost = read("c", join(name, *following))
    assert joined_ids(found) == [[i + 1] for i in range(LOCAL)]
    assert cost["documents"] <= 5 * LOCAL


@pytest.mark.parametrize(
    ("stage", "ids"),
    [
        (join("few", where(ABOVE), {"$limit": 2}), [4990, 4491]),
        (join("e", RARE, where(ABOVE), {"$project": {"k": 1}}), list(range(4990, 0, -499))),
        (join("e", RARE, where(ABOVE), localField="keys", foreignField="k"), [998, 499]),
        (join("wide", where(ABOVE), {"$limit": 1}, {"$project": {"k": 1}}, **BY_K), [998]),
    ],
)
@on_a_member
def test_the_matches_of_a_join_keep_the_order_of_its_index(read, stage, ids):
    found, _ = read("c", {"$set": {"k": 18, "keys": [19, 18]}}, stage)
    assert [[match["_id"] for match in each["j"]] for each in found] == [ids] * LOCAL


@on_a_member
def test_a_few_cheap_queries_do_not_pay_for_the_joins_of_a_whole_view(read):
    found, cost = read("c", {"$limit": 8}, join("matched", where({"$lt": ["$_id", "$$i"]})))
    assert joined_ids(found) == [list(range(i)) for i in range(8)]
    assert not cost["uses", "fullRead"]


def test_a_few_cheap_queries_do_not_pay_for_all_large_documents(read):
    following = where({"$gt": ["$_id", "$$i"]}), {"$sort": {"_id": 1}}, {"$limit": 1}
    found, cost = read("c", {"$limit": 12}, join("wide", *following))
    assert joined_ids(found) == [[i + 1] for i in range(12)]
    assert not cost["uses", "prefixCache"]


@pytest.mark.long
def test_a_full_read_involves_no_shard_that_the_queries_leave_alone():
    stage = join("e", where(ABOVE), {"$count": "n"}, **BY_K)
    script = [
        ("admin", {"shardCollection": "d.e", "key": {"k": "hashed"}}),
        ("d", {"insert": "e", "documents": EVENTS[:2000]}),
    ]
    with simulated(sharded=True) as (deployment, _):
        send = scripts.sender(deployment)
        list(scripts.run(send, script))
        query = {"aggregate": "e", "pipeline": [{"$match": {"k": 1}}, stage], "cursor": {}}
        ((found, cost),) = scripts.run_measured(
            send, [("d", query)], lambda: scripts.work_and_uses(deployment)
        )
    assert found[0]["j"] == [{"n": 96}]
    assert cost["uses", "plannedSubqueries"]
    assert not cost["uses", "fullRead"]


def test_a_comparison_with_a_computed_variable_passes_the_join_of_a_view(read):
    found, cost = read("matched", where({"$lt": ["$_id", {"$add": ["$$x", 1]}]}), let={"x": 1})
    assert sorted(each["_id"] for each in found) == [0, 1]
    assert cost["documents"] <= 2 * LOCAL


@pytest.mark.parametrize("first", [[], [{"$sort": {"u": 1}}]])
def test_a_guarded_condition_reduces_the_input_of_a_join(read, first):
    stages = *first, join("timed", localField="_id", foreignField="t"), {"$unwind": "$j"}
    for n in (1, 1, 1, 2, 4):  # a cached pipeline must not keep an earlier constant
        risky = {"$eq": [{"$divide": [4, "$_id"]}, 4 // n]}
        found, cost = read("e", *stages, {"$match": {"j.t": {"$ne": 0}, "$expr": risky}})
        assert [each["_id"] for each in found] == [n]
        assert cost["documents"] <= COUNT + 4
        assert cost["bytes"] < 20_000


def test_indexes_serve_a_pipeline_with_a_copied_condition(read):
    computed, kept = {"$set": {"z": {"$abs": "$k"}}}, {"z": {"$gte": 0}}
    is_next = {"$match": kept | {"$expr": {"$eq": ["$t", {"$add": ["$$i", 1]}]}}}
    found, cost = read("timed", computed, is_next, let={"i": 6})
    assert ([each["t"] for each in found], cost["documents"]) == ([7], 1)
    found, cost = read("c", {"$limit": 2}, join("timed", computed, is_next))
    assert (joined_ids(found), cost["documents"]) == ([[1], [2]], 4)
    is_odd = {"$match": kept | {"$expr": {"$mod": ["$t", 2]}}}
    found, cost = read("timed", {"$sort": {"t": -1}}, computed, is_odd, {"$limit": 2})
    assert [each["t"] for each in found] == [COUNT - 1, COUNT - 3]
    assert cost["documents"] < COUNT / 2


def test_an_operand_of_and_is_not_copied_ahead_of_an_earlier_one(read):
    costly = {"$sum": {"$range": [0, {"$add": ["$_id", 1000]}]}}
    found, cost = read("c", join("c", **BY_K), where({"$and": [{"$in": [-1, "$j.k"]}, costly]}))
    assert found == []
    assert not cost["uses", "prefilterJoins"]


IS_ODD, IS_FIRST = {"$mod": ["$_id", 2]}, {"$eq": ["$k", 1]}


@on_a_member
@pytest.mark.parametrize(
    ("computed", "conditions", "copies"),
    [
        (IS_FIRST, [IS_ODD], False),
        ({"$cond": [IS_FIRST, {"$ifNull": ["$no", True]}, False]}, [IS_ODD, IS_ODD], False),
        ({"$eq": [["$k"], [1]]}, [IS_ODD], True),
        ({"$eq": [{"$abs": "$k"}, 1]}, [IS_ODD], True),
        (IS_FIRST, [{"$divide": [{"$toInt": "$z"}, "$_id"]}, IS_ODD], True),
    ],
)
def test_a_condition_is_copied_only_ahead_of_what_can_fail(read, computed, conditions, copies):
    spec = {"z": True, "$and": [{"$expr": each} for each in conditions]}
    found, cost = read("c", {"$set": {"z": computed}}, {"$match": spec})
    assert [each["_id"] for each in found] == [1, 39, 77]
    assert bool(cost["uses", "prefilterJoins"]) == copies


def test_a_copy_that_selects_an_index_passes_a_cheap_stage(read):
    is_next = {"z": True, "$expr": {"$eq": ["$t", {"$add": ["$$i", 1]}]}}
    found, cost = read("timed", {"$set": {"z": IS_FIRST}}, {"$match": is_next}, let={"i": 0})
    assert ([each["t"] for each in found], cost["documents"]) == ([1], 1)


def test_a_condition_after_a_join_fails_on_a_document_that_its_guard_admits(read):
    guarded = {"j.k": 0, "$expr": {"$eq": [{"$toInt": {"$concat": ["x", {"$type": "$k"}]}}, 1]}}
    answer, cost = read("c", join("c", **BY_K), {"$match": guarded})
    assert answer["code"] == Code.CONVERSION_FAILURE
    assert cost["uses", "prefilterJoins"]


@pytest.mark.parametrize(("count", "reads"), [(5, 0), (50, 0), (400, 1)])
def test_a_few_documents_do_not_pay_for_the_hash_table_of_a_view(read, count, reads):
    stage = join("scanning", localField="_id", foreignField="_id")
    found, cost = read("timed", {"$limit": count}, stage)
    assert joined_ids(found) == [[i] for i in range(count)]
    assert cost["uses", "fullRead"] == reads
    assert cost["documents"] <= 4 * COUNT + 2 * count


def test_subqueries_do_not_repeat_the_unindexed_join_of_a_view(read):
    stage = join("scanning", where({"$lte": ["$_id", "$$i"]}))
    found, cost = read("c", {"$limit": 9}, stage)
    assert joined_ids(found) == [list(range(i + 1)) for i in range(9)]
    assert cost["documents"] < 5 * COUNT


def test_a_computed_variable_stays_behind_a_condition_on_variables(read):
    guard = {"$set": {"z": {"$abs": "$k"}}}, where({"$lt": ["$z", "$$i"]})
    stage = join("c", *guard, where({"$eq": ["$_id", {"$divide": [19, "$$i"]}]}))
    assert joined_ids(read("c", {"$limit": 2}, stage)[0]) == [[], [19]]


@on_a_member
def test_a_broad_range_is_counted_instead_of_queried(read):
    _, cost = read("c", join("few", where(ABOVE)))
    assert cost["documents"] == COUNT + LOCAL


@pytest.mark.long
def test_a_failed_full_read_leaves_the_join_to_its_queries(read):
    found, cost = read("c", join("fragile", where({"$and": [SAME_K, ABOVE]})))
    assert joined_ids(found) == list(map(SAME_AND_ABOVE, range(LOCAL)))
    assert cost["uses", "fullRead"] == 1


def test_a_full_read_aborts_no_transaction(read):
    session = {"lsid": {"id": Binary(bytes(16), 4)}, "txnNumber": Int64(1), "autocommit": False}
    stage = join("fragile", where({"$and": [SAME_K, ABOVE]}))
    found, _ = read("c", {"$limit": 9}, stage, startTransaction=True, **session)
    assert joined_ids(found) == list(map(SAME_AND_ABOVE, range(9)))


@pytest.mark.parametrize("path", ["$_id", "$absent"])
def test_a_join_key_is_evaluated_after_its_guard(read, path):
    guarded = {"$and": [{"$ne": ["$$i", 0]}, {"$eq": [path, {"$divide": [6, "$$i"]}]}]}
    found, _ = read("c", {"$limit": 3}, join("e", where(guarded)))
    assert joined_ids(found) == ([[], [6], [3]] if path == "$_id" else [[]] * 3)


BROAD = where({"$or": [{"$gt": ["$k", 0]}, {"$gt": ["$u", 0]}]})
TOTAL = {"$group": {"_id": None, "n": {"$sum": "$k"}}}


@pytest.mark.parametrize(
    ("stages", "options", "n", "scans"),
    [
        ([BROAD, TOTAL], {}, 47_500, True),
        ([BROAD, {"$count": "n"}], {}, COUNT - 10, True),
        ([{"$match": {"k": 7}}, TOTAL], {}, 1750, False),
        ([{"$match": {"k": {"$gt": 0}}}, TOTAL], {"hint": "k"}, 47_500, False),
        ([{"$match": {"k": {"$gt": 0}}}, {"$limit": 3}, TOTAL], {}, 3, False),
        ([where({"$and": [{"$divide": [1, "$k"]}, {"$gt": ["$k", 0]}]}), TOTAL], {}, 47_500, False),
        ([BROAD, {"$group": {"_id": None, "n": {"$first": "$k"}}}], {}, 1, False),
    ],
)
def test_columns_replace_a_broad_index_scan_if_nothing_shows_it(read, stages, options, n, scans):
    (found,), cost = read("e", *stages, **options)
    assert (found["n"], cost["uses", "broadScans"] > 0) == (n, scans)


def test_the_pages_of_a_projection_have_each_document_once(read):
    stages = {"$project": {"k": 1}}, {"$sort": {"k": -1}}
    pages = [read("e", *stages, {"$skip": at}, {"$limit": 50})[0] for at in range(0, 500, 50)]
    assert len({each["_id"] for page in pages for each in page}) == 500


@pytest.mark.parametrize(
    "shape", [{"$project": {"u": 1, "j": 1}}, {"$unset": "s"}, {"$project": {"u": "$u", "j": 1}}]
)
def test_a_page_behind_a_projection_joins_only_its_own_documents(read, shape):
    stages = join("e", localField="_id", foreignField="_id"), shape, {"$sort": {"u": -1}}
    found, cost = read("wide", {"$limit": 500}, *stages, {"$skip": 1}, {"$limit": 2})
    assert joined_ids(found) == [[498], [497]]
    assert cost["documents"] < 600


def test_a_page_follows_an_index_if_most_documents_match(read):
    found, cost = read(
        "e", {"$match": {"rare": False}}, {"$unset": "k"}, {"$sort": {"_id": 1}}, {"$limit": 2}
    )
    assert [each["_id"] for each in found] == [1, 2]
    assert cost["documents"] < 100


def test_a_page_walks_no_index_for_an_unindexed_filter(read):
    found, cost = read("e", RARE, {"$project": {"k": 1}}, {"$sort": {"_id": -1}}, {"$limit": 2})
    assert [each["_id"] for each in found] == [4990, 4491]
    assert not cost["uses", "sortPushdown"] + cost["uses", "laterSortPushdown"]


@pytest.mark.parametrize("spec", [{"k": {"$lt": 19}}, {"m": 1}])
def test_a_page_without_ties_follows_the_index_of_its_sort(read, spec):
    stages = {"$match": spec}, {"$unset": "k"}, {"$sort": {"t": 1}}, {"$skip": 1}, {"$limit": 2}
    found, cost = read("timed", *stages)
    assert [each["t"] for each in found] == ([1, 2] if "k" in spec else [6, 11])
    assert cost["documents"] < 200


@pytest.mark.parametrize(
    "spec",
    [
        {"t": {"$gt": 9}},
        {"t": {"$mod": [7, 0]}},
        {"$expr": {"$mod": ["$t", 7]}},
        {"t": {"$not": {"$regex": "1.*2.*3|.*9"}}},
    ],
)
def test_pages_with_ties_follow_the_index_of_their_sort(read, spec):
    stages = {"$match": spec}, {"$unset": "a"}, {"$sort": {"k": -1}}
    pages = [read("timed", *stages, {"$skip": at}, {"$limit": 15}) for at in range(0, 150, 15)]
    whole, _ = read("timed", *stages, {"$limit": 150})
    assert [each for found, _ in pages for each in found] == whole
    assert whole[0]["k"] == 19
    assert pages[0][1]["documents"] < COUNT / 10


@pytest.mark.parametrize("distant", [[], [0]])
@pytest.mark.parametrize("field", "kt")
@pytest.mark.parametrize("count", [14, 150])
def test_a_long_page_leaves_its_index_after_the_last_match(read, count, field, distant):
    leading = list(range(COUNT - 1, 0, -20 if field == "k" else -1))[:count]
    unindexed = {"$match": {"$or": [{"t": {"$in": leading + distant}}, {"m": -1}]}}
    stages = unindexed, {"$unset": "a"}, {"$sort": {field: -1}}
    found, cost = read("timed", *stages, {"$limit": 500})
    assert [each["t"] for each in found] == leading + distant
    assert found[:5] == read("timed", *stages, {"$limit": 5})[0]
    assert 0 < cost["keys"] < COUNT / 5


def test_a_repeated_page_without_ties_is_not_planned(read):
    stages = {"$match": {"m": 2}}, {"$unset": "a"}, {"$sort": {"t": 1}}, {"$limit": 2}
    read("timed", *stages)
    found, cost = read("timed", *stages)
    assert [each["t"] for each in found] == [2, 7]
    assert cost["documents"] == 13  # a lookup reads nothing beyond the match after the page


def test_a_page_with_ties_keeps_the_index_of_a_selective_filter(read):
    stages = {"$match": {"u": {"$in": list(range(19, 500, 20))}}}, {"$unset": "rare"}
    found, cost = read("e", *stages, {"$sort": {"k": -1}}, {"$skip": 240}, {"$limit": 20})
    assert len(found) == 10
    assert cost["documents"] < COUNT / 5


def test_the_filtered_pages_of_a_projection_have_each_document_once(read):
    stages = {"$match": {"k": {"$gt": 0}}}, {"$project": {"u": 1}}, {"$sort": {"u": -1}}
    pages = [read("e", *stages, {"$skip": at}, {"$limit": 19})[0] for at in range(0, 190, 19)]
    assert len({each["_id"] for page in pages for each in page}) == 190


@pytest.mark.parametrize("other", [{"$bitsAllClear": 8}, {"$not": {"$type": "string"}}])
def test_one_condition_of_an_element_selects_an_index(read, other):
    found, cost = read("timed", {"$match": {"a": {"$elemMatch": {"$lt": 2, **other}}}})
    assert ([each["t"] for each in found], cost["documents"]) == ([0, 1], 2)


@on_a_member
@pytest.mark.parametrize("view", [*ORDER_VIEWS, "fragile_o"])
def test_a_join_of_a_view_keeps_the_order_of_its_index(read, view):
    stage = join(view, where({"$ne": ["$$i", "$t.no"]}), localField="k", foreignField="k")
    found, cost = read("c", stage, {"$set": {"j": "$j._id"}})
    assert [each["j"] for each in found] == [[*range(n % 19, 600, 20)][::-1] for n in range(LOCAL)]
    assert cost["uses", "fullRead"]


@on_a_member
@pytest.mark.parametrize("field", ["_id", "m"])
def test_a_sort_without_ties_replaces_the_order_of_the_index(read, field):
    stages = where({"$and": [SAME_K, {"$ne": ["$$i", -1]}]}), {"$sort": {field: -1}}
    found, cost = read("c", join("unwound", *stages), {"$set": {"j": "$j._id"}})
    assert [each["j"] for each in found] == [[*range(n % 19, 600, 20)][::-1] for n in range(LOCAL)]
    assert (cost["uses", "fullRead"], cost["uses", "prefixCache"]) == (1, field == "_id")


@on_a_member
def test_the_groups_of_a_view_keep_their_first_document_under_a_sum(read):
    total = {"$group": {"_id": None, "t": {"$sum": "$t"}}}
    found, _ = read("c", join("newest", where({"$eq": ["$_id", "$$k"]}), total))
    assert [each["j"][0]["t"] for each in found] == [580 + n % 19 for n in range(LOCAL)]


@on_a_member
def test_cached_keys_do_not_count_toward_a_full_read(read):
    page = {"$sort": {"_id": -1}}, {"$limit": 2}
    by_fields = join("short", *page, localField="k", foreignField="k")
    for stage in (by_fields, join("short", where(SAME_K), *page)):
        found, cost = read("timed", {"$match": {"k": {"$lt": 3}}}, stage)
        assert joined_ids(found) == [[COUNT - 40 + e["k"], COUNT - 20 + e["k"]] for e in found]
        assert not cost["uses", "fullRead"]


@pytest.mark.parametrize("projection", [{"k": 1}, {"s": 0}, {"k": {"$add": ["$k", 0]}}])
def test_a_find_spills_only_what_its_projection_needs(monkeypatch, projection):
    sizes, add = [], ExternalSort.add
    monkeypatch.setattr(ExternalSort, "add", lambda *given: sizes.append(given[2]) or add(*given))
    wanted = [{"_id": n, "k": n} for n in range(50)]
    script = [
        ("admin", {"setParameter": 1, "internalQueryMaxBlockingSortMemoryUsageBytes": 1500}),
        ("d", {"insert": "c", "documents": [each | {"s": "x" * 10_000} for each in wanted]}),
        ("d", {"find": "c", "sort": {"k": -1}, "projection": projection}),
    ]
    assert scripts.measure(script, sharded=False)[0][0] == wanted[::-1]
    assert 0 < sum(sizes) < 50_000


@on_a_member
def test_a_copied_condition_that_fails_decodes_only_its_own_fields(read, monkeypatch):
    keeps, seen = PrefilterStage.keeps, set()

    def recording(stage, document, env):
        seen.update(document)
        return keeps(stage, document, env)

    monkeypatch.setattr(PrefilterStage, "keeps", recording)
    found, _ = read(
        "timed",
        {"$set": {"valid": {"$toBool": "$m"}, "b": {"$divide": [1, {"$subtract": [4, "$m"]}]}}},
        {"$match": {"valid": True, "$expr": {"$gt": [{"$divide": [4, "$m"]}, 1]}}},
        {"$sort": {"b": -1, "_id": 1}},
        {"$limit": 1},
    )
    assert (found, seen) == ([TIMED[3] | {"valid": True, "b": 1}], {"m"})


@on_a_member
def test_a_full_read_returns_a_match_of_several_values_once(read):
    keys = {"$set": {"keys": ["$k", {"$add": ["$k", 1]}]}}
    found, cost = read("c", keys, join("tagged", localField="keys", foreignField="a"))
    assert joined_ids(found) == [[n for n in range(600) if abs(n % 20 - e["k"]) < 2] for e in found]
    assert cost["uses", "fullRead"]
