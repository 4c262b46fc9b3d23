"""Compares PSDB with itself: with its optimizations and small thresholds, and without either.

    PYTHONPATH=tests python -m parity.itself --first 1000 --seconds 600

A seed selects one batch of cases. The reference runs each case once. The subject runs it twice,
because its caches and fast paths serve only repeated requests. Both run in the simulator.
A seed of the area `pipelines` also runs `parity.reads.tester`.
"""

from __future__ import annotations

import argparse
import random
import sys
from collections import Counter

from bson import ObjectId

from parity.generators import bulk
from parity.generators.areas import AREAS, Area, generate
from parity.reads import tester
from parity.seeds import run_seeds
from parity.simulated import depends_on_documents, simulated
from psdb.compat.cases import DATABASE, Case, Effect, Leeway, Step, View
from psdb.compat.comparison import first_difference
from psdb.compat.report import describe
from psdb.compat.runner import SetupError
from psdb_base.mongodb_versions import CHOICES, FLAG
from psdb_server.optimizations import OPTIMIZATIONS
from support.thresholds import draw_store_options, draw_thresholds, shrunk

OWN_AREAS = {"bulk": Area(bulk.collections, bulk.bulk, 30, 1, 0)}
ROTATION = (
    *("bulk", "queries", "writes", "pipelines", "bulk", "constraints", "expressions", "pipelines"),
    *("output-stages", "text-and-geo", "queries", "transactions", "change-streams"),
)
VERSIONS = ("8.3", "7.0", "8.3", "8.0")
"""The version of MongoDB in consecutive rotations, unless `--mongodb-version` names one."""
ALWAYS_SHARDED = (7, 10)
"""The positions in the rotation that always run through a router: pipelines and queries."""
OF_ROUTER = ("plainMerges", "preparedStatements")
"""The optimizations that a router must use. Members do not have the first."""
COMPARED_ELSEWHERE = {
    "eventKeys": "test_shortcuts",
    "gatheredCalls": "test_javascript",
    "oplogShortcuts": "test_oplog_times",
    "scoreCutoff": "test_geo_and_text",
}
"""The switches that no area of the rotation reaches, with the tests that compare them."""
WATCHED = ("bulk", "constraints", "writes")
"""The areas whose change events and counters are compared too."""
LEARN_EVERY = "psdb_server.dispatch.templates.LEARN_EVERY"
LARGE_BYTES = "psdb_base.scheduling.pausing.LARGE_BYTES"
SORT_MEMORY = "internalQueryMaxBlockingSortMemoryUsageBytes"


