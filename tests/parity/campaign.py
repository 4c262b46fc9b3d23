"""Runs batches on both servers, and reports the differences and the totals."""

from __future__ import annotations

from collections import Counter, defaultdict

from parity import saved
from parity.documented import documented_reason
from parity.judge import Verdict
from parity.known import known_differences
from parity.reach import Reach
from parity.shrinking import shrink
from psdb.compat.cases import View
from psdb.compat.report import as_text, describe, percentage
from psdb.terminal.columns import columns

RESTART_EVERY = 100
"""PSDB is restarted between the setup and the cases of one batch in this many."""


class Campaign:
    """The results so far, for all topologies.

    Attributes:
        shrink_max: How many differences of one kind are shrunk.
        output: The file to which differences are appended.
    """

    def __init__(self, shrink_max, output):
        self.shrink_max, self.output = shrink_max, output
        self.counts = defaultdict(Counter)
        self.kinds = Counter()
        self.documented = Counter()
        self.reach = Reach()
        self._batches = 0

    def run(self, judge, batch):
        topology = judge.psdb.topology
        counts, differences = self.counts[topology, batch.area], []
        known = known_differences(topology)
        self._batches += 1
        if self._batches % RESTART_EVERY == 1:
            judge.psdb.restart_with(batch.collections)
        for position, outcome in enumerate(judge.judge_batch(batch)):
            case = outcome.case
            counts[outcome.verdict] += 1
            if outcome.expected is None:
                print(f"\n{case.name}: MongoDB crashed or rejected the collections", flush=True)
                if position == 0:
                    break
                continue
            counts["data"] += has_data(case, outcome.expected)
            self.reach.add(case, outcome.expected)
            if outcome.verdict is Verdict.DIFFERS and case.name not in known:
                differences.append(outcome)
                if "setup" in outcome.difference.actual:
                    break
        for outcome in differences:  # afterwards, because shrinking replaces the collections
            if reason := documented_reason(outcome.case, outcome.difference):
                self.documented[topology, batch.area, reason] += 1
                saved.append(self.output, batch.area, outcome)
                continue
            kind = (batch.area, *outcome.kind)
            self.kinds[kind] += 1
            if self.kinds[kind] <= self.shrink_max:
                outcome = shrink(judge, outcome)
                print("", f"[{topology}]", *_lines(outcome), sep="\n", flush=True)
            else:
                print("", *describe(outcome.case, outcome.difference), sep="\n", flush=True)
            saved.append(self.output, batch.area, outcome)

    def summary(self):
        rows = []
        totals = {("all", "areas"): sum(self.counts.values(), Counter())}
        for (topology, area), counts in (self.counts | totals).items():
            agree, differ = counts[Verdict.AGREES], counts[Verdict.DIFFERS]
            unspecified = counts[Verdict.UNSPECIFIED]
            agreement = percentage(agree, agree + differ)
            data = percentage(counts["data"], agree + differ + unspecified)
            uncounted = unspecified + counts[Verdict.NO_REFERENCE]
            rows.append((f"{topology} {area}", agree + differ, differ, agreement, data, uncounted))
        lines = columns(("", "cases", "differ", "agreement", "with data", "not counted"), rows)
        for (area, command, expected, actual), count in self.kinds.most_common():
            lines.append(f"{count:5} in {area}: {command}: MongoDB {expected}, PSDB {actual}")
        for (topology, area, reason), count in self.documented.most_common():
            lines.append(f"{count:5} in {topology} {area}, documented: {reason}")
        for language, names in self.reach.missing().items():
            if names:
                lines.append(f"Never reached, of the {language}: {' '.join(names)}")
        return lines


def has_data(case, answers):
    """Return whether a case returned or changed data. The read that checks a write is ignored."""
    is_checked_write = len(answers) == 2 and case.steps[0].view is View.REPLY
    if is_checked_write and "aggregate" in case.steps[0].command:  # `$merge` or `$out`
        return "error" not in answers[0]
    return any(map(_is_productive, answers[:1] if is_checked_write else answers))


def _is_productive(answer):
    answer = answer.get("lastErrorObject", answer)
    if "nInserted" in answer:  # bulkWrite
        return any(answer[name] for name in ("nInserted", "nModified", "nUpserted", "nDeleted"))
    for name in ("upserted", "nModified", "n", "documents", "values", "nReturned"):
        if name in answer:
            return bool(answer[name])
    return bool(answer) and "error" not in answer


def _lines(outcome):
    name, *lines = describe(outcome.case, outcome.difference)
    collections = [
        f"  {each.name}: "
        + " ".join(
            as_text(part)
            for part in (each.options, each.shard_key, each.indexes, each.documents)
            if part
        )
        for each in outcome.collections
        if each.documents or each.indexes
    ]
    return [name, *collections, *lines]
