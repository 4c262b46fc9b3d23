"""The suites, which choose the combinations of the tables' rows that are run."""

from __future__ import annotations

import random
from functools import partial
from itertools import combinations, cycle, permutations, product

from sim.explorer.cases import (
    AFTER,
    CHANGE_HELD,
    COMMANDS,
    EVERY,
    HELD,
    REQUEST_HELD,
    ROUTERS,
    Case,
)
from sim.explorer.changes import CHANGES, SHARDED
from sim.explorer.contexts import CONTEXTS
from sim.explorer.dataset import LAYOUTS, MAIN, OTHER
from sim.explorer.faults import FAULTS
from sim.explorer.requests import KINDS, REQUESTS

DIMENSIONS = {
    "request": list(REQUESTS),
    "context": list(CONTEXTS),
    "change": list(CHANGES),
    "target": [MAIN, OTHER],
    "sharded": list(LAYOUTS),
    "router": list(ROUTERS),
    "fault": list(FAULTS),
    "moment": [AFTER, *HELD],
}


def _placed(request, context, change, **fields):
    """Return the valid cases for all targets and layouts."""
    places = product((MAIN, OTHER), LAYOUTS)
    cases = [Case(request, context, change, *place, **fields) for place in places]
    return [case for case in cases if case.is_valid]


def _typical(request, context, change, **fields):
    """Return the case in which the change does most, or no case if the values do not fit."""
    target = OTHER if REQUESTS[request].uses_other else MAIN
    is_sharded = CHANGES[change.partition("+")[0]].needs[0] == SHARDED
    case = Case(request, context, change, target, target if is_sharded else "none", **fields)
    return [case] if case.is_valid else []


def stale(seed):
    """Every request after every change, as the first request of a stale router."""
    for request, change in product(REQUESTS, CHANGES):
        yield from _placed(request, "plain", change)


def contexts(seed):
    """Every request in every context, on a router with a stale collection or database."""
    for row in product(REQUESTS, CONTEXTS, ("migrate", "movePrimary")):
        yield from _typical(*row)


def two_changes(seed):
    """Every sequence of two changes, before some requests and in the middle of others."""
    rng = random.Random(seed)
    for change in map("+".join, permutations(CHANGES, 2)):
        for request in rng.sample(list(REQUESTS), 3):
            yield from _typical(request, "plain", change)
        message = str(rng.randrange(1000))
        yield from _typical(*rng.choice(KINDS), change, moment=REQUEST_HELD, message=message)


def moments(seed):
    """One request of each kind with every change, each held at every command and every reply."""
    for change, kind, moment in product(CHANGES, KINDS, (CHANGE_HELD, REQUEST_HELD)):
        yield from _typical(*kind, change, moment=moment, message=EVERY)


def faults(seed):
    """A fault at every command of each kind of request, and of each change."""
    rng = random.Random(seed)
    names = [name for name, fault in FAULTS.items() if fault.interrupts]
    rotation = cycle(rng.sample(names, len(names)))
    for request, context in KINDS:
        held = partial(_typical, request, change="migrate", moment=REQUEST_HELD)
        yield from held(context, fault="lost-reply", message=EVERY)
        yield from held(context, fault=next(rotation), message=COMMANDS)
        yield from held("secondary", fault="lagging-secondary", message=EVERY)
    for change, fault in zip(CHANGES, rotation, strict=False):
        yield from _typical(
            *rng.choice(KINDS), change, fault=fault, moment=CHANGE_HELD, message=COMMANDS
        )


def pairs(seed):
    """Every possible pair of values that the suites above leave out, at a random message."""
    rng = random.Random(seed)
    covered = {
        pair
        for suite in (stale, contexts, moments, faults)
        for case in suite(seed)
        for pair in _pairs_of(case)
    }
    for one, other in sorted(combinations(DIMENSIONS, 2), key=lambda names: "fault" not in names):
        for values in product(DIMENSIONS[one], DIMENSIONS[other]):
            pair = tuple(zip((one, other), values, strict=True))
            if pair not in covered and (case := _draw(rng, dict(pair))):
                covered.update(_pairs_of(case))
                yield case


def _pairs_of(case):
    return combinations([(name, getattr(case, name)) for name in DIMENSIONS], 2)


def _draw(rng, fixed):
    """Return a random valid case with some given values, or None if there is none."""
    values = {
        name: [fixed[name]] if name in fixed else rng.sample(row, len(row))
        for name, row in DIMENSIONS.items()
    }
    timings = product(values.pop("router"), values.pop("fault"), values.pop("moment"))
    timing = next((row for row in timings if row[1] == "none" or row[2] in HELD), None)
    if timing is None:
        return None
    message = str(rng.randrange(1000)) if timing[2] in HELD else "0"
    cases = (Case(*row, *timing, message) for row in product(*values.values()))
    return next((case for case in cases if case.is_valid), None)


SUITES = {
    "stale": stale,
    "contexts": contexts,
    "two-changes": two_changes,
    "moments": moments,
    "faults": faults,
    "pairs": pairs,
}
