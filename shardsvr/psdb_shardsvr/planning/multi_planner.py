"""The multi-planner: picks a plan by running all candidates with equal, growing work budgets."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_base.scheduling.pausing import pausable
from psdb_shardsvr.planning import cardinality, tie_breaks
from psdb_shardsvr.planning.execution import Execution
from psdb_shardsvr.planning.explain import collation_field
from psdb_shardsvr.planning.nodes import Node
from psdb_shardsvr.planning.outlines import outline_of
from psdb_shardsvr.planning.query import Query
from psdb_shardsvr.planning.stages.scanning import Stage
from psdb_shardsvr.planning.statement_cache import REPLAN_FACTOR, Entry, cache_key, cache_of

FIRST_ROUND: Final = 8
WORKS_MAX: Final = 10_000
"""MongoDB's `internalQueryPlanEvaluationWorks`."""
KEY_COST: Final = 1 / 3
WASTE_RATIO: Final = 2
WASTE_SLACK: Final = 2
"""A plan is wasteful above `WASTE_RATIO` examined documents per match, plus this allowance."""
SOLE_PLAN_WORKS: Final = 64
"""The work after which a sole candidate is judged; skip scans are tried if it is wasteful."""
RESULTS_WANTED: Final = 101
"""MongoDB's `internalQueryPlanEvaluationMaxResults`."""


class Trial(Struct):
    """A candidate plan and its execution so far."""

    node: Node
    execution: Execution

    @property
    def work(self) -> int:
        """The number of keys and documents examined."""
        root = self.execution.root
        return root.total("keys_examined") + root.total("docs_examined")

    @property
    def cost(self) -> float:
        """The weighted work: a key costs less to examine than a document."""
        root = self.execution.root
        return root.total("docs_examined") + root.total("keys_examined") * KEY_COST

    @property
    def is_wasteful(self) -> bool:
        """Whether the plan has examined many documents per match."""
        docs, matched = _examined_and_matched(self.execution.root)
        return docs > WASTE_RATIO * matched + WASTE_SLACK

    @property
    def productivity(self) -> float:
        """Rows produced per key or document examined."""
        return self.execution.found / max(self.work, 1)

    @pausable
    def run_until(self, limit: int, query: Query) -> None:
        """Run in growing steps until the work reaches `limit` or the plan has enough rows."""
        step = FIRST_ROUND
        while (left := limit - self.work) > 0 and not self.has_enough(query):
            self.execution.advance(min(step, left))
            step *= 2

    def has_enough(self, query: Query) -> bool:
        """Return whether the plan has failed, finished or produced a full first batch."""
        wanted = RESULTS_WANTED if query.limit is None else min(RESULTS_WANTED, query.limit)
        execution = self.execution
        return self.failed or execution.root.done or execution.found >= wanted

    @property
    def failed(self) -> bool:
        """Whether the plan's sort exceeded its memory limit."""
        return self.execution.failed is not None


class Outcome(Struct):
    """The result of plan selection.

    Args:
        number: The winner's position among the plans.
        execution: The winner's execution, ready to be resumed.
        trials: The trials of all plans; empty if there was no competition.
        entry: The plan cache entry from which the winner came, if any.
    """

    number: int
    execution: Execution
    trials: list[Trial]
    entry: Entry | None = None


@pausable
def run_cached(query: Query, entry: Entry, plans: list[Node]) -> Outcome | None:
    """Start the cached winner. Return None if it is not a candidate, fails or works too much."""
    for number, plan in enumerate(plans):
        if outline_of(plan) == entry.outline:
            cached = Trial(plan, Execution(query, plan))
            cached.run_until(max(entry.allowance, FIRST_ROUND), query)
            if cached.failed or not cached.has_enough(query):
                return None
            return Outcome(number, cached.execution, [], entry)
    return None


