"""Compares generated reads, in random placements, with a reference that optimizes nothing.

    PYTHONPATH=tests python -m parity.reads.tester --first 1000 --count 300

The reference is one member with every switch off, and optionally MongoDB too. With `--release`, it
is another checkout in the same placement, which must not have done much less work. With
`--subject`, such a checkout is tested instead of this one, also against a release.

Some seeds also read skewed data, on which no optimization may multiply the documents examined.
Others also read time series, whose results must keep even their order; see `series`. So must
joins, with and without a full read; see `join_orders`. A release is also compared by `costs`.
"""

from __future__ import annotations

import argparse
import os
import pickle
import random
import subprocess
import sys
from collections import Counter
from contextlib import contextmanager, nullcontext
from functools import partial
from math import inf
from pathlib import Path

from parity.reads import costs, join_orders, scripts, series
from parity.reads.migrations import MovingSender
from parity.reads.queries import UNORDERED, SelectiveQuery
from parity.reads.scenarios import SKEWED, Scenario, SkewedScenario
from parity.seeds import run_seeds
from parity.servers import MongoDB
from parity.simulated import simulated
from psdb.compat.cases import Topology
from psdb_base.mongodb_versions import CHOICES, FLAG, LATEST, PARAMETER
from psdb_query.switches import QUERY_OPTIMIZATIONS
from psdb_server.optimizations import DISABLED, SWITCHES
from psdb_store.options import StoreOptions
from support.mongodb import find_mongod
from support.thresholds import draw_thresholds, shrunk

SLACK = {"documents": 256, "bytes": 4000}
"""A read may cost twice as much as its baseline, plus this. A plan reads up to one batch ahead."""
COLUMNAR_FACTOR = 10
"""A scan of columns may examine this many times as much, because it decodes no documents."""
SKEWED_EVERY = 5
SERIES_EVERY = 3
JOIN_ORDERS_EVERY = 4
COSTS_EVERY = 3
WASTE_MAX = 5 * SKEWED
"""A join may make a broad query and attempt its full read twice, each time beside orphans."""
PAGED = StoreOptions(eager_documents=0, unpaged_ratio=0)
"""With these options, a restart leaves even a small collection on disk."""
OF_READS = (
    "psdb_query",
    "psdb_router.pipelines",
    "psdb_shardsvr.p",
    "psdb_shardsvr.reads",
    "psdb_shardsvr.sharding.orphan_mask",
)
"""The prefixes of the thresholds to shrink. Those of storage would only slow the setup down."""


def compare(seed, uses, mongodb=None, *, examined=False, version=LATEST):
    """Return the number of cases and the differences. Add the subject's optimizations to `uses`."""
    scenario, rng = Scenario(seed, version), random.Random(f"switches {seed}")
    references = {"the reference": _reference(scenario, version)}
    if mongodb is not None:
        references["MongoDB"] = _on_mongodb(mongodb.client, scenario)
    drawn = {} if scenario.is_large or rng.random() < 0.3 else draw_thresholds(rng)
    thresholds = {name: value for name, value in drawn.items() if name.startswith(OF_READS)}
    if scenario.restart_at:  # few scenarios restart, and fewer still have wide documents
        thresholds["psdb_store.columns.reader._KEPT_BYTES_MIN"] = 1
    parameters = {DISABLED: rng.sample(sorted(SWITCHES), rng.choice([0, 0, 0, 5]))}
    parameters[PARAMETER] = str(version)
    options = {"parameters": parameters, "store_options": PAGED if scenario.restart_at else None}
    with shrunk(thresholds), simulated(sharded=scenario.sharded, **options) as running:
        subject = running[0]
        send, actual = MovingSender(subject, scenario.moves, uses), []
        for row in scripts.run_measured(send, scenario.placed, lambda: scripts.work_of(subject)):
            actual.append(row)
            if len(actual) == scenario.restart_at:
                send.restart()
        for node in subject.primaries + [subject.entry.node] * scenario.sharded:
            uses.update(node.optimizations.uses())
    differences = _wrong_answers(scenario, actual, references)
    if not scenario.moves and not parameters[DISABLED]:
        differences += _costly_spellings(scenario, actual)
        if examined and not scenario.sharded:
            differences += _costlier_than_mongodb(scenario, actual, mongodb.client)
    uses["on shards"] += len(actual) * scenario.sharded
    return len(actual), differences


def compare_subject(seed, checkout):
    """Test another checkout against this one's reference."""
    scenario = Scenario(seed)
    actual = on_checkout(scenario, checkout)
    wrong = _wrong_answers(scenario, actual, {"the reference": _reference(scenario)})
    return len(actual), wrong + _costly_spellings(scenario, actual)


