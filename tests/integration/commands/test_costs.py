"""The cost of a request depends on its length, never on the magnitude of a number in it.

Each row is a short request with a huge number. Work proportional to that number would block all
clients, so the request must finish quickly or be interrupted by `maxTimeMS`. Add a row for every
new operator that takes a count, a position or an exponent.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

import pytest
from bson import Decimal128
from bson.datetime_ms import DatetimeMS
from bson.int64 import Int64

from support import processes
from support.servers import RawClient, Server

Doc = dict[str, Any]

SECONDS_MAX: Final = 15.0
"""The CPU time limit for one request. Most take a few milliseconds."""
INT: Final = 2**31 - 1
LONG: Final = Int64(2**62)
HUGE: Final = Decimal128("1E+6000")
TINY: Final = Decimal128("1E-6000")
DAY: Final = DatetimeMS(0)


def find(condition: Doc, **more: Any) -> Doc:
    return {"find": "c", "filter": condition, **more}


def aggregate(*stages: Doc) -> Doc:
    return {"aggregate": "c", "pipeline": list(stages), "cursor": {}}


def value(expression: Doc) -> Doc:
    return aggregate({"$project": {"x": expression}})


def update(change: Any) -> Doc:
    return {"update": "c", "updates": [{"q": {"_id": 1}, "u": change}]}


def explain(command: Doc) -> Doc:
    return {"explain": command, "verbosity": "executionStats"}


def bucket(number: Any, granularity: str) -> Doc:
    auto = {"groupBy": {"$literal": number}, "buckets": INT, "granularity": granularity}
    return aggregate({"$bucketAuto": auto})


def densify(field: str, **span: Any) -> Doc:
    return aggregate({"$densify": {"field": field, "range": span}}, {"$count": "n"})


def window(**bounds: Any) -> Doc:
    field = "d" if "unit" in bounds else "a"
    output = {"x": {"$sum": "$a", "window": bounds}}
    return aggregate({"$setWindowFields": {"sortBy": {field: 1}, "output": output}})


FAR: Final = {"$range": [0, 3_000_000]}
ENDLESS: Final = {"$sum": {"$map": {"input": FAR, "in": {"$size": FAR}}}}
SORTED: Final = {"$sortArray": {"input": FAR, "sortBy": -1}}
ROWS: Final[dict[str, tuple[Doc, int]]] = {
    # filters
    "bits: position": (find({"a": {"$bitsAnySet": [INT]}}), 0),
    "bits: position, explained": (explain(find({"a": {"$bitsAnySet": [INT]}})), 0),
    "bits: many positions": (find({"a": {"$bitsAllClear": [INT - i for i in range(50_000)]}}), 0),
    "bits: many nodes": (find({"$or": [{"a": {"$bitsAllClear": [INT]}}] * 5000}), 0),
    "bits: long mask, explained": (explain(find({"a": {"$bitsAllSet": b"\xff" * 2**20}})), 0),
    "decimal compared": (find({"a": {"$lt": HUGE, "$gt": TINY}}), 0),
    "decimal in": (find({"a": {"$in": [HUGE, TINY]}}), 0),
    "decimal mod": (find({"a": {"$mod": [HUGE, 0]}}), 2),
    "path with a long number": (find({"many." + "9" * 100_000: 1}), 0),
    "sort by a long number": (find({}, sort={"many." + "9" * 10_000: 1}), 0),
    "multipleOf tiny": (find({"$jsonSchema": {"properties": {"a": {"multipleOf": TINY}}}}), 0),
    "multipleOf huge": (find({"$jsonSchema": {"properties": {"a": {"multipleOf": HUGE}}}}), 0),
    "regex: nested counts": (find({"s": {"$regex": "((a{1000}){1000}){1000}"}}), 51091),
    "regex: nested options": (find({"s": {"$regex": "(a{0,60000}){0,60000}b"}}), 51091),
    "regex: long count": (find({"s": {"$regex": "a{99999999999}"}}), 51091),
    "regex: largest count": (find({"s": {"$regex": "a{65535}"}}), 0),
    # updates
    "set far position": (update({"$set": {"many.2000000000": 1}}), 34),
    "set long position": (update({"$set": {"many." + "9" * 10_000: 1}}), 28),
    "push at position": (update({"$push": {"many": {"$each": [1], "$position": LONG}}}), 0),
    "increment by decimal": (update({"$inc": {"b": HUGE}}), 0),
    # expressions
    "range": (value({"$size": {"$range": [0, INT]}}), 146),
    "zip": (value({"$size": {"$zip": {"inputs": [{"$range": [0, INT]}]}}}), 146),
    "slice": (value({"$slice": ["$many", INT, INT]}), 0),
    "pow": (value({"$pow": [2, LONG]}), 0),
    "pow of one": (value({"$pow": [-1, LONG]}), 0),
    "pow of decimals": (value({"$pow": [Decimal128("1.1"), HUGE]}), 0),
    "exp": (value({"$exp": HUGE}), 0),
    "sin": (value({"$sin": HUGE}), 0),
    "mod of decimals": (value({"$mod": [HUGE, TINY]}), 0),
    "round": (value({"$round": [HUGE, 100]}), 0),
    "decimal to int": (value({"$toInt": HUGE}), 241),
    "decimal to long": (value({"$toLong": HUGE}), 241),
    "decimal to string": (value({"$toString": HUGE}), 0),
    "decimal to date": (value({"$toDate": HUGE}), 241),
    "text to decimal": (value({"$toDecimal": "1E+999999999"}), 241),
    "text to int": (value({"$toInt": "1" * 100_000}), 241),
    "substring": (value({"$substrBytes": ["$s", 0, LONG]}), 0),
    "trim": (value({"$trim": {"input": "a" * 400_000, "chars": "b" * 4095 + "a"}}), 0),
    "trim by too many": (value({"$trim": {"input": "a", "chars": "b" * 400_000}}), 12066800),
    "add years": (value({"$dateAdd": {"startDate": DAY, "unit": "year", "amount": LONG}}), 5976500),
    "truncate": (value({"$dateTrunc": {"date": DAY, "unit": "month", "binSize": LONG}}), 5439006),
    "loop in a loop": ({**value(ENDLESS), "maxTimeMS": 500}, 50),
    "long array sorted": ({**value({"$size": SORTED}), "maxTimeMS": 200}, 50),
    "long array summed": ({**value({"$sum": FAR}), "maxTimeMS": 200}, 50),
    "long array hashed": (value({"$toHashedIndexKey": FAR}), 10334),
    "long array in let": ({**find({}), "let": {"x": {"$setUnion": [FAR, FAR]}}}, 0),
    # stages
    "sample": (aggregate({"$sample": {"size": LONG}}), 0),
    "skip and limit": (aggregate({"$sort": {"a": 1}}, {"$skip": LONG}, {"$limit": LONG}), 0),
    "buckets": (aggregate({"$bucketAuto": {"groupBy": "$a", "buckets": INT}}), 0),
    "buckets of powers, huge": (bucket(HUGE, "POWERSOF2"), 0),
    "buckets of powers, tiny": (bucket(TINY, "POWERSOF2"), 0),
    "buckets of a series": (bucket(HUGE, "E192"), 0),
    "densify numbers": (densify("a", step=Int64(1), bounds=[Int64(0), LONG]), 5897900),
    "densify dates": (
        densify("d", step=1, unit="millisecond", bounds=[DAY, DatetimeMS(2**50)]),
        5897900,
    ),
    "window of documents": (window(documents=[-INT, INT]), 0),
    "window of decimals": (window(range=[Decimal128("-1E+6000"), HUGE]), 0),
}


@pytest.fixture(scope="module")
def own_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    """Provide a private server, so that a stall does not block other tests."""
    with Server.up(tmp_path_factory.mktemp("costs") / "data") as running:
        client = RawClient(("127.0.0.1", running.port))
        documents = [
            {"_id": 1, "a": 5, "b": 1, "d": DAY, "many": [1, 2, 3], "s": "a" * 100},
            {"_id": 2, "a": 7.5, "d": DatetimeMS(10**12), "many": [1, 2, 3], "s": "b"},
        ]
        client.command({"insert": "c", "documents": documents, "$db": "costs"})
        yield running


def processor_seconds(server: Server) -> float:
    assert server.process is not None
    times = processes.inspect(server.process.pid).cpu_times()
    return times.user + times.system


@pytest.mark.long
@pytest.mark.parametrize("name", ROWS)
def test_a_huge_number_does_not_stall(own_server: Server, name: str) -> None:
    command, code = ROWS[name]
    client = RawClient(("127.0.0.1", own_server.port), 100)
    before = processor_seconds(own_server)
    client.command({"hello": 1, "$db": "admin"})
    patience_ms = command.get("maxTimeMS", 60_000)
    reply = client.command({**command, "maxTimeMS": patience_ms, "$db": "costs"})
    failure = reply.get("writeErrors", [reply])[0]
    assert failure.get("code", 0) == code, failure
    assert processor_seconds(own_server) - before < SECONDS_MAX
