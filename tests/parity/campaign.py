"""Runs batches on both servers, and reports the differences and the totals."""

from __future__ import annotations

from collections import Counter, defaultdict

from parity import saved
from parity.documented import documented_reason
from parity.judge import Verdict
from parity.known import known_differences
from parity.reach import Reach
from parity.shrinking import shrink
from psdb.cli.columns import columns
from psdb.compat.report import as_text, describe, percentage

RESTART_EVERY = 40
"""The number of batches after which PSDB is restarted in the middle of a batch."""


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
        self._batches += 1
        for position, case in enumerate(batch.cases):
            if position == 1 and self._batches % RESTART_EVERY == 1:
                judge.psdb.restart()
            outcome = judge.judge(batch.collections, case)
            counts[outcome.verdict] += 1
            if outcome.expected is None:
                print(f"\n{case.name}: MongoDB crashed or rejected the collections", flush=True)
                if position == 0:
                    break
                continue
            counts["data"] += has_data(outcome.expected)
            self.reach.add(case, outcome.expected)
            if outcome.verdict is Verdict.DIFFERS and case.name not in known_differences(topology):
                differences.append(outcome)
                if "setup" in outcome.difference.actual:
                    break
        for outcome in differences:  # afterwards, because shrinking replaces the collections
            if reason := documented_reason(outcome.case, outcome.difference):
                self.documented[reason] += 1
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
        for (topology, area), counts in self.counts.items():
            agree, differ = counts[Verdict.AGREES], counts[Verdict.DIFFERS]
            unspecified = counts[Verdict.UNSPECIFIED]
            agreement = percentage(agree, agree + differ)
            data = percentage(counts["data"], agree + differ + unspecified)
            uncounted = unspecified + counts[Verdict.NO_REFERENCE]
            rows.append((f"{topology} {area}", agree + differ, differ, agreement, data, uncounted))
        lines = columns(("", "cases", "differ", "agreement", "with data", "not counted"), rows)
        for (area, command, expected, actual), count in self.kinds.most_common():
            lines.append(f"{count:5} in {area}: {command}: MongoDB {expected}, PSDB {actual}")
        for reason, count in self.documented.most_common():
            lines.append(f"{count:5} documented: {reason}")
        for language, names in self.reach.missing().items():
            if names:
                lines.append(f"Never reached, of the {language}: {' '.join(names)}")
        return lines


def has_data(answers):
    """Return whether a case returned or changed data, apart from the final read after a write."""
    first = answers[0]
    if len(answers) == 2 and "lastErrorObject" in first:
        return bool(first["lastErrorObject"]["n"])
    if len(answers) == 2 and "documents" not in first:
        return bool(first.get("nModified", first.get("n")) or first.get("upserted"))
    lists = ("documents", "values", "n", "nReturned")
    return any(
        answer.get(name) if name in answer else False for answer in answers for name in lists
    ) or not any(name in first for name in (*lists, "error"))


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
