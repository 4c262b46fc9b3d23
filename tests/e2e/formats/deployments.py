"""Replica sets and clusters of an earlier release, for the tests of upgrades."""

from __future__ import annotations

from contextlib import closing

from pymongo import MongoClient

from support.forking import PSDB
from support.retries import life_cycle
from support.servers import RawClient, Server


def ask(member, command, db="admin", **arguments):
    with MongoClient(member.uri, directConnection=True) as client:
        return client[db].command(command, **arguments)


def version_of(member):
    return ask(member, "buildInfo")["psdb"]["version"]


def is_primary(member):
    return ask(member, "hello")["isWritablePrimary"]


def write_and_retry(server, key):
    """Run the `findAndModify` commands of one key, and retry those of all lower keys."""
    retries = [pair for lower in range(1, key) for pair in reversed(life_cycle(lower, "retried"))]
    with closing(RawClient(("127.0.0.1", server.port), 60)) as client:
        for command, value in life_cycle(key, "retried") + retries:
            assert client.command(command | {"$db": "shop"})["value"] == value


def start_cluster(stack, release, tmp_path, size=1, flags=()):
    """Start config servers, two routers, and the sets `a` and `b`, which are not added yet.

    The members after the first of a set have a number in their names.
    """

    def start(name, *arguments):
        server = Server([*arguments, *flags], tmp_path / name)
        server.wrapper, server.program = release, ("-P", *PSDB)
        return stack.enter_context(server)

    sets, hosts = {}, {}
    for name, role in [("config", "configsvr"), ("a", "shardsvr"), ("b", "shardsvr")]:
        names = [name, *(f"{name}{n}" for n in range(1, 1 if name == "b" else size))]
        for one in names:
            sets[one] = start(one, role, "--replSet", name, "--dbpath", f"{tmp_path}/{one}")
        rows = [{"_id": n, "host": f"127.0.0.1:{sets[one].port}"} for n, one in enumerate(names)]
        config = {"_id": name, "members": rows, "configsvr": name == "config"}
        ask(sets[name], {"replSetInitiate": config})
        hosts[name] = f"{name}/{','.join(row['host'] for row in rows)}"
    routers = [start(name, "router", "--configdb", hosts["config"]) for name in ("r0", "r1")]
    return sets, hosts, routers


def start_set(stack, release, tmp_path):
    """Start three members of the set `rs0`, and initiate it. Return them and their addresses."""
    members = []
    for path in (tmp_path / name for name in "abc"):
        member = Server(["shardsvr", "--replSet", "rs0", "--dbpath", str(path)], path)
        member.wrapper, member.program = release, ("-P", *PSDB)
        members.append(stack.enter_context(member))
    hosts = [f"127.0.0.1:{member.port}" for member in members]
    rows = [{"_id": n, "host": host} for n, host in enumerate(hosts)]
    ask(members[0], {"replSetInitiate": {"_id": "rs0", "members": rows}})
    return members, hosts


def restart_upgraded(*servers):
    """Stop all the servers, and then start them on this checkout."""
    for server in reversed(servers):
        assert server.stop() == 0
    for server in servers:
        server.wrapper = ()
        server.start()
