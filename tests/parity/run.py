"""`make parity`: sends generated work to MongoDB and to PSDB, and shrinks each difference.

Exits with 1 if it finds a difference. README.md in this directory describes the method.
"""

from __future__ import annotations

import argparse
import signal
import sys
import time
from pathlib import Path

from parity import cliffs, operations, saved
from parity.campaign import Campaign
from parity.generators.areas import AREAS, generate, generate_collections
from parity.generators.respelling import respelled
from parity.judge import Judge
from parity.reads import tester
from parity.record import record, record_older
from parity.servers import PSDB, MongoDB
from psdb.compat import recordings
from psdb.compat.cases import Topology
from psdb_base.mongodb_versions import CHOICES, FLAG
from support.mongodb import VERSION, find_mongod
from support.sources import ROOT

OUTPUT = ROOT / ".cache" / "parity" / "differences.jsonl"
OPERATIONS = "operations"
"""The area of `parity.operations`, whose cases are sequences on a cluster of their own."""
SEQUENCES = 3
READS = "reads"
"""The area of `parity.reads.tester`, which chooses its own placements."""
UNSHARDED_EVERY = 5
"""On a cluster, one batch in this many uses unsharded collections."""


def parse(arguments):
    parser = argparse.ArgumentParser(prog="make parity ARGS=", description=__doc__)
    add = parser.add_argument
    add("--seed", type=int, default=int(time.time()), help="default: the current time")
    add("--rounds", type=int, default=1, help="rounds of about 2,000 cases for each topology")
    add("--group", type=int, default=1, metavar="N", help="rounds that share their setup")
    add(
        "--area",
        action="append",
        choices=[*AREAS, OPERATIONS, READS, "regressions"],
        help="may be repeated",
    )
    add("--topology", action="append", type=Topology, choices=Topology, help="may be repeated")
    add(FLAG, choices=list(CHOICES), default=VERSION, help="the version that both servers have")
    add("--brief", action="store_true", help="run one batch of each area in a round")
    add("--respell", type=float, default=0.3, metavar="SHARE", help="cases to send as raw BSON")
    add("--shrink", type=int, default=2, metavar="N", help="differences to shrink of each kind")
    add("--output", type=Path, default=OUTPUT, help="file that receives the differences")
    add("--replay", type=Path, metavar="FILE", help="run the cases of an earlier --output")
    add("--uri", help="test this deployment instead of starting PSDB; needs one --topology")
    add("--record", action="store_true", help="record the suite of `psdb compat`")
    add("--cliffs", type=Path, metavar="MONGOD", help="rank shapes by CPU time over this mongod's")
    add("--shapes", type=int, default=300, metavar="N", help="shapes that --cliffs measures")
    add("--inputs", choices=cliffs.INPUTS, action="append", help="of --cliffs (default: all)")
    add("--named", default="", metavar="REGEX", help="measure only the shapes with such a name")
    add("--if-available", action="store_true", help="succeed if MongoDB cannot be installed")
    options = parser.parse_args(arguments)
    if options.uri and len(options.topology or ()) != 1:
        parser.error("--uri needs exactly one --topology")
    return options


def generated_batches(options, topology):
    for first in range(0, options.rounds, options.group):
        rounds = range(first, min(first + options.group, options.rounds))
        for name in [name for name in options.area or AREAS if name in AREAS]:
            area = AREAS[name]
            if topology in area.topologies and area.version in ("", options.mongodb_version):
                numbers = range(1 if options.brief else area.share)
                serials = [each * area.share + number for each in rounds for number in numbers]
                for batch in _batches_by_definition(name, options.seed, topology, serials):
                    yield respelled(batch, options.respell) if area.is_respelled else batch


def _batches_by_definition(name, seed, topology, serials):
    """Yield batches so that equally defined collections are adjacent, and are created only once."""
    planned = []
    for serial in serials:
        label = f"{seed}.{topology[:2]}{serial}"
        sharded = topology is Topology.SHARDED and (serial + 1) % UNSHARDED_EVERY > 0
        planned.append((label, sharded, generate_collections(name, label, sharded=sharded)))
    planned.sort(key=lambda plan: [collection.definition for collection in plan[2]])
    for label, sharded, collections in planned:
        yield generate(name, label, sharded=sharded, collections=collections)


def compare_operations(options, mongod):
    """Run the area `operations` if the options include it, and return the number of differences."""
    is_sharded = Topology.SHARDED in (options.topology or Topology)
    if options.replay or options.uri or not is_sharded or options.mongodb_version != VERSION:
        return 0
    if OPERATIONS not in (options.area or [OPERATIONS]):
        return 0
    count = options.rounds * (1 if options.brief else SEQUENCES)
    return operations.compare(mongod, [f"{options.seed}.{number}" for number in range(count)])


def compare_reads(options):
    """Run the area `reads` if the options include it, and return whether it finds a difference."""
    if options.replay or options.uri or options.mongodb_version != VERSION:
        return False
    if READS not in (options.area or [READS]):
        return False
    seeds = [f"--first={options.seed}", f"--count={options.rounds * SEQUENCES}"]
    return tester.main(["--mongodb", *seeds], needs_all=False)


def main(arguments=None):
    options = parse(arguments)
    if options.cliffs:
        topologies = options.topology or (Topology.REPLICA_SET, Topology.SHARDED)
        runs = [
            cliffs.run(options.cliffs, each, inputs, options.seed, options.shapes, options.named)
            for inputs in options.inputs or cliffs.INPUTS
            for each in topologies
        ]
        return int(any(runs))
    mongod = find_mongod(version := options.mongodb_version)
    if mongod is None:
        print(f"MongoDB {version} is needed: put mongod on PATH, or install micromamba.")
        return 0 if options.if_available else 2
    if options.record and version != VERSION:
        record_older(mongod, CHOICES[version], options.area or recordings.areas())
        return 0
    if options.record:
        record(mongod, options.area or [*AREAS, "regressions"], options.topology or Topology)
        return 0
    replayed = options.replay and saved.load(options.replay)
    options.output.unlink(missing_ok=True)
    campaign = Campaign(options.shrink, options.output)
    print(f"Seed {options.seed}", flush=True)
    has_batches = not {OPERATIONS, READS}.issuperset(options.area or AREAS)
    interrupted, differences = False, 0
    try:
        differences = compare_operations(options, mongod) + compare_reads(options)
        for topology in (options.topology or Topology) if has_batches else ():
            batches = replayed if options.replay else generated_batches(options, topology)
            with MongoDB(topology, mongod) as mongodb, PSDB(topology, options.uri, version) as psdb:
                for batch in batches:
                    applies = topology is Topology.SHARDED or not batch.needs_two_shards
                    if applies and topology in AREAS[batch.area].topologies:
                        campaign.run(Judge(mongodb, psdb), batch)
    except KeyboardInterrupt:
        interrupted = True
    finally:
        if has_batches:
            print("", *campaign.summary(), sep="\n")
    if campaign.kinds:
        print(f"The differences are in {options.output}; --replay runs them again.")
    return 1 if campaign.kinds or differences or interrupted else 0


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # stops the servers, too
    sys.exit(main())
