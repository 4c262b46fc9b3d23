"""Records MongoDB's answers for the suite that `psdb compat` replays."""

from __future__ import annotations

from collections import Counter
from contextlib import suppress
from itertools import islice
from pathlib import Path

from msgspec.structs import replace

from parity import saved
from parity.documented import is_corrupt
from parity.generators.areas import AREAS, generate
from parity.judge import equivalent_collections
from parity.reach import names_in
from parity.servers import Crash, MongoDB
from psdb.compat import recordings
from psdb.compat.cases import Topology
from psdb.compat.comparison import first_difference
from psdb.compat.runner import SetupError

REGRESSIONS = Path(__file__).with_name("regressions.jsonl")
"""Shrunk differences that the tester has found."""
SHARDED_SHARE = 4
"""An area has one batch of sharded collections for this many others."""
TOPPED_UP = ("expressions", "pipelines", "queries")
TOP_UP_BATCHES = 40
USES_MIN = 4


def batches_of(name):
    if name == "regressions":
        return saved.load(REGRESSIONS)
    area = AREAS[name]
    count = area.recorded // area.batch_size
    batches = [generate(name, seed, sharded=False) for seed in range(count)]
    if name in TOPPED_UP:
        batches.append(_with_rare_operators(name, batches))
    if Topology.SHARDED in area.topologies:
        sharded = (generate(name, seed, sharded=True) for seed in range(-(-count // SHARDED_SHARE)))
        batches += [batch for batch in sharded if batch.needs_two_shards]
    return batches


def _with_rare_operators(name, batches):
    """Return a further batch, whose cases use the operators that `batches` seldom use."""
    uses = Counter()

    def is_needed(case):
        names = names_in(case.steps[0].command)
        needed = any(uses[each] < USES_MIN for each in names)
        uses.update(names if needed else ())
        return needed

    for batch in batches:
        for case in batch.cases:
            uses.update(names_in(case.steps[0].command))
    shared = batches[0].collections
    further = (
        case
        for seed in range(TOP_UP_BATCHES)
        for case in generate(name, f"rare{seed}", sharded=False, collections=shared).cases
    )
    return replace(batches[0], cases=tuple(filter(is_needed, further)))


def record(mongod, names, topologies):
    """Replace the recordings of some areas. The suite skips them on the other topologies."""
    batches = {name: batches_of(name) for name in names}
    answers = {name: [{} for _ in batches[name]] for name in names}
    for topology in topologies:
        with MongoDB(topology, mongod) as server:
            version = server.version
            for name in names:
                for batch, by_topology in zip(batches[name], answers[name], strict=True):
                    applies = topology in AREAS[batch.area].topologies
                    if applies and (topology is Topology.SHARDED or not batch.needs_two_shards):
                        by_topology[topology.value] = _stable_answers(server, batch)
    for name in names:
        pairs = list(zip(batches[name], answers[name], strict=True))
        if pairs:
            recordings.write(name, (recordings.Recording(b, version, a) for b, a in pairs))


def record_older(mongod, version, names):
    """Record where an older version answers the recorded cases differently."""
    changes = {name: [] for name in names}
    for topology in Topology:
        with MongoDB(topology, mongod) as server:
            for name in names:
                for number, recording in enumerate(recordings.read(name)):
                    if latest := recording.answers.get(topology):
                        answers = _changed_answers(server, recording.batch, latest)
                        row = {"batch": number, "topology": topology.value, "answers": answers}
                        changes[name].append(row)
                recordings.write(name, changes[name], version)


def _changed_answers(server, batch, latest):
    answers = _answers(server, batch.collections, batch.cases)
    positions = [
        position
        for position, (case, new, old) in enumerate(zip(batch.cases, latest, answers, strict=True))
        if new and not (old and _is_stable(case, new, old))
    ]
    if not positions:
        return []
    changed = replace(batch, cases=tuple(batch.cases[position] for position in positions))
    return list(zip(positions, _stable_answers(server, changed), strict=True))


def _stable_answers(server, batch):
    """Return the answers to each case, or None for a case whose answers depend on the run."""
    # The second form, if there is one, has the documents in reverse order.
    *_, variant = islice(equivalent_collections(batch.collections, batch.cases[0]), 2)
    runs = [_answers(server, each, batch.cases) for each in (batch.collections, variant)]
    return [
        first if first and again and _is_stable(case, first, again) else None
        for case, first, again in zip(batch.cases, *runs, strict=True)
    ]


def _is_stable(case, first, again):
    return not is_corrupt(first) and first_difference(case, first, again) is None


def _answers(server, collections, cases):
    """Return the answers to each case, or None for a case that crashes MongoDB."""
    if all(case.is_read for case in cases):
        with suppress(Crash, SetupError):
            return server.run_reads(collections, cases)
    answers = [None] * len(cases)
    for position, case in enumerate(cases):
        with suppress(Crash, SetupError):
            answers[position] = server.run(collections, case)
    return answers
