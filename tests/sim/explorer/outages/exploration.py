"""Chooses and runs the cases about outages."""

from __future__ import annotations

import random
from contextlib import ExitStack
from itertools import product

from sim.explorer.changes import CHANGES, is_possible
from sim.explorer.contexts import CONTEXTS
from sim.explorer.dataset import B, C
from sim.explorer.deployments import CONFIG
from sim.explorer.exploration import by_opening, preload
from sim.explorer.forks import ChildFailed, Template
from sim.explorer.outages.late_writes import PATIENCE, LateWrites, run_late_writes
from sim.explorer.outages.requests import PARTS, Outage, run_requests
from sim.explorer.outages.site import CACHES, OUTAGES, PLACEMENTS, SECURITY, Site
from sim.explorer.requests import REQUESTS

STOPPED_SHARE = 0.02
"""A request that an outage may stop takes long to simulate, and only its error is checked."""
CATALOG_CHANGES = (
    "migrate", "shard", "reshard", "refine", "moveCollection", "unshard", "movePrimary", "rename",
    "rename-over", "recreate", "recreate-database",
)  # fmt: skip


def _requests(rng, *fields, share=1.0):
    """Yield a share of the requests, each in one of its contexts."""
    for name, request in REQUESTS.items():
        contexts = [each for each, row in CONTEXTS.items() if row.accepts(request.steps)]
        case = Outage(name, rng.choice(contexts), *fields)
        # A request with a setup needs an opening of its own.
        chance = share * (STOPPED_SHARE if case.slack is None else 0.2 if request.setup else 1)
        if rng.random() < chance:
            yield case


def _possible(layout):
    return [name for name in CATALOG_CHANGES if is_possible([name], bool(PLACEMENTS[layout]))]


def shards(rng):
    """Every request in each outage of each shard."""
    for row in product(PLACEMENTS, PARTS[:-1], OUTAGES):
        yield from _requests(rng, *row, "none", rng.choice(SECURITY), rng.choice(CACHES))


def config(rng):
    """The requests in each outage of the config servers, with each state of the router's caches."""
    for layout, outage, security, cache in product(PLACEMENTS, OUTAGES, SECURITY, CACHES):
        yield from _requests(rng, layout, CONFIG, outage, "none", security, cache, share=0.5)


def stalled(rng):
    """The requests beside a catalog change or a commit that waits for a shard."""
    for layout in PLACEMENTS:
        for _ in range(4):
            yield from _requests(rng, layout, C, "stopped", "commit")
        for change, part in product(_possible(layout), (B, C)):
            yield from _requests(rng, layout, part, rng.choice(OUTAGES[:2]), change, share=0.5)


def late_writes(rng):
    """Each catalog change with each set down, for a patient client and an impatient one."""
    for layout in ("unsharded", "split"):
        for change, patience, part in product(_possible(layout), PATIENCE, PARTS):
            destroys = CHANGES[change].leaves == "unsharded" and change != "unshard"
            if destroys or rng.random() < 0.1:
                yield LateWrites(change, patience, layout, part, rng.choice(OUTAGES[:2]))


SUITES = {"shards": shards, "config": config, "stalled": stalled, "late-writes": late_writes}


def groups_of(suite, seed, share):
    """Return a part of a suite's cases, as groups with the same opening."""
    groups = by_opening(SUITES[suite](random.Random(seed)))
    return groups[share.number % share.parts :: share.parts]


def parse_case(name):
    fields = name.split("/")
    return (LateWrites if fields[1] in PATIENCE else Outage)(*fields)


def report(case, finding):
    return f'{finding[:400]}\n    make explore-outages ARGS="--trace {"/".join(case)}"'


class Explorer(ExitStack):
    """Keeps a prepared site of each kind."""

    def __init__(self):
        super().__init__()
        preload()
        self._sites = {}

    def site(self, case):
        if case.site not in self._sites:
            self._sites[case.site] = Template(Site, *case.site)
            self.callback(self._sites[case.site].close)
        return self._sites[case.site]

    def explore(self, cases, is_traced=False):
        """Return each of some cases with the same opening, and what is wrong with it, or ""."""
        run = run_requests if type(cases[0]) is Outage else run_late_writes
        try:
            return list(zip(cases, self.site(cases[0]).call(run, cases, is_traced), strict=True))
        except ChildFailed as error:
            return [(case, f"the case fails: {str(error)[-380:]}") for case in cases]