def compare_work(seed, uses, checkout=None):
    """Compare the work of reads on skewed data with that of the same reads without each switch."""
    scenario = SkewedScenario(seed)
    actual = on_checkout(scenario, checkout, WASTE_MAX)
    differences = _wrong_answers(scenario, actual, {"the reference": _reference(scenario)})
    uses["on shards"] += len(actual) * scenario.sharded
    for at, (_, cost) in enumerate(actual):
        for name in QUERY_OPTIMIZATIONS:
            uses[name] += cost["uses", name]
            on, off = cost["documents"], cost.get(("without", name))
            factor = COLUMNAR_FACTOR if name == "broadScans" else 2
            if off is not None and on > factor * off + WASTE_MAX:
                differences.append(_describe(scenario, at, f"documents without {name}", off, on))
    return len(actual), differences


def compare_join_orders(seed, checkout=None):
    """Compare the order of the matches of joins with that of their queries."""
    scenario = join_orders.JoinOrderScenario(seed)
    actual = on_checkout(scenario, checkout)
    reference = on_checkout(scenario, checkout, inf, join_orders.WITHOUT)
    return len(scenario.joins), join_orders.differences(scenario, actual, reference)


def compare_costs(seed, release, checkout=None):
    """Compare the function calls of reads on large collections with those of a release."""
    scenario = costs.CostScenario(seed)
    rows = (on_checkout(scenario, each, function="count_calls") for each in (checkout, release))
    return len(scenario.reads), costs.differences(scenario, *rows)


def _combined(*comparisons):
    """Return the function that runs a seed, given comparisons with their period and first seed."""

    def run(seed):
        results = [each(seed) for each, period, first in comparisons if seed % period == first]
        return sum(n for n, _ in results), [each for _, found in results for each in found]

    return run


def compare_series(seed, uses, release=None):
    """Compare reads of series with the same reads without each switch, and on a release."""
    scenario, rng = series.SeriesScenario(seed), random.Random(f"series thresholds {seed}")
    drawn = {name: n for name, n in draw_thresholds(rng).items() if name.startswith(OF_READS)}
    released = release and [answer for answer, _ in on_checkout(scenario, release)]
    # Other thresholds can change the winning plan, and with it the order of the results.
    thresholds = series.thresholds(rng) | ({} if release else drawn)
    with shrunk(thresholds), simulated(sharded=scenario.sharded, store_options=PAGED) as running:
        return series.compare(scenario, running[0], uses, released)


def _exceeds(cost, baseline, name="documents"):
    factor = COLUMNAR_FACTOR if name == "documents" and cost["vectorized"] else 2
    return cost[name] > factor * baseline[name] + SLACK[name]


def _costly_spellings(scenario, actual):
    """Compare selective reads only: as in MongoDB, fewer kinds of index serve an `$expr`."""
    return [
        _describe(scenario, at, "the plain spelling", actual[at - 1][1], actual[at][1])
        for at, query in enumerate(scenario.queries)
        if query.spellings
        and type(query) is SelectiveQuery
        and _exceeds(actual[at][1], actual[at - 1][1])
    ]


def _costlier_than_mongodb(scenario, actual, client):
    def totals():
        metrics = client.admin.command("serverStatus")["metrics"]
        return Counter(documents=metrics["queryExecutor"]["scannedObjects"])

    with mongodb_sender(client) as send:
        return [
            _describe(scenario, at, "MongoDB", cost, actual[at][1])
            for at, (_, cost) in enumerate(scripts.run_measured(send, scenario.placed, totals))
            if _exceeds(actual[at][1], cost)
        ]


def _wrong_answers(scenario, actual, references):
    return [
        _describe(scenario, at, name, expected[at], answer)
        for at, (answer, _) in enumerate(actual)
        for name, expected in references.items()
        if not _agree(scenario, at, expected[at], answer)
        and not (name == "MongoDB" and _meets_bug_of_mongodb(scenario, scenario.queries[at]))
    ]


def _meets_bug_of_mongodb(scenario, query):
    """See docs/reference/differences.md and its appendix."""
    text = repr(query.command)
    ignores_collation = scenario.is_caseless(query) and "{'$in': ['$" in text
    return ignores_collation or "$mod" in text  # MongoDB moves that ahead of its guard


def _reference(scenario, version=LATEST):
    parameters = {DISABLED: sorted(SWITCHES), PARAMETER: str(version)}
    with simulated(sharded=False, parameters=parameters) as (deployment, _):
        return scenario.with_spellings(scripts.run(scripts.sender(deployment), scenario.plain))


@contextmanager
def mongodb_sender(client):
    client.drop_database(scripts.DATABASE)
    with client.start_session() as session:
        yield lambda db, command: client[db].command(command, check=False, session=session)


def _on_mongodb(client, scenario):
    with mongodb_sender(client) as send:
        return scenario.with_spellings(scripts.run(send, scenario.plain))


