"""The cluster time on the requests and replies of a channel."""

import pytest
from bson.timestamp import Timestamp

from psdb_base.encoding.bson_codec import decode, encode, iterate
from psdb_server.auth.time_proofs import NO_PROOF
from psdb_server.dispatch import replies
from psdb_server.peers.gossip import Gossip
from psdb_wire.frames import CHECKSUM_PRESENT, build_op_msg, parse
from psdb_world.hybrid_clock import HybridClock, timestamp_to_int
from psdb_world.real import RealClock

EARLIER, NOW, LATER = (Timestamp(1_700_000_000, n) for n in (1, 2, 3))
SIGNATURE = {"hash": bytes(20), "keyId": 0}
LOOKALIKE = {"$clusterTime": {"clusterTime": EARLIER}}


def gossiping(**options):
    clock, gossip = HybridClock(RealClock()), Gossip(**options)
    clock.observe(NOW)
    gossip.use(clock)
    return clock, gossip


@pytest.mark.sweep(step=5)
@pytest.mark.parametrize("flags", [0, CHECKSUM_PRESENT])
@pytest.mark.parametrize("document", [{"a": 1}, LOOKALIKE])
@pytest.mark.parametrize("in_body", [True, False])
@pytest.mark.parametrize(
    "given",
    [
        {},
        {"$clusterTime": None},
        {"$clusterTime": {"clusterTime": EARLIER}},
        {"$clusterTime": {"clusterTime": EARLIER, "signature": SIGNATURE}},
        {"$clusterTime": {"signature": SIGNATURE, "clusterTime": EARLIER}},
        {"$clusterTime": {"clusterTime": LATER, "signature": SIGNATURE}},  # not adopted
    ],
)
def test_a_request_gets_the_time_and_keeps_its_documents(given, in_body, document, flags):
    fields = {"insert": "c", **({"documents": [document]} if in_body else {})}
    body = {**fields, **given, "$db": "d"}
    sequences = [] if in_body else [("documents", [encode(document)])]
    request = build_op_msg(7, 0, encode(body), sequences=sequences, flags=flags)
    sent = parse(gossiping()[1].stamp(request, body))
    assert [name for name, *_ in iterate(sent.body)].count("$clusterTime") == 1
    found = decode(sent.body)
    assert found.pop("$clusterTime")["clusterTime"] == NOW
    assert (found, list(sent.sequences), sent.request_id) == ({**fields, "$db": "d"}, sequences, 7)


@pytest.mark.parametrize("is_foreign", [False, True])
def test_only_servers_of_the_cluster_exchange_times(is_foreign):
    clock, gossip = gossiping(is_foreign=is_foreign)
    request = build_op_msg(1, 0, encode({"ping": 1}))
    assert (gossip.stamp(request, {"ping": 1}) == request) is is_foreign
    gossip.observe(replies.success(1, b"", timestamp_to_int(LATER), 0, NO_PROOF))
    assert clock.now == (NOW if is_foreign else LATER)
