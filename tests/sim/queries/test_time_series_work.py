"""The work of reads and of expiry in a time series must not grow with its history."""

from __future__ import annotations

import asyncio
import itertools
from collections import Counter

import pytest
from bson import DatetimeMS

from parity.reads import scripts, series, tester
from parity.reads.migrations import MovingSender
from parity.simulated import simulated
from psdb_store.records.zone_map import ZONE_RECORDS, ZoneMap
from support.thresholds import shrunk

HOSTS, SHORT = 4, 256
"""The series, and the times of the short history. Both end at the same place in a zone."""
DAY_MS = 86_400_000
END_MS = 1000 * DAY_MS
WITH_META = {"timeField": "t", "metaField": "m"}
KINDS = {"series": WITH_META, "without_meta": {"timeField": "t"}, "ordinary": None}


def ago(steps):
    return DatetimeMS(END_MS - 1000 * steps)


def history(steps):
    return [
        {"t": ago(age), "m": {"host": host}, "v": 10 * age + host}
        for age in reversed(range(steps))
        for host in range(HOSTS)
    ]


class Member:
    def __init__(self, deployment):
        self.deployment, self.send = deployment, MovingSender(deployment, [], Counter())

    def run(self, **command):
        """Return the results of a read and its work."""
        script = [(scripts.DATABASE, command)]
        rows = scripts.run_measured(self.send, script, lambda: scripts.work_of(self.deployment))
        return next(rows, None)

    def values(self, name, *stages, **options):
        rows, work = self.run(aggregate=name, pipeline=list(stages), cursor={}, **options)
        assert type(rows) is list, rows
        return [row["v"] for row in rows], work

    def expire(self):
        ttl = self.deployment.primaries[0].ttl
        before = ttl.deleted
        self.deployment.loop.run_until_complete(ttl.sweep())
        return ttl.deleted - before


@pytest.fixture
def member(request):
    options = tester.PAGED if getattr(request, "param", "paged") == "paged" else None
    with simulated(sharded=False, store_options=options) as (deployment, _):
        yield Member(deployment)


LATEST, HOST = {"$sort": {"t": -1}}, {"$match": {"m.host": 2}}
FIRST, LAST = ({"$group": {"_id": "$m.host", "v": {end: "$v"}}} for end in ("$first", "$last"))
TOP = {"$group": {"_id": "$m", "v": {"$top": {"sortBy": {"t": -1}, "output": "$v"}}}}
BY_TIME = [
    ([HOST, {"$match": {"t": {"$gte": ago(2)}}}], [22, 12, 2]),
    ([{"$match": {"t": {"$gt": ago(101), "$lte": ago(100)}}}], [1000, 1001, 1002, 1003]),
    ([{"$match": {"$expr": {"$gte": ["$t", ago(0)]}}}], [0, 1, 2, 3]),
    ([{"$match": {"$expr": {"$gte": ["$t", ago(0)]}}}, {"$limit": 2}], [0, 1]),
    ([LATEST, {"$limit": 5}], [0, 1, 2, 3, 10]),
    ([HOST, LATEST, {"$skip": 1}, {"$limit": 2}], [12, 22]),
    ([{"$match": {"v": {"$gt": 22}}}, LATEST, {"$limit": 1}], [23]),
]
TWO_HOSTS = {"m": {"$in": [{"host": 1}, {"host": 2}]}}
SORTED_GROUPS = [
    ([{"$match": TWO_HOSTS}, LATEST, FIRST], [1, 2]),
    ([{"$sort": {"m": 1, "t": -1}}, FIRST], [0, 1, 2, 3]),
    ([LATEST, FIRST], [0, 1, 2, 3]),
    ([{"$sort": {"t": 1}}, LAST], [0, 1, 2, 3]),
]
LAST_SEEN = {"$group": {"_id": "$m.host", "v": {"$max": "$t"}}}
BY_SERIES = [
    ([LAST_SEEN, {"$set": {"v": {"$toLong": "$v"}}}], [END_MS] * HOSTS),
    ([{"$sort": {"m.host": -1, "t": -1}}, {"$skip": 1}, {"$limit": 2}], [13, 23]),
    ([TOP, {"$sort": {"v": 1}}], [0, 1, 2, 3]),
    ([{"$group": {"_id": "$m.host"}}, {"$set": {"v": "$_id"}}, {"$sort": {"v": 1}}], [0, 1, 2, 3]),
    ([{"$match": {"m.host": 9}}], []),
]
DISTANT_TIMES = ([{"$match": {"t": {"$in": [ago(0), ago(100 * SHORT)]}}}], [0, 1, 2, 3])
READS = {
    "series": BY_TIME + SORTED_GROUPS + BY_SERIES,
    "without_meta": [*BY_TIME, DISTANT_TIMES],
    "ordinary": SORTED_GROUPS,
}