@pausable
def choose(query: Query, plans: list[Node], fallbacks: Callable[[], list[Node]]) -> Outcome:
    """Choose a plan by trial, and cache it if it had rivals.

    Args:
        query: The query.
        plans: The primary candidates. Fallback plans are appended to this list if they are tried.
        fallbacks: Builds further candidates, which are tried only if the primary ones are wasteful.
    """
    cache = cache_of(query.collection)
    if len(plans) == 1:
        sole = Trial(plans[0], Execution(query, plans[0]))
        sole.run_until(SOLE_PLAN_WORKS, query)
        if not sole.is_wasteful:
            return Outcome(0, sole.execution, [])
        number, trials = 0, [sole]
    else:
        number, trials = race(query, plans)
    if trials[number].is_wasteful:
        others = fallbacks()
        if others:
            plans += others
            number, trials = race(query, plans)
    winner = trials[number]
    work, is_unfinished = winner.work, not winner.has_enough(query)
    if len(plans) > 1 and not winner.execution.root.done:
        cheaper = cardinality.cheaper_plan(query, plans, number, winner.execution.examined()[::-1])
        if cheaper is not None and not trials[cheaper[1]].failed:
            upper_bound, number = cheaper
            winner = trials[number]
            work = max(winner.work, min(2 * upper_bound, WORKS_MAX // REPLAN_FACTOR))
    if len(plans) > 1:
        stats = _creation_stats(query, number, trials)
        entry = Entry(outline_of(plans[number]), work, stats, is_unfinished=is_unfinished)
        cache.add(cache_key(query), entry)
    return Outcome(number, winner.execution, trials if len(plans) > 1 else [])


@pausable
def _creation_stats(query: Query, number: int, trials: list[Trial]) -> Document:
    """Return the statistics that `$planCacheStats` reports for a winning plan."""
    created: Document = {
        "query": query.filter.spec,
        "sort": {} if query.sort is None else query.sort.spec,
        "projection": {} if query.projection is None else query.projection.spec,
        **collation_field(query.collation),
    }
    order = [number, *(other for other in range(len(trials)) if other != number)]
    return {
        "timeOfCreation": query.env.get("NOW"),
        "createdFromQuery": created,
        "cachedPlan": trials[number].node.explain(),
        "creationExecStats": [
            {
                "nReturned": trials[position].execution.found,
                "totalKeysExamined": trials[position].execution.root.total("keys_examined"),
                "totalDocsExamined": trials[position].execution.root.total("docs_examined"),
            }
            for position in order
        ],
        "candidatePlanScores": [1 + trials[position].productivity for position in order],
    }


@pausable
def race(query: Query, plans: list[Node]) -> tuple[int, list[Trial]]:
    """Run plans against each other, and return the winner's position and all trials.

    Each round gives every plan the same work budget. The first plan to finish or to fill a batch
    wins. If none does, the most productive plan wins.
    """
    trials = [Trial(node, Execution(query, node)) for node in plans]
    size = FIRST_ROUND
    while size <= WORKS_MAX:
        for trial in trials:
            trial.run_until(size, query)
        finished = [
            number
            for number, trial in enumerate(trials)
            if trial.has_enough(query) and not trial.failed
        ]
        if not finished and all(trial.failed for trial in trials):
            return 0, trials
        if finished:
            return _best(plans, {number: _cost(trials[number]) for number in finished}), trials
        size *= 2
    alive = {number: -trial.productivity for number, trial in enumerate(trials) if not trial.failed}
    return _best(plans, alive), trials


def _best(plans: list[Node], scores: dict[int, float]) -> int:
    """Return the position of the plan with the lowest score."""
    lowest = min(scores.values())
    return tie_breaks.preferred(plans, [number for number in scores if scores[number] == lowest])


def _cost(trial: Trial) -> float:
    """Return the total cost of a plan that is exhausted, or else its cost per batch."""
    execution = trial.execution
    if execution.root.done:
        return trial.cost
    return trial.cost * RESULTS_WANTED / max(execution.found, 1)


def _examined_and_matched(stage: Stage) -> tuple[int, int]:
    """Return the numbers of documents examined and of documents that passed the filter."""
    docs, matched = stage.docs_examined, stage.advanced if stage.docs_examined else 0
    for child in stage.children:
        child_counts = _examined_and_matched(child)
        docs, matched = docs + child_counts[0], matched + child_counts[1]
    return docs, matched
