"""A plan: how a query is answered, and what `explain` tells of it."""

from __future__ import annotations

from typing import Final

from psdb_base.values import Document
from psdb_shardsvr.planning import cardinality, explain
from psdb_shardsvr.planning.execution import Execution
from psdb_shardsvr.planning.nodes import Node
from psdb_shardsvr.planning.query import Query
from psdb_shardsvr.planning.trial import Outcome


class Plan:
    """How a query is answered.

    Attributes:
        query: The query.
        winner: The plan chosen.

    """

    __slots__ = ("_outcome", "_plans", "_warm", "query", "winner")

    def __init__(
        self,
        query: Query,
        winner: Node,
        plans: list[Node] | None = None,
        outcome: Outcome | None = None,
    ) -> None:
        self.query = query
        self.winner = winner
        self._plans = plans or []
        self._outcome = outcome
        self._warm = None if outcome is None else outcome.execution

    @property
    def sorted_by_index(self) -> bool:
        """The order that was asked for comes from an index, without a sort."""
        return self.query.sort is not None and not cardinality.has_sort(self.winner)

    def open(self) -> Execution:
        """Begin to run the plan; the first run goes on from where a trial left it."""
        warm, self._warm = self._warm, None
        count_use(self.winner)
        return Execution(self.query, self.winner) if warm is None else warm

    def explain(self, verbosity: str, execution: Execution | None = None) -> Document:
        """Describe the plan as MongoDB's `explain` does.

        Args:
            verbosity: `queryPlanner`, `executionStats` or `allPlansExecution`.
            execution: A run of this plan, finished, for all but the first verbosity; made and
                run to its end when it is not given.

        """
        trials = [] if self._outcome is None else self._outcome.trials
        rejected = [node for node in self._plans if node is not self.winner]
        is_cached = self._outcome is not None and self._outcome.is_cached
        document = {
            "queryPlanner": explain.planner_section(
                self.query, self.winner, rejected, is_cached=is_cached
            )
        }
        if verbosity == "queryPlanner":
            return document
        if execution is None:
            execution = self.open()
            while not execution.done:
                execution.next_batch(_BATCH)
        statistics = explain.statistics_section(self.winner, execution)
        document["executionStats"] = statistics
        if verbosity == "allPlansExecution":
            statistics["allPlansExecution"] = [
                explain.trial_section(trial.node, trial.execution, 1 + trial.productivity)
                for trial in trials
            ]
        return document


_BATCH: Final = 1024


def count_use(node: Node) -> None:
    """Count a use of every index of a plan, for `$indexStats`."""
    index = getattr(node, "index", None)
    if index is not None:
        index.accesses += 1
    for child in node.children:
        count_use(child)