@pytest.mark.parametrize("kind", KINDS)
def test_ten_times_the_history_examines_no_more(member, kind):
    for name, steps in (("short", SHORT), ("long", 10 * SHORT)):
        if KINDS[kind]:
            member.run(create=name, timeseries=KINDS[kind])
        else:
            member.run(createIndexes=name, indexes=[{"key": {"m": 1, "t": 1}, "name": "i"}])
        member.run(insert=name, documents=history(steps))
    member.send.restart()
    for stages, expected in READS[kind]:
        (short, before), (long, work) = (member.values(name, *stages) for name in ("short", "long"))
        assert short == long == expected, stages
        assert work["documents"] <= before["documents"] < HOSTS * SHORT, stages
        assert work["keys"] <= before["keys"], stages


BY_HOST = {"localField": "_id", "foreignField": "m.host"}
SAME_HOST = {"$match": {"$expr": {"$eq": ["$m.host", "$$host"]}}}
SINCE = {"$match": {"$expr": {"$gte": ["$t", "$$since"]}}}
JOINS = [
    (BY_HOST, [LATEST, {"$limit": 2}], [[1, 11], [2, 12]]),
    (BY_HOST, [{"$match": {"t": {"$gte": ago(1)}}}], [[11, 1], [12, 2]]),
    (BY_HOST, [SINCE], [[11, 1], [22, 12, 2]]),
    ({}, [SAME_HOST, LATEST, {"$limit": 1}], [[1], [2]]),
    ({}, [SAME_HOST, SINCE], [[11, 1], [22, 12, 2]]),
]


def joined(member, name, equality, stages):
    let = {"host": "$_id", "since": "$since"}
    lookup = {"from": name, "let": let, "pipeline": stages, "as": "v", **equality}
    return member.values("hosts", {"$lookup": lookup}, {"$set": {"v": "$v.v"}})


def test_a_join_that_bounds_the_time_examines_no_more_of_a_longer_history(member):
    member.run(insert="hosts", documents=[{"_id": n, "since": ago(n)} for n in (1, 2)])
    for name, steps in (("short", SHORT), ("long", 10 * SHORT)):
        member.run(create=name, timeseries=WITH_META)
        member.run(insert=name, documents=history(steps))
    member.run(create="view", viewOn="long", pipeline=[{"$set": {"unit": "C"}}])
    for (*join, expected), name in itertools.product(JOINS, ("long", "view")):
        (short, before), (long, work) = (joined(member, each, *join) for each in ("short", name))
        assert short == long == expected, join
        assert work["documents"] <= before["documents"] < SHORT, join


@pytest.mark.parametrize(
    ("bound", "expected"),
    [([SINCE], [[11, 1], [22, 12, 2]]), ([LATEST, {"$limit": 1}], [[1], [2]])],
)
def test_a_join_fails_only_on_the_series_that_it_needs(member, bound, expected):
    member.run(insert="hosts", documents=[{"_id": n, "since": ago(n)} for n in (1, 2)])
    member.run(create="c", timeseries=WITH_META)
    states = [
        each | {"state": "open" if each["m"]["host"] == 3 else "1"} for each in history(SHORT)
    ]
    member.run(insert="c", documents=states)
    conditions = [{"$gt": [{"$toInt": "$state"}, 0]}, SAME_HOST["$match"]["$expr"]]
    stages = [{"$match": {"$expr": {"$and": conditions}}}, *bound]
    assert joined(member, "c", {}, stages)[0] == expected
    member.run(insert="hosts", documents=[{"_id": 3, "since": ago(3)}])
    with pytest.raises(AssertionError, match="241"):
        joined(member, "c", {}, stages)


