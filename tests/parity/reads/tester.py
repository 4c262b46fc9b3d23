"""Compares generated reads, in random placements, with a reference that optimizes nothing.

    PYTHONPATH=tests python -m parity.reads.tester --first 1000 --count 300

The reference is one member with every switch off, and optionally MongoDB too. With `--release`, it
is another checkout in the same placement, which must not have done much less work.
"""

from __future__ import annotations

import argparse
import os
import pickle
import random
import subprocess
import sys
from collections import Counter
from contextlib import nullcontext
from pathlib import Path

from parity.reads import scripts
from parity.reads.migrations import MovingSender
from parity.reads.queries import UNORDERED
from parity.reads.scenarios import Scenario
from parity.seeds import run_seeds
from parity.servers import MongoDB
from parity.simulated import simulated
from psdb.compat.cases import Topology
from psdb_query.switches import QUERY_OPTIMIZATIONS
from psdb_server.optimizations import DISABLED, SWITCHES
from support.mongodb import find_mongod
from support.thresholds import draw_thresholds, shrunk

SLACK = {"documents": 50, "bytes": 4000}
"""A read may cost twice as much as in the release, plus this."""
OF_READS = (
    "psdb_query",
    "psdb_router.pipelines",
    "psdb_shardsvr.p",
    "psdb_shardsvr.reads",
    "psdb_shardsvr.sharding.orphan_mask",
)
"""The prefixes of the thresholds to shrink. Those of storage would only slow the setup down."""


def compare(seed, uses, mongodb=None):
    """Return the number of cases and the differences. Add the subject's optimizations to `uses`."""
    scenario, rng = Scenario(seed), random.Random(f"switches {seed}")
    references = {"the reference": _reference(scenario)}
    if mongodb is not None:
        references["MongoDB"] = _on_mongodb(mongodb.client, scenario)
    drawn = {} if scenario.is_large or rng.random() < 0.3 else draw_thresholds(rng)
    thresholds = {name: value for name, value in drawn.items() if name.startswith(OF_READS)}
    parameters = {DISABLED: rng.sample(sorted(SWITCHES), rng.choice([0, 0, 0, 5]))}
    with shrunk(thresholds), simulated(sharded=scenario.sharded, parameters=parameters) as running:
        subject = running[0]
        actual = list(scripts.run(MovingSender(subject, scenario.moves, uses), scenario.placed))
        for node in subject.primaries + [subject.entry.node] * scenario.sharded:
            uses.update(node.optimizations.uses())
    return len(actual), [
        _describe(scenario, at, name, expected[at], answer)
        for at, answer in enumerate(actual)
        for name, expected in references.items()
        if not _agree(scenario, at, expected[at], answer)
        and not (name == "MongoDB" and _meets_bug_of_mongodb(scenario, scenario.queries[at]))
    ]


def _meets_bug_of_mongodb(scenario, query):
    """Recognize the `$in` that ignores a collation; see docs/reference/differences-appendix.md."""
    return scenario.is_caseless(query) and "{'$expr': {'$in'" in repr(query.command)


def _reference(scenario):
    with simulated(sharded=False, parameters={DISABLED: sorted(SWITCHES)}) as (deployment, _):
        return list(scripts.run(scripts.sender(deployment), scenario.plain))


def _on_mongodb(client, scenario):
    client.drop_database(scripts.DATABASE)
    with client.start_session() as session:

        def send(database, command):
            return client[database].command(command, check=False, session=session)

        return list(scripts.run(send, scenario.plain))


def compare_with_release(seed, checkout, totals):
    """Compare answers and costs with a checkout's, wherever the reference confirms its answer."""
    scenario, differences = Scenario(seed), []
    roots = ("tests", ".", "lib", "router", "shardsvr", "configsvr")
    output = subprocess.check_output(
        [sys.executable, scripts.__file__],
        input=pickle.dumps((scenario.placed, scenario.sharded)),
        env=os.environ | {"PYTHONPATH": os.pathsep.join(str(checkout / root) for root in roots)},
    )
    ours = scripts.measure(scenario.placed, scenario.sharded)
    rows = zip(pickle.loads(output), ours, _reference(scenario), strict=True)
    for at, ((old, old_cost), (new, cost), right) in enumerate(rows):
        if _agree(scenario, at, old, new):
            totals.update(cost + Counter({f"{name} before": n for name, n in old_cost.items()}))
            if any(cost[name] > 2 * old_cost[name] + slack for name, slack in SLACK.items()):
                differences.append(_describe(scenario, at, "the release", old_cost, cost))
        elif _agree(scenario, at, right, new):
            totals["corrected answers"] += 1
        else:
            differences.append(_describe(scenario, at, "the release", old, new))
    return len(ours), differences


def _agree(scenario, at, expected, actual):
    if isinstance(expected, dict) and isinstance(actual, dict):
        return expected["code"] == actual["code"] != 1  # an internal error is never right
    query = scenario.queries[at]
    # Any of the strings that a collation equates may represent a group.
    text = (lambda value: repr(value).lower()) if scenario.is_caseless(query) else repr
    return repr(expected) == repr(actual) or (
        _canonical(expected, text, query.ordered) == _canonical(actual, text, query.ordered)
    )


def _canonical(value, text, is_ordered):
    """Return a value's text, without the orders of fields and of unordered arrays."""
    if type(value) is dict:
        fields = (f"{n}: {_canonical(v, text, n != UNORDERED)}" for n, v in value.items())
        return f"{{{', '.join(sorted(fields))}}}"
    if type(value) is list:
        elements = [_canonical(each, text, True) for each in value]
        return f"[{', '.join(elements if is_ordered else sorted(elements))}]"
    return text(value) + type(value).__name__


def _describe(scenario, at, name, expected, actual):
    query = scenario.queries[at]
    texts = [_canonical(each, repr, query.ordered) for each in (expected, actual)]
    start = max(
        0, next((n for n, (a, b) in enumerate(zip(*texts, strict=False)) if a != b), 0) - 150
    )
    wanted, got = (text[start : start + 300] for text in texts)
    return (
        f"query {at}: {query.command}\n  on {scenario.descriptions[at]}\n"
        f"  {name}: {wanted}\n  PSDB: {got}"
    )


def main(arguments, *, needs_all=True):
    parser = argparse.ArgumentParser(add_help=False)
    parser.add_argument("--mongodb", action="store_true")
    parser.add_argument("--release", type=Path)
    (options, arguments), counts = parser.parse_known_args(arguments), Counter()
    if options.release:
        if not (options.release / "shardsvr").is_dir():
            parser.error(f"{options.release} is not a checkout of PSDB")
        failed = run_seeds(
            __doc__, arguments, lambda seed: compare_with_release(seed, options.release, counts)
        )
        print("Totals:", dict(counts))
        return int(failed)
    with MongoDB(Topology.STANDALONE, find_mongod()) if options.mongodb else nullcontext() as other:
        failed = run_seeds(__doc__, arguments, lambda seed: compare(seed, counts, other))
    print({name: counts[name] for name in ("migrations", "reads during migrations")})
    print("Uses:", {name: int(counts[name]) for name in QUERY_OPTIMIZATIONS})
    if unused := [name for name in QUERY_OPTIMIZATIONS if not counts[name]]:
        print("Never used:", *unused)
    return int(failed or (needs_all and bool(unused)))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
