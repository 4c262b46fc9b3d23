"""The planner's result: the winning plan, which can be executed or explained."""

from __future__ import annotations

from typing import Final

from psdb_base.documents.values import Document
from psdb_base.scheduling.pausing import PAUSE_STEPS, pace, pausable
from psdb_shardsvr.planning import cardinality, explain
from psdb_shardsvr.planning.execution import Execution
from psdb_shardsvr.planning.multi_planner import Outcome, Trial
from psdb_shardsvr.planning.nodes import CollectionScan, Node
from psdb_shardsvr.planning.query import Query
from psdb_store.records.record import Record


class Plan:
    """A query with its chosen plan.

    Attributes:
        query: The query.
        winner: The root node of the winning plan.
    """

    __slots__ = ("_outcome", "_plans", "_trial_execution", "query", "winner")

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
        self._trial_execution = None if outcome is None else outcome.execution

    @property
    def sorted_by_index(self) -> bool:
        """Whether an index provides the requested order, so that no blocking sort is needed."""
        return self.query.sort is not None and not cardinality.has_sort(self.winner)

    @property
    def is_cached(self) -> bool:
        return self._outcome is not None and self._outcome.entry is not None

    @property
    def scans_collection(self) -> bool:
        return CollectionScan.stage in self.winner.stages()

    @property
    def has_sorted(self) -> bool:
        """Whether the trial has ended any blocking sort: it has records, or has found none."""
        execution = self._trial_execution
        if execution is None or execution.failed is not None:
            return False
        return execution.found > 0 or execution.root.done

    @pausable
    def preview(self, work: int) -> list[Record] | None:
        """Continue the trial up to some work, and return all results if it has found them."""
        execution = self._trial_execution = self.resume()
        Trial(self.winner, execution).run_until(work, self.query)
        is_complete = execution.root.done or execution.found == self.query.limit
        return execution.peek() if is_complete and execution.failed is None else None

    @pausable
    def run_to_gap(self, work: int, most: int) -> list[Record] | None:
        """Continue the trial until some work finds no match, and return its results so far.

        Returns None if it ends before that, or has found `most` results.
        """
        execution = self._trial_execution = self.resume()
        trial = Trial(self.winner, execution)
        end = trial.work + work
        while not (trial.failed or execution.root.done or execution.found >= most):
            if trial.work >= end:
                return execution.peek()
            count = execution.found
            execution.advance(min(work, most - count))
            if execution.found > count:
                end = trial.work + work
            pace(PAUSE_STEPS)
        return None

    def open(self) -> Execution:
        """Start an execution, and count it for `$indexStats`."""
        count_index_accesses(self.winner)
        return self.resume()

    def resume(self) -> Execution:
        """Return the execution that won the trial, if any. Later calls return a new one."""
        resumed, self._trial_execution = self._trial_execution, None
        return Execution(self.query, self.winner) if resumed is None else resumed

    @pausable
    def explain(self, verbosity: str, execution: Execution | None = None) -> Document:
        """Describe the plan in the format of MongoDB's `explain`.

        Args:
            verbosity: `queryPlanner`, `executionStats` or `allPlansExecution`.
            execution: A finished execution of this plan. If it is omitted and the verbosity needs
                statistics, the plan is run to completion.
        """
        trials = [] if self._outcome is None else self._outcome.trials
        rejected = [node for node in self._plans if node is not self.winner]
        document = {
            "queryPlanner": explain.planner_section(
                self.query, self.winner, rejected, is_cached=self.is_cached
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


def count_index_accesses(root: Node) -> None:
    """Increment the `$indexStats` counter of each index in a plan, however many scans it has."""
    for index in root.indexes_read():
        index.accesses += 1
