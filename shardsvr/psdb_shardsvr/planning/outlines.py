"""Plan outlines: a plan without its constants, as the plan cache stores it."""

from __future__ import annotations

from typing import Any

from msgspec import Struct

from psdb_base.scheduling.pausing import paced, pausable
from psdb_shardsvr.planning import nodes
from psdb_shardsvr.planning.nodes import Node


class Outline(Struct, frozen=True):
    """What distinguishes a plan from the other candidates for the queries of its shape.

    Attributes:
        stages: The names of its stages.
        scans: The name and the key fields of each scanned index. A wildcard index has one pair for
            each path.
    """

    stages: frozenset[str]
    scans: frozenset[tuple[str, tuple[str, ...]]]

    @property
    def indexes(self) -> frozenset[str]:
        return frozenset(name for name, _ in self.scans)

    @property
    def may_be_union(self) -> bool:
        """Whether the plan may scan an index for each branch of an `$or`."""
        return not self.stages.isdisjoint((nodes.Or.stage, nodes.SortMerge.stage))


@pausable
def outline_of(plan: Node) -> Outline:
    found: list[Any] = [plan]
    for node in found:
        found += node.children
    scans = (node for node in paced(found) if isinstance(node, nodes.IndexScan))
    return Outline(
        frozenset(node.stage for node in paced(found)),
        frozenset((scan.index.name, tuple(scan.pattern)) for scan in scans),
    )
