"""Runs a script, which is a list of `(database, command)` pairs, and returns its reads' answers.

As a program, it runs a pickled script in the simulator of whichever checkout is on `PYTHONPATH`.
It therefore imports only what released versions have too.
"""

from __future__ import annotations

import cProfile
import pickle
import sys
from collections import Counter
from functools import partial
from math import inf

import bson

from parity.simulated import simulated
from psdb_query.switches import QUERY_OPTIMIZATIONS

DATABASE = "reads"
UNEXPECTED_EXCEPTION = 23000
READS = ("aggregate", "count", "distinct", "find")


def run(send, script):
    """Yield each read's results or error. `send(database, command)` returns a reply."""
    for database, command in script:
        if next(iter(command)) in READS:
            yield _answer(send, database, command)
        else:
            reply = send(database, command)
            assert reply["ok"], (command, reply)
            assert "writeErrors" not in reply, reply


def _answer(send, database, command):
    reply, results = send(database, command), []
    while cursor := reply.get("cursor"):
        results += cursor.get("firstBatch", cursor.get("nextBatch"))
        if not cursor["id"]:
            out = (command.get("pipeline") or [{}])[-1].get("$out")
            return _answer(send, out["db"], {"find": out["coll"]}) if out else results
        name = cursor["ns"].partition(".")[2]
        reply = send(database, {"getMore": cursor["id"], "collection": name})
    if not reply["ok"]:
        return {"code": reply["code"], "errmsg": reply["errmsg"]}
    # As in MongoDB, `distinct` returns null for a missing field only if it reads an index.
    return [reply["n"]] if "n" in reply else [v for v in reply["values"] if v is not None]


def sender(deployment):
    """Return the `send` of a simulated deployment. An internal error becomes an answer."""
    for node in deployment.nodes:
        node.machine.log.expected |= {UNEXPECTED_EXCEPTION}
    client, complete = deployment.client("reader"), deployment.loop.run_until_complete
    return lambda database, command: bson.decode(complete(client.reply_to(database, command)))


def measure(script, sharded, costly=inf, without=()):
    """Return each read's answer, with the documents examined and the bytes between servers.

    A read that examines more than `costly` documents is repeated without each optimization that it
    has used. Its cost then has those counts too, under the keys `("without", name)`.
    """
    with simulated(sharded=sharded) as (deployment, _):
        disable(deployment, list(without))
        send, totals = sender(deployment), partial(work_and_uses, deployment)
        rows = []
        for step in script:
            for answer, cost in run_measured(send, [step], totals):
                used = [key[1] for key in cost if key[0] == "uses"]
                for name in used if cost["documents"] > costly else ():
                    disable(deployment, [*without, name])
                    ((_, other),) = run_measured(send, [step], totals)
                    cost["without", name] = other["documents"]
                    disable(deployment, list(without))
                rows.append((answer, cost))
        return rows


def count_calls(script, sharded):
    """Return each read's answer, and the function calls of a repetition that finds warm caches."""
    with simulated(sharded=sharded) as (deployment, _):
        send, rows = sender(deployment), []
        for step in script:
            for answer in run(send, [step]):
                with cProfile.Profile() as profile:
                    next(run(send, [step]))
                rows.append((answer, sum(entry.callcount for entry in profile.getstats())))
        return rows


def _query_nodes(deployment):
    return {*deployment.primaries, deployment.entry.node}


def disable(deployment, names):
    for node in _query_nodes(deployment):
        node.parameters.set("disabledOptimizations", names)


def work_and_uses(deployment):
    totals = work_of(deployment)
    for node in _query_nodes(deployment):
        uses = node.optimizations.uses()
        totals.update({("uses", name): int(uses[name]) for name in QUERY_OPTIMIZATIONS})
    return totals


def run_measured(send, script, totals):
    """Yield each read's answer, and how much it has increased the counters of `totals()`."""
    cost = Counter()

    def measured(database, command):
        before, reply = totals(), send(database, command)
        if next(iter(command)) in (*READS, "getMore"):
            cost.update(totals() - before)
        return reply

    for answer in run(measured, script):
        yield answer, cost.copy()
        cost.clear()


def work_of(deployment):
    members = deployment.primaries
    return Counter(
        documents=sum(member.operations.counters.docs for member in members),
        keys=sum(member.operations.counters.keys for member in members),
        bytes=sum(map(_traffic, members)) if members[1:] else 0,
        getMore=sum(member.operations.counters.begun.get("getMore", 0) for member in members),
        vectorized=sum(member.optimizations.uses().get("vectorized", 0) for member in members),
    )


def _traffic(member):
    return member.server.traffic.bytes_in + member.server.traffic.bytes_out


if __name__ == "__main__":
    function, *arguments = pickle.load(sys.stdin.buffer)
    pickle.dump(globals()[function](*arguments), sys.stdout.buffer)
