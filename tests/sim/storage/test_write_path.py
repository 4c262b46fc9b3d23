"""One edit of `WriteTarget.check` adds a rule that every kind of write obeys."""

from __future__ import annotations

import inspect
import textwrap

import pytest
from bson import DEFAULT_CODEC_OPTIONS
from bson.int64 import Int64

from parity.simulated import SimulatedClient, simulated
from psdb_shardsvr.writes import target
from support.thresholds import shrunk

CODE = 424242
RULE = f"""
            if b"forbidden" in raw:
                raise MongoError({CODE}, "the new rule")"""
THRESHOLDS = {
    "psdb_base.encoding.wide_documents._PIECE_BYTES": 1000,
    "psdb_base.scheduling.pausing.LARGE_BYTES": 4000,
    "psdb_server.dispatch.templates.LEARN_EVERY": 1,
    "psdb_shardsvr.writes.statements._BATCHED_MIN": 2,
}
LARGE = {"padding": "x" * 5000}
WIDE = {f"field{n}": n for n in range(500)}
TRANSACTION = {"txnNumber": Int64(1), "autocommit": False, "startTransaction": True}


def insert(*documents):
    return {"insert": "c", "documents": list(documents)}


def update(*changes, query=None, **options):
    statements = [
        {"q": {"_id": n} if query is None else query, "u": u, **options}
        for n, u in enumerate(changes)
    ]
    return {"update": "c", "updates": statements}


def output(fields, stage):
    return {"aggregate": "source", "pipeline": [{"$set": fields}, stage], "cursor": {}}


def writes(v, n):
    """Return commands that store the field `v`, with the optimization that each can use."""
    change, new = {"$set": {"v": v}, "$inc": {"n": 1}}, {"_id": 10 * n, "v": v}
    return {
        "insert": (insert(new), "fastPath"),
        "insert many": (insert(new, {"_id": 10 * n + 1}), "bulkInsert"),
        "insert large": (insert(new | LARGE), "slicedWrites"),
        "insert wide": (insert(new | WIDE), "wideDocuments"),
        "update": (update(change), "fastPath"),
        "update statements": (update(change, change), "statementBatches"),
        "update many": (update(change, query={}, multi=True), "updateBatches"),
        "update pipeline": (update([{"$set": {"v": v}}]), None),
        "replace large": (update({"v": v} | LARGE), "slicedWrites"),
        "findAndModify": (
            {"findAndModify": "c", "query": {"_id": 0}, "update": change},
            "fastPath",
        ),
        "upsert": (update(change, query={"_id": 10 * n}, upsert=True), None),
        "upsert statements": (update(change, change, query={"_id": 10 * n}, upsert=True), None),
        "transaction insert": (insert(new) | TRANSACTION, None),
        "transaction update": (update(change, change) | TRANSACTION, "statementBatches"),
        "merge matched": (output({"v": v}, {"$merge": "c"}), None),
        "merge new": (output(new, {"$merge": "c"}), None),
        "out": (output({"v": v}, {"$out": "c"}), "bulkInsert"),
    }


@pytest.fixture
def _new_rule(monkeypatch):
    source = textwrap.dedent(inspect.getsource(target.WriteTarget.check))
    names = dict(vars(target))
    exec(source.replace("\n        try:", f"\n        try:{RULE}"), names)
    monkeypatch.setattr(target.WriteTarget, "check", names["check"])


@pytest.mark.sweep("validated")
@pytest.mark.usefixtures("_new_rule")
@pytest.mark.parametrize(
    "options", [{}, {"validator": {"absent": None}}], ids=["plain", "validated"]
)
def test_a_new_rule_applies_to_every_kind_of_write(options):
    with shrunk(THRESHOLDS), simulated(sharded=False) as (deployment, _):
        client, (member,) = SimulatedClient(deployment), deployment.primaries

        def run(body, session=None):
            return client["d"].command(body, codec_options=DEFAULT_CODEC_OPTIONS, session=session)

        def error_of(body):
            session = client.start_session() if "autocommit" in body else None
            reply = run(body, session)
            if session:
                ending = {"abortTransaction": 1, "txnNumber": Int64(1), "autocommit": False}
                client["admin"].command(
                    ending, codec_options=DEFAULT_CODEC_OPTIONS, session=session
                )
            return reply.get("writeErrors", [reply])[0].get("code")

        run({"insert": "source", "documents": [{"_id": 0}, {"_id": 1}]})
        for kind, (forbidden, optimization) in writes("forbidden", 9).items():
            run({"drop": "c"})
            run({"create": "c", **options})
            run(insert({"_id": 0}, {"_id": 1}))
            before = member.optimizations.uses()
            assert [error_of(writes("allowed", n)[kind][0]) for n in (1, 2, 3)] == [None] * 3, kind
            assert (
                not optimization or member.optimizations.uses()[optimization] > before[optimization]
            ), kind
            assert error_of(forbidden) == CODE, kind
            assert run({"count": "c", "query": {"v": "forbidden"}})["n"] == 0, kind
