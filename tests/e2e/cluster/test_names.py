"""Real servers, glibc's resolver and a private name server that is stale, slow or silent."""

from __future__ import annotations

import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest
from pymongo import MongoClient

from e2e.cluster.name_server import DnsNetwork
from e2e.cluster.namespaces import ip, why_not
from support.waiting import wait_until

pytestmark = [pytest.mark.changes_network, pytest.mark.external, pytest.mark.timeout(300)]


def service(role, *flags):
    return {"command": ["psdb", role, "--port", "27017", "--bind_ip_all", *flags]}


SERVICES = dict.fromkeys("abc", service("shardsvr", "--replSet", "rs0")) | {
    "other": service("shardsvr", "--replSet", "other"),
    "config": service("configsvr"),
    "router": service("router", "--configdb", "config.test:27017"),
}


@pytest.fixture
def network(tmp_path):
    if reason := why_not():
        pytest.skip(reason)
    with DnsNetwork(tmp_path, SERVICES) as made:
        yield made


def ask(server, command, db="admin"):
    with MongoClient(server.address, directConnection=True) as client:
        return client[db].command(command)


def start(*servers):
    for server in servers:
        server.log.unlink(missing_ok=True)
        server.start()
    for server in servers:
        server.wait_answers()


def initiate(network, name="rs0", names="abc"):
    """Start a set in which only the first member is electable, and return the members."""
    members = [network[one] for one in names]
    start(*members)
    rows = [
        {"_id": n, "host": f"{one}.test", "priority": int(not n)} for n, one in enumerate(names)
    ]
    ask(members[0], {"replSetInitiate": {"_id": name, "members": rows}})
    write(members[0], len(members))
    return members


def write(primary, w):
    wait_until(lambda: ask(primary, "hello")["isWritablePrimary"], "a primary", seconds=60)
    concern = {"w": w, "wtimeout": 60_000}
    reply = ask(primary, {"insert": "c", "documents": [{}], "writeConcern": concern}, "db")
    assert (reply["n"], reply.get("writeConcernError")) == (1, None)


def wait_for_findings(member, *expected):
    def found():
        rows = ask(member, "replSetGetStatus").get("findings", ())
        return tuple((row["kind"], row["member"]) for row in rows)

    wait_until(lambda: found() == expected, f"the findings are {expected}", seconds=90)


def restart_exchanged(network, one, other):
    one.kill()
    other.kill()
    network.exchange_ips(one, other)
    start(one, other)


def test_another_sets_primary_takes_a_secondarys_address(network):
    (a, b, c), (other,) = initiate(network), initiate(network, "other", ["other"])
    restart_exchanged(network, c, other)
    for member in (a, b):
        wait_for_findings(member, ("wrongServer", "c.test:27017"))
    write(a, 2)
    network.update_records()
    write(a, 3)
    write(other, 1)


def test_both_secondaries_restart_with_each_others_addresses(network):
    a, b, c = initiate(network)

    def hosts():
        return [row["host"][0] for row in ask(a, "replSetGetConfig")["config"]["members"]]

    restart_exchanged(network, b, c)
    wait_until(lambda: hosts() == list("acb"), "the members are found", seconds=60)
    network.update_records()
    wait_until(lambda: hosts() == list("abc"), "the names are resolved again", seconds=60)
    write(a, 3)
    wait_for_findings(a)


def test_a_dead_members_unanswered_name_delays_no_write(network):
    a, _, c = initiate(network)
    start(network["config"], router := network["router"])
    ask(router, {"addShard": "rs0/a.test:27017"})
    ask(router, {"insert": "c", "documents": [{}]}, "routed")
    network.unanswered.add("c")
    c.kill()
    wait_for_findings(a, ("unresolvedName", "c.test:27017"))
    # Each blocked insert needs a new connection from the router, and so a lookup.
    ask(a, {"fsync": 1, "lock": True})
    with ThreadPoolExecutor(20) as pool:
        insert = {"insert": "c", "documents": [{}]}
        replies = [pool.submit(ask, router, insert, "routed") for _ in range(20)]
        try:
            wait_until(lambda: ask(router, "connPoolStats")["totalInUse"] >= 20, "all are sent")
        finally:
            ask(a, "fsyncUnlock")
    assert [reply.result()["n"] for reply in replies] == [1] * 20


def test_the_first_name_server_is_down(network):
    network.use_name_servers(2, 1)
    members = initiate(network)
    for member in members:
        member.kill()
    start(*members)
    write(members[0], 3)


def test_each_name_also_has_an_unreachable_ipv6_address(network):
    for number, name in enumerate("abc", 1):
        network.records[name].append(f"2001:db8::dead:{number}")
        try:
            own = f"2001:db8::{number}/64"
            ip("addr", "add", own, "dev", "eth0", "nodad", inside=network[name].namespace)
        except subprocess.CalledProcessError:
            pytest.skip("this kernel has no IPv6")
    wait_for_findings(initiate(network)[0])