def on_checkout(scenario, checkout, *options, function="measure"):
    """Call a function of `scripts` on another checkout, or with None on this one."""
    if checkout is None:
        return getattr(scripts, function)(scenario.placed, scenario.sharded, *options)
    roots = ("tests", ".", "lib", "router", "shardsvr", "configsvr")
    path = os.pathsep.join(str(checkout / root) for root in roots)
    installed = checkout / ".venv/bin/python"
    output = subprocess.check_output(
        [installed if installed.exists() else sys.executable, scripts.__file__],
        input=pickle.dumps((function, scenario.placed, scenario.sharded, *options)),
        env=os.environ | {"PYTHONPATH": path, "PYTHONHASHSEED": "0"},  # two runs must plan alike
    )
    return pickle.loads(output)


def compare_with_release(seed, checkout, totals, subject=None):
    """Compare answers and costs with a checkout's, wherever the reference confirms its answer."""
    scenario, differences = Scenario(seed), []
    ours = on_checkout(scenario, subject)
    rows = zip(on_checkout(scenario, checkout), ours, _reference(scenario), strict=True)
    for at, ((old, old_cost), (new, cost), right) in enumerate(rows):
        if _agree(scenario, at, old, new):
            for name in SLACK:
                totals.update({name: cost[name], f"{name} before": old_cost[name]})
            # The counters of 0.5.0 omit the documents that a `getMore` examines.
            known = ["bytes"] if old_cost["getMore"] else SLACK
            if any(_exceeds(cost, old_cost, name) for name in known):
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
        canonical(expected, text, query.ordered) == canonical(actual, text, query.ordered)
    )


def canonical(value, text, is_ordered):
    """Return a value's text, without the orders of fields and of unordered arrays."""
    if type(value) is dict:
        fields = (f"{n}: {canonical(v, text, n != UNORDERED)}" for n, v in value.items())
        return f"{{{', '.join(sorted(fields))}}}"
    if type(value) is list:
        elements = [canonical(each, text, True) for each in value]
        return f"[{', '.join(elements if is_ordered else sorted(elements))}]"
    return text(value) + type(value).__name__


def _describe(scenario, at, name, expected, actual):
    query = scenario.queries[at]
    texts = [canonical(each, repr, query.ordered) for each in (expected, actual)]
    start = max(
        0, next((n for n, (a, b) in enumerate(zip(*texts, strict=False)) if a != b), 0) - 150
    )
    wanted, got = (text[start : start + 300] for text in texts)
    return (
        f"query {at} {list(query.spellings)}: {query.command}\n  on {scenario.descriptions[at]}\n"
        f"  {name}: {wanted}\n  PSDB: {got}"
    )


def main(arguments, *, needs_all=True):
    parser = argparse.ArgumentParser(add_help=False)
    parser.add_argument("--mongodb", action="store_true")
    parser.add_argument("--release", type=Path)
    parser.add_argument("--subject", type=Path)
    parser.add_argument("--examined", action="store_true")
    parser.add_argument(FLAG, choices=CHOICES, dest="version")
    (options, arguments), counts = parser.parse_known_args(arguments), Counter()
    if options.version and (options.release or options.subject):
        parser.error(f"{FLAG} applies only to this checkout")
    for checkout in filter(None, (options.release, options.subject)):
        if not (checkout / "shardsvr").is_dir():
            parser.error(f"{checkout} is not a checkout of PSDB")
    if options.examined and not options.mongodb:
        parser.error("--examined needs --mongodb")
    subject, release = options.subject, options.release
    of_plans = (
        (partial(compare_work, uses=counts, checkout=subject), SKEWED_EVERY, SKEWED_EVERY - 1),
        (partial(compare_join_orders, checkout=subject), JOIN_ORDERS_EVERY, 1),
    )
    of_series = [(partial(compare_series, uses=counts, release=release), SERIES_EVERY, 0)]
    if release:
        answers = partial(compare_with_release, checkout=release, totals=counts, subject=subject)
        of_costs = partial(compare_costs, release=release, checkout=subject), COSTS_EVERY, 0
        run = _combined((answers, 1, 0), of_costs, *([] if subject else of_series))
        failed = run_seeds(__doc__, arguments, run)
        print("Totals:", dict(counts))
        return int(failed)
    if subject:
        answers = partial(compare_subject, checkout=subject)
        return int(run_seeds(__doc__, arguments, _combined((answers, 1, 0), *of_plans)))
    with MongoDB(Topology.STANDALONE, find_mongod()) if options.mongodb else nullcontext() as other:
        version = options.version or LATEST
        answers = partial(
            compare, uses=counts, mongodb=other, examined=options.examined, version=version
        )
        failed = run_seeds(__doc__, arguments, _combined((answers, 1, 0), *of_plans, *of_series))
    print({name: counts[name] for name in ("on shards", "migrations", "reads during migrations")})
    print("Uses:", {name: int(counts[name]) for name in QUERY_OPTIMIZATIONS})
    if unused := [name for name in QUERY_OPTIMIZATIONS if not counts[name]]:
        print("Never used:", *unused)
    return int(failed or (needs_all and bool(unused)))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
