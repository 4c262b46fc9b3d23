"""The arbiters and delayed members that a seed gives a simulated replica set."""

from __future__ import annotations

import random

DEFAULT_CONCERN = {"setDefaultRWConcern": 1, "defaultWriteConcern": {"w": "majority"}}
"""Without this command, a reconfiguration could not add or remove an arbiter."""


def draw(seed, nodes):
    """Return the configuration fields of a set's special members, by machine name.

    The first machine initiates the set, and is never one of them.
    """
    rng = random.Random(f"member kinds {seed} {nodes[0].name}")
    kinds = {}
    if len(nodes) >= 3 and rng.random() < 0.4:
        kinds[nodes[-1].name] = {"arbiterOnly": True, "priority": 0}
    if len(nodes) >= 3 and rng.random() < 0.25:
        kinds[nodes[-2].name] = {"secondaryDelaySecs": rng.choice([1, 4]), "priority": 0}
    return kinds


def end_delays(kinds, nodes):
    """Advance the delayed members' clocks, because faults may have put them far behind."""
    for node in nodes:
        if "secondaryDelaySecs" in kinds.get(node.name, ()):
            node.machine.clock.skew_ms += 3_600_000
