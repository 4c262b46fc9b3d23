"""Runs and judges many cases, and summarizes their findings."""

from __future__ import annotations

import importlib
from collections import Counter
from contextlib import ExitStack, suppress
from functools import cache

from sim.explorer.cases import SERIES, WHOLE
from sim.explorer.deployments import THRESHOLDS, Cluster
from sim.explorer.forks import Template
from sim.explorer.judge import Judge
from sim.explorer.schedule import run_cases
from support.sources import modules
from support.thresholds import holders

SERVER_PACKAGES = (
    "psdb_configsvr",
    "psdb_query",
    "psdb_router",
    "psdb_server",
    "psdb_shardsvr",
    "psdb_store",
)


class Explorer(ExitStack):
    """Keeps the judge, and a prepared cluster for each layout and size."""

    def __init__(self):
        super().__init__()
        preload()
        self._clusters = {}
        self.judge = Judge(cache(self.history_of))
        self.callback(self.judge.close)

    def explore(self, cases, share=WHOLE, is_traced=False):
        """Yield each numbered case with its `Finding`, or with None."""
        for group in by_opening(
            case for case in cases if case.message in SERIES or share.has(case)
        ):
            for case, history in self._run(group, share, is_traced):
                finding = self.judge.finding(case, history)
                if finding and history.held:
                    finding = finding._replace(detail=f"{finding.detail} (held: {history.held})")
                yield case, finding

    def history_of(self, case):
        ((_, history),) = self._run([case])
        return history

    def _run(self, cases, share=WHOLE, is_traced=False):
        key = cases[0].sharded, cases[0].members
        if key not in self._clusters:
            self._clusters[key] = Template(Cluster, *key)
            self.callback(self._clusters[key].close)
        return self._clusters[key].call(run_cases, cases, share, is_traced)


def by_opening(cases):
    groups = {}
    for case in dict.fromkeys(cases):
        groups.setdefault(case.opening, []).append(case)
    return list(groups.values())


def report(findings):
    """Describe findings by symptom and request, with the command that replays one of each."""
    groups, lines = {}, []
    for case, finding in findings.items():
        groups.setdefault((finding.symptom, case.request), []).append(case)
    for (symptom, request), cases in sorted(groups.items()):
        changes = Counter(case.change for case in cases)
        lines += [
            f"{request}: {symptom}, with "
            + ", ".join(f"{name} ({n})" for name, n in changes.items()),
            f"    {findings[cases[0]].detail}",
            f'    make explore ARGS="--trace {cases[0]}"',
        ]
    return "\n".join(lines)


def preload():
    """Import what servers import on first use, which each forked case would otherwise repeat."""
    for name in modules():
        if name.startswith(SERVER_PACKAGES) and not name.endswith("__main__"):
            with suppress(ModuleNotFoundError):  # an optional package, such as ICU
                importlib.import_module(name)
    for name in THRESHOLDS:
        holders(name)