def compare(seed, uses, version=None):
    """Return the number of cases and the differences. Add the subject's optimizations to `uses`."""
    rng, area = random.Random(f"itself {seed}"), ROTATION[seed % len(ROTATION)]
    sharded = rng.random() < 0.2 or seed % len(ROTATION) in ALWAYS_SHARDED
    batch = generate(area, f"itself{seed}", sharded=sharded, areas=AREAS | OWN_AREAS)
    cases = [_watched(case) if area in WATCHED and not sharded else case for case in batch.cases]
    version = version or VERSIONS[seed // len(ROTATION) % len(VERSIONS)]
    selected = {"mongodbVersion": version}
    parameters = {"disabledOptimizations": sorted(OPTIMIZATIONS), **selected}
    with simulated(sharded=sharded, parameters=parameters) as reference:
        try:
            expected = [_run(*reference, batch, case) for case in cases]
        except SetupError:  # the generated documents can conflict with the indexes
            return 0, []
    parameters = {
        "disabledOptimizations": rng.sample(sorted(OPTIMIZATIONS), rng.choice([0, 0, 0, 2])),
        SORT_MEMORY: rng.choice([1000, 10**8]) if area == "queries" else 10**8,
        **selected,
    }
    if area == "bulk":  # its examined documents are compared, and a column scan examines more
        parameters["disabledOptimizations"].append("broadScans")
    options = {"parameters": parameters, "store_options": draw_store_options(rng)}
    differences = []
    # Small thresholds make most documents large, and some shortcuts serve only small ones.
    thresholds = draw_thresholds(rng) if seed % 3 else {LEARN_EVERY: 1}
    if area == "bulk" and seed % 3:  # otherwise none of its documents may count as wide
        thresholds.setdefault(LARGE_BYTES, 600)
    with shrunk(thresholds), simulated(sharded=sharded, **options) as subject:
        for case, (answers, counters) in zip(cases, expected, strict=True):
            for _ in range(2):
                actual, counted = _run(*subject, batch, case)
                if (difference := first_difference(case, answers, actual)) is not None:
                    both_fail = "error" in difference.expected and "error" in difference.actual
                    if not both_fail or not depends_on_documents(
                        subject[1], batch.collections, case, difference
                    ):
                        differences.append("\n".join(describe(case, difference)))
                    break
                if area in WATCHED and _has_no_errors(answers) and counted != counters:
                    differences.append(f"{case}\n  counts {counted}, not {counters}")
                    break
        for member in subject[0].primaries:
            uses.update(member.optimizations.uses())
        if sharded:
            routed = subject[0].entry.node.optimizations.uses()
            uses.update({f"{name} on a router": routed[name] for name in OF_ROUTER})
    reads, others = tester.compare(seed, uses, version=version) if area == "pipelines" else (0, [])
    return len(cases) + reads, differences + others


def _watched(case):
    """Add the change events of a case to its answers."""
    watch = {"aggregate": "c", "pipeline": [{"$changeStream": {}}], "cursor": {}}
    saved = {"cursor": "cursor.id"}
    opening = Step(watch, session="S", view=View.STATUS, save=saved, keep_cursor=True)
    more = {"getMore": {"$saved": "cursor"}, "collection": "c", "maxTimeMS": 5}
    leeway = {each for step in case.steps for each in step.leeway} - {Leeway.SCAN_ORDER}
    events = Step(more, session="S", view=View.EVENTS, leeway=tuple(leeway))
    return Case(case.name, (opening, *case.steps, events), case.effect)


def _run(deployment, runner, batch, case):
    """Return the answers to a case, and the growth of the counters."""
    runner.run(batch.collections, Case(DATABASE, (), Effect.NONE))  # restores the documents
    before = _counters(deployment, batch.area)
    answers = runner.run(batch.collections, case)
    return _without_generated_ids(answers, repr((batch.collections, case))), _counters(
        deployment, batch.area
    ) - before


def _without_generated_ids(value, inputs):
    """Replace each ObjectId that does not occur in the text of the inputs, as after an upsert."""
    if isinstance(value, dict):
        return {name: _without_generated_ids(each, inputs) for name, each in value.items()}
    if isinstance(value, list):
        return [_without_generated_ids(each, inputs) for each in value]
    return "generated" if isinstance(value, ObjectId) and str(value) not in inputs else value


def _counters(deployment, area):
    total = Counter()
    for member in deployment.primaries:
        counters = member.operations.counters
        total.update({name: n for name, n in counters.documents.items() if name != "returned"})
        if area == "bulk":  # elsewhere this depends on the plan that wins a trial
            total["examined"] += counters.docs
    return total


def _has_no_errors(answers):
    return not any(
        "error" in each or "writeErrors" in each or each.get("nErrors") for each in answers
    )


def main(arguments):
    parser = argparse.ArgumentParser(add_help=False)
    parser.add_argument(FLAG, choices=CHOICES, dest="version")
    (options, arguments), uses = parser.parse_known_args(arguments), Counter()
    failed = run_seeds(__doc__, arguments, lambda seed: compare(seed, uses, options.version))
    print("Uses:", dict(uses))
    expected = [name for name in OPTIMIZATIONS if name not in (OF_ROUTER[0], *COMPARED_ELSEWHERE)]
    expected += [f"{name} on a router" for name in OF_ROUTER]
    unused = [name for name in expected if not uses[name]]
    if unused:
        print("Never used:", *unused)
    return int(failed or bool(unused))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