def test_a_join_keeps_its_order_beside_a_geospatial_index(member):
    member.run(insert="hosts", documents=[{"_id": 1, "since": ago(45)}])
    member.run(create="c", timeseries=WITH_META)
    member.run(createIndexes="c", indexes=[{"key": {"p": "2dsphere"}, "name": "p"}])
    documents = [each | {"p": [each["v"] // 10 % 20, each["v"] / 1000]} for each in history(SHORT)]
    member.run(insert="c", documents=documents)
    nearby = {"$match": {"p": {"$geoWithin": {"$centerSphere": [[0, 0], 0.02]}}}}
    for bound in (SINCE, {"$match": {"t": {"$gte": ago(45)}}}):
        assert joined(member, "c", BY_HOST, [nearby, bound])[0] == [[411, 401, 211, 201, 11, 1]]


def test_a_join_keeps_its_order_beside_an_index_on_array_elements(member):
    member.run(insert="hosts", documents=[{"_id": 1, "since": ago(3)}])
    member.run(create="c", timeseries=WITH_META)
    member.run(createIndexes="c", indexes=[{"key": {"m.tags.k": 1}, "name": "k"}])
    documents = history(SHORT)
    for each in documents:
        each["m"]["tags"] = [{"k": each["v"] // 10 % 20}]
    member.run(insert="c", documents=documents)
    tagged = {"$match": {"m.tags": {"$elemMatch": {"k": {"$in": [1, 2]}}}}}
    for bound in (SINCE, {"$match": {"t": {"$gte": ago(3)}}}):
        assert joined(member, "c", BY_HOST, [tagged, bound])[0] == [[21, 11]]


def test_a_join_whose_queries_skip_nothing_changes_to_a_full_read(member):
    member.run(insert="hosts", documents=[{"_id": 10 * n} for n in range(50)])
    member.run(create="c", timeseries=WITH_META)
    member.run(insert="c", documents=[each | {"m": {"host": each["v"]}} for each in history(SHORT)])
    values, work = joined(member, "c", {}, [SAME_HOST, {"$match": {"t": {"$lte": ago(0)}}}])
    assert values == [[10 * n] for n in range(50)]
    assert work["documents"] < 3 * HOSTS * SHORT


def test_a_join_into_many_series_changes_to_a_filtered_scan(member):
    hosts, steps = 64, 32
    member.run(insert="hosts", documents=[{"_id": n} for n in range(4)])
    member.run(create="c", timeseries=WITH_META)
    documents = [
        {"t": ago(n // hosts), "m": {"host": n % hosts}, "v": n} for n in range(hosts * steps)
    ]
    member.run(insert="c", documents=documents)
    with shrunk({"psdb_shardsvr.reads.series_scans._SCANNED_PER_SERIES": steps // 2}):
        assert joined(member, "c", BY_HOST, [LATEST, {"$limit": 1}])[0] == [[0], [1], [2], [3]]
    assert scripts.work_and_uses(member.deployment)["uses", "seriesEnds"] == 1


def test_a_page_with_a_tie_breaker_reads_only_the_ends_of_its_series(member):
    member.run(create="c", timeseries=WITH_META)
    member.run(insert="c", documents=history(SHORT))
    find = {"find": "c", "filter": TWO_HOSTS, "sort": {"t": -1, "v": -1}, "limit": 3}
    rows, work = member.run(**find)
    assert [row["v"] for row in rows] == [2, 1, 12]
    assert work["documents"] < 10
    assert member.run(**find, returnKey=True)[0] == [{"m": row["m"], "t": row["t"]} for row in rows]


@pytest.mark.parametrize("also", [{}, {"m": {"$ne": None}}])
def test_unique_metadata_is_searched_for_series_only_once(member, also):
    member.run(create="c", timeseries=WITH_META)
    member.run(insert="c", documents=[each | {"m": {"host": each["v"]}} for each in history(SHORT)])
    stages = HOST, {"$match": also}, {"$sort": {"m": 1, "t": -1}}, FIRST
    (first, searched), (second, work) = (member.values("c", *stages) for _ in range(2))
    assert first == second == [2]
    assert 0 < searched["keys"] - work["keys"] < 10


@pytest.mark.parametrize("stages", [[LAST_SEEN], [LATEST, FIRST], [TOP]])
def test_a_rare_filter_ends_the_search_for_the_ends_of_series_early(member, stages):
    member.run(create="c", timeseries=WITH_META)
    member.run(insert="c", documents=history(4 * SHORT))
    stored, rare = 4 * SHORT * HOSTS, {"$match": {"v": 10 * 2 * SHORT}}
    groups, work = member.values("c", rare, *stages, {"$count": "v"})
    assert groups == [1]
    assert stored < work["documents"] <= 1.02 * stored


@pytest.mark.parametrize(("length", "examined"), [(200, [200, 2400, 2400]), (8, [8] * 3)])
def test_a_series_is_fetched_only_if_that_costs_less_than_its_columns(member, length, examined):
    member.run(create="c", timeseries=WITH_META)
    rows = [{"t": ago(n), "m": {"host": int(n >= length)}, "v": n} for n in range(2400)]
    member.run(insert="c", documents=rows)
    total = {"$group": {"_id": None, "v": {"$sum": "$v"}}}
    for least in examined:  # the first fetch costs less than extracting the columns
        values, work = member.values("c", {"$match": {"m.host": 0}}, total)
        assert values == [sum(range(length))]
        assert least <= work["documents"] < least + 10


@pytest.mark.parametrize("stages", [[], [{"$set": {"unit": "C"}}]])
def test_a_longer_series_is_fetched_if_the_read_returns_its_measurements(member, stages):
    member.run(create="c", timeseries=WITH_META)
    rows = [{"t": ago(n), "m": {"host": int(n >= 60)}, "v": n} for n in range(2400)]
    member.run(insert="c", documents=rows)
    values, work = member.values("c", {"$match": {"m.host": 0}}, *stages)
    assert values == [*range(60)]
    assert work["documents"] < 70


def test_the_queries_of_a_join_fetch_their_series_from_a_long_range(member):
    member.run(create="c", timeseries=WITH_META)
    member.run(insert="c", documents=history(10 * SHORT))
    member.run(insert="one", documents=[{"_id": 1, "since": ago(200)}])
    recent = {"$match": {"$expr": {"$gt": ["$t", "$$since"]}}}
    lookup = {"from": "c", **BY_HOST, "let": {"since": "$since"}, "pipeline": [recent], "as": "v"}
    values, work = member.values("one", {"$lookup": lookup}, {"$set": {"v": {"$size": "$v"}}})
    assert values == [200]
    assert work["documents"] < 220


def test_a_cursor_rechecks_metadata_and_outlives_the_index(member):
    member.run(create="c", timeseries=WITH_META)
    member.run(insert="c", documents=history(2 * SHORT))
    member.run(insert="c", documents=[{"t": ago(n), "m": {"host": HOSTS}} for n in range(8)])
    find = {"find": "c", "filter": {"m.host": HOSTS}, "batchSize": 0}
    assert "SERIES_SCAN" in repr(member.send(scripts.DATABASE, {"explain": find}))
    cursors = [member.send(scripts.DATABASE, find)["cursor"]["id"] for _ in range(2)]

    def rest():
        reply = member.send(scripts.DATABASE, {"getMore": cursors.pop(), "collection": "c"})
        return reply["cursor"]["nextBatch"]

    member.run(dropIndexes="c", index="m_1_t_1")
    assert len(rest()) == 8
    member.run(update="c", updates=[{"q": {}, "u": {"$set": {"m.host": 7}}, "multi": True}])
    assert rest() == []


@pytest.mark.parametrize("level", ["local", "majority"])
def test_a_series_is_read_once_while_updates_move_it_in_the_index(level):
    async def move(client):
        for step in itertools.count(1):
            meta = {"firmware": step * (-1) ** step, "host": HOSTS}
            update = {"q": {"m": latest["m"]}, "u": {"$set": {"m": meta}}, "multi": True}
            await client.command(scripts.DATABASE, {"update": "c", "updates": [update]})
            latest["m"] = meta
            await asyncio.sleep(0.01)

    latest = {"t": ago(0), "m": {"firmware": 0, "host": HOSTS}, "v": HOSTS}
    documents = [each | {"m": {"firmware": 0, **each["m"]}} for each in history(500)]
    recent, hosts = {"$match": {"t": {"$gte": ago(0)}}}, list(range(HOSTS + 1))
    reads = [([recent], hosts), ([recent, {"$count": "v"}], [HOSTS + 1])]
    reads += [([recent, LATEST, FIRST], hosts), ([recent, LATEST, {"$limit": HOSTS + 1}], hosts)]
    with simulated(sharded=False, delay_seconds=0.005) as (deployment, _):
        member, loop = Member(deployment), deployment.loop
        member.run(create="c", timeseries=WITH_META)
        member.run(insert="c", documents=[*documents, latest])
        loop.iteration_seconds = 0.001  # so that a write can arrive during a pause
        moving = loop.create_task(move(deployment.client("writer")))
        with shrunk({"psdb_base.scheduling.pausing.PAUSE_STEPS": 50}):
            for stages, expected in 15 * reads:
                assert member.values("c", *stages, readConcern={"level": level})[0] == expected
        assert moving.cancel()


@pytest.mark.parametrize(
    ("member", "kind"), [("paged", "without_meta"), ("loaded", "series")], indirect=["member"]
)
def test_expiry_reads_only_the_zones_with_expired_measurements(member, kind, monkeypatch):
    now_ms = member.deployment.primaries[0].world.application_ms()
    seconds = (now_ms - END_MS + DAY_MS) // 1000
    late = {"t": DatetimeMS(END_MS - 2 * DAY_MS), "v": -1}
    member.run(create="c", timeseries=KINDS[kind], expireAfterSeconds=seconds)
    member.run(insert="c", documents=[late] * 300 + history(SHORT) + [late] + history(SHORT))
    member.send.restart()
    read, time_of = [], ZoneMap.time_of
    monkeypatch.setattr(ZoneMap, "time_of", lambda *both: read.append(1) or time_of(*both))

    def check_pass(deleted, zones):
        read.clear()
        assert member.expire() == deleted
        assert deleted <= len(read) <= zones * ZONE_RECORDS

    member.run(find="other", readConcern={"level": "snapshot"})  # starts retaining old versions
    time = member.send(scripts.DATABASE, {"insert": "other", "documents": [{}]})["operationTime"]
    check_pass(301, 3)
    check_pass(0, 0)
    expired, snapshot = {"$match": {"t": late["t"]}}, {"level": "snapshot", "atClusterTime": time}
    assert member.values("c", expired, readConcern=snapshot)[0] == [-1] * 301
    assert member.values("c", expired)[0] == []
    member.send.restart()
    check_pass(0, 0)
    member.run(insert="c", documents=[late])
    check_pass(1, 1)
    assert member.run(count="c")[0] == [2 * HOSTS * SHORT]


def test_the_zones_of_deleted_measurements_are_dropped(member):
    member.run(create="c", timeseries=WITH_META)
    member.run(insert="c", documents=history(SHORT))
    member.run(update="c", updates=[{"q": {}, "u": {"$set": {"m.site": 1}}, "multi": True}])
    member.run(delete="c", deletes=[{"q": {"v": {"$ne": 1000}}, "limit": 0}])
    collection = member.deployment.primaries[0].engine.collection(scripts.DATABASE, "c")
    while collection.tombstones:
        member.deployment.loop.run_until_complete(asyncio.sleep(60))
    assert [zone.count for zone in collection.zone_map.zones.values()] == [1]


@pytest.mark.long
def test_generated_reads_are_the_same_without_each_switch():
    uses = Counter()
    assert tester.compare_series(0, uses)[1] == []
    assert all(uses[name] for name in series.SWITCHES)
