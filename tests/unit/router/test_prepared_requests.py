"""What the router sends to shards for repeated requests."""

import pytest
from bson.binary import Binary

from psdb_base.documents.repeated_names import keep_last
from psdb_base.encoding.bson_codec import decode, encode, iterate
from psdb_query.context import DEFAULT_CONTEXT
from psdb_query.pipeline_compiler import compile_pipeline
from psdb_query.pipeline_split import split_pipeline
from psdb_server.optimizations import DISABLED, Optimizations
from psdb_server.peers.messages import as_forwarded
from psdb_server.prepared.compiler import Compiler
from psdb_server.prepared.parts import PreparedParts
from psdb_wire.frames import CHECKSUM_PRESENT, build_op_msg, parse

SESSION = {"id": Binary(bytes(range(16)), 4)}
OWNED = SESSION | {"uid": bytes(range(32))}


@pytest.mark.parametrize("flags", [0, CHECKSUM_PRESENT])
@pytest.mark.parametrize("has_session", [False, True])
@pytest.mark.parametrize("spec", [{"a": 1}, {"lsid": SESSION}])
def test_the_owned_session_replaces_that_of_the_client(spec, has_session, flags):
    body = {"find": "c", "filter": spec, **({"lsid": SESSION} if has_session else {}), "$db": "d"}
    sequences = [("documents", [encode({"lsid": SESSION})])]
    message = parse(build_op_msg(7, 0, encode(body), sequences=sequences, flags=flags))
    message.overrides, message.has_session = {"lsid": OWNED}, has_session
    sent = parse(as_forwarded(message))
    assert (keep_last(decode(sent.body)), sent.sequences) == (body | {"lsid": OWNED}, sequences)
    if "lsid" not in spec:
        assert [name for name, *_ in iterate(sent.body)].count("lsid") == 1


@pytest.mark.parametrize(
    "rest",
    [
        lambda n: [],
        lambda n: [{"$group": {"_id": "$b", "n": {"$sum": 1}}}, {"$match": {"n": {"$gt": n}}}],
        lambda n: [{"$sort": {"b": 1}}, {"$limit": 3}, {"$match": {"c": n}}, {"$count": "n"}],
        lambda n: [{"$group": {"_id": "$b"}}, {"$group": {"_id": None, "n": {"$sum": 1}}}],
    ],
)
def test_a_pipeline_is_split_once_for_each_shape(rest):
    compiler = Compiler(Optimizations({DISABLED: []}), PreparedParts(), DEFAULT_CONTEXT)
    derived = []
    for n in range(3):
        spec = [{"$match": {"a": n}}, *rest(n)]
        cached = compiler.pipeline(spec, "d", "c", "top")
        split = split_pipeline(cached)
        fresh = split_pipeline(compile_pipeline(spec, DEFAULT_CONTEXT))
        assert split.shard_pipeline == fresh.shard_pipeline
        assert (split.explain(), split.merger.spec) == (fresh.explain(), fresh.merger.spec)
        derived.append(cached.derived["split ()"])
    assert derived[0] is derived[1] is derived[2]
