"""Runs the same commands on an unsharded collection, a sharded one, and a view of each.

    PYTHONPATH=tests python -m parity.topologies --first 1000 --seconds 600
    PYTHONPATH=tests python -m parity.topologies --record

Seed 0 runs `COMMANDS`, which cover every command that names a collection, and compares the answers
with those that MongoDB gave in each placement (`--record` asks it again). Every other seed runs
generated reads in all placements, and compares them with each other.
"""

from __future__ import annotations

import json
import random
import sys
from pathlib import Path

from bson import json_util
from msgspec.structs import replace

from parity.generators.areas import generate
from parity.seeds import run_seeds
from parity.simulated import depends_on_documents, simulated
from parity.topology_commands import CATALOG_CHANGES, CHUNKS, COLLECTION, COMMANDS, case_of, summary
from psdb.compat.cases import Collection, Leeway, Topology
from psdb.compat.comparison import first_difference
from psdb.compat.report import describe
from psdb.compat.runner import SetupError
from support.thresholds import draw_thresholds, shrunk

RECORDING = Path(__file__).with_name("topologies.json")
PLACEMENTS = ("unsharded", "sharded", "view of unsharded", "view of sharded")
ROTATION = ("queries", "pipelines", "queries", "text-and-geo")
NOT_ON_VIEWS = ("$elemMatch", "$slice", ".$'", "$where", "$near", "$geoNear", "$text", "returnKey")
"""A read of a view runs as a pipeline, which rejects these or gives them another meaning."""


def placed(collections, placement):
    """Return sharded collections in a placement. A view takes the name of the first one."""
    if "unsharded" in placement:
        collections = tuple(replace(each, shard_key={}, split={}) for each in collections)
    if "view" not in placement:
        return collections
    first, *others = collections
    collation = {name: value for name, value in first.options.items() if name == "collation"}
    view = Collection(first.name, options={"viewOn": "base", "pipeline": [], **collation})
    return (replace(first, name="base"), view, *others)


def command_answers(runner):
    """Return the answer to each of `COMMANDS` in each placement, as JSON values."""
    answers = {name: {} for name in COMMANDS}
    for placement in PLACEMENTS:
        main, chunks = placed((COLLECTION,), placement), placed((CHUNKS,), placement.split()[-1])
        runner.drop_database()
        for name in COMMANDS:
            found = summary(name, runner.run(chunks if name == "filemd5" else main, case_of(name)))
            answers[name][placement] = json.loads(json_util.dumps(found))
            if name in CATALOG_CHANGES:
                runner.drop_database()
    return answers


def compare_commands():
    recorded = json.loads(RECORDING.read_text("utf-8"))
    with simulated(sharded=True) as (_, runner):
        answers = command_answers(runner)
    return len(COMMANDS) * len(PLACEMENTS), [
        f"{name}, {placement}: {answer}, but MongoDB has {recorded[name][placement]}"
        for name in COMMANDS
        for placement, answer in answers[name].items()
        if answer != recorded[name][placement]
    ]


def compare_reads(seed):
    batch = generate(ROTATION[seed % len(ROTATION)], f"topologies{seed}", sharded=True)
    cases = [case for case in batch.cases if case.is_read]
    thresholds = draw_thresholds(random.Random(f"topologies {seed}")) if seed % 3 == 0 else {}
    answers = {}
    with shrunk(thresholds), simulated(sharded=True) as (_, runner):
        for placement in PLACEMENTS:
            collections = placed(batch.collections, placement)
            runner.drop_database()
            try:
                answers[placement] = [runner.run(collections, case) for case in cases]
            except SetupError:  # the generated documents can conflict with the indexes
                return 0, []
        differences = [
            "\n".join([title, *describe(case, difference)])
            for title, case, difference in _differences(batch.collections[0], cases, answers)
            if not _is_unspecified_failure(runner, batch.collections, case, difference)
        ]
    return len(cases) * len(PLACEMENTS), differences


def _differences(collection, cases, answers):
    for one, other in ((0, 1), (0, 2), (2, 3)):
        pairs = zip(cases, answers[PLACEMENTS[one]], answers[PLACEMENTS[other]], strict=True)
        for case, expected, actual in pairs:
            compared = case if other == 2 else _across_shards(case)
            difference = first_difference(compared, expected, actual)
            if difference is None or _is_from_index_keys(collection, case, difference):
                continue
            if not _may_differ(case, difference, on_view=other == 2):
                yield f"{PLACEMENTS[one]} against {PLACEMENTS[other]}", case, difference


def _is_unspecified_failure(runner, collections, case, difference):
    """Return whether the plan decides which documents an expression fails on, as in MongoDB."""
    # Each shard evaluates documents that the router then skips, or finds to be beyond the limit.
    discards = any(word in repr(case.steps[0].command) for word in ("skip'", "limit'"))
    if "error" in difference.actual and ("error" in difference.expected or discards):
        return depends_on_documents(runner, collections, case, difference)
    return False


def _across_shards(case):
    """Add the leeway that MongoDB has because the shards run a part of a pipeline."""
    (step,) = case.steps
    stages = step.command.get("pipeline")
    if type(stages) is not list:
        return case
    leeway = [Leeway.FIELD_ORDER] if len(stages) > 1 else []  # a removed field loses its position
    if "'$group'" in repr(stages) or "'$bucket'" in repr(stages):
        leeway.append(Leeway.NUMBER_TYPE)  # partial groups discard the order of an earlier `$sort`
    return replace(case, steps=(replace(step, leeway=(*step.leeway, *leeway)),))


def _is_from_index_keys(collection, case, difference):
    """As in MongoDB, `distinct` on an index adds null for a missing field, and omits `[]`."""
    key = case.steps[0].command.get("key")
    patterns = [collection.shard_key, *(spec["key"] for spec in collection.indexes)]
    answers = difference.expected, difference.actual
    if not any(key in each for each in patterns) or not all("values" in each for each in answers):
        return False
    one, other = (
        [{"values": [value for value in answer["values"] if value not in (None, [])]}]
        for answer in answers
    )
    return first_difference(case, one, other) is None


def _may_differ(case, difference, *, on_view):
    """Return whether MongoDB's answers depend on the placement in such a case too."""
    command = case.steps[0].command
    if on_view and difference.actual.get("error", {}).get("code") == 167:
        return "collation" in command  # OptionNotSupportedOnView: a view's collation is fixed
    if "error" in difference.actual and difference.expected.get("error", {}).get("code") == 167:
        return "collation" in command  # mongod reports that before a bad stage, and mongos after it
    if not on_view or "aggregate" in command:
        return False
    fails_twice = "error" in difference.expected and "error" in difference.actual
    has_bounds = "min" in command or "max" in command or command.get("singleBatch")
    return fails_twice or has_bounds or any(name in repr(command) for name in NOT_ON_VIEWS)


def compare(seed):
    return compare_reads(seed) if seed else compare_commands()


def record():
    from parity.servers import MongoDB
    from support.mongodb import find_mongod

    with MongoDB(Topology.SHARDED, find_mongod()) as mongodb:
        write_recording(command_answers(mongodb.runner))


def write_recording(answers):
    rows = (f"{json.dumps(name)}: {json.dumps(found)}" for name, found in answers.items())
    RECORDING.write_text("{\n" + ",\n".join(rows) + "\n}\n", "utf-8")


if __name__ == "__main__":
    sys.exit(
        record() if sys.argv[1:] == ["--record"] else run_seeds(__doc__, sys.argv[1:], compare)
    )
