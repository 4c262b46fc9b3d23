"""A snapshot isolation checker for list-append histories, in the style of Jepsen's Elle.

Each value is appended once, so a list reveals the order of its writers. This yields a dependency
graph with write-write (ww), write-read (wr) and read-write (rw) edges. Snapshot isolation forbids
every cycle without two consecutive rw edges, which includes Adya's G0, G1c and G-single. Aborted
reads (G1a) and intermediate reads (G1b) are detected directly from the lists.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from itertools import pairwise

from sim.workloads.workload import expect

type Edges = dict[str, set[str]]


@dataclass
class Appends:
    """One transaction.

    Attributes:
        name: A unique name.
        appended: The appended lists and values, in order.
        read: The values read from each list, excluding the transaction's own.
        committed: The outcome, or None while it is unknown.
    """

    name: str
    appended: list[tuple[str, str]] = field(default_factory=list)
    read: list[tuple[str, list[str]]] = field(default_factory=list)
    committed: bool | None = None

    def note_read(self, key: str, values: list[str]) -> None:
        """Record a read. The transaction's own values must be at the end of the list."""
        own = [value for name, value in self.appended if name == key]
        count = len(values) - len(own)
        expect(values[count:] == own, f"{self.name} does not see what it appended: {values}")
        self.read.append((key, values[:count]))


def check(history: Iterable[Appends], lists: dict[str, list[str]]) -> int:
    """Check a history against the lists as they are in the end.

    Returns:
        How many transactions are in cycles that snapshot isolation allows: write skew.

    """
    known = {one.name: one for one in history}
    owner = {value: one for one in known.values() for _, value in one.appended}
    for key, values in lists.items():
        expect(len(set(values)) == len(values), f"{key} has a value twice: {values}")
        aborted = [value for value in values if owner[value].committed is False]
        expect(not aborted, f"{key} has what was aborted: {aborted}")
    for one in known.values():
        there = [value in lists.get(key, ()) for key, value in one.appended]
        expect(all(there) or not any(there), f"{one.name} is there by half")
        expect(all(there) or one.committed is not True, f"{one.name} was committed and is lost")
        one.committed = all(there) if one.appended else one.committed
    depends, before = _edges([one for one in known.values() if one.committed], lists, owner)
    composed = {
        name: {*after, *(last for one in after for last in before.get(one, ()) if last != name)}
        for name, after in depends.items()
    }
    for name, after in depends.items():
        back = [one for one in after if name in before.get(one, ())]
        expect(not back, f"{back} depend on {name}, and have not seen all of it")
    found = cycles(composed)
    expect(not found, f"snapshot isolation forbids this cycle: {found[:1]}")
    names = {*depends, *before}
    whole = {name: depends.get(name, set()) | before.get(name, set()) for name in names}
    return sum(map(len, cycles(whole)))


def _edges(
    committed: list[Appends], lists: dict[str, list[str]], owner: dict[str, Appends]
) -> tuple[Edges, Edges]:
    """Return the dependency edges (ww, wr) and the anti-dependency edges (rw)."""
    depends: Edges = {one.name: set() for one in committed}
    before: Edges = {one.name: set() for one in committed}

    def note(edges: Edges, first: str, second: str) -> None:
        if first != second:
            edges[first].add(second)

    for values in lists.values():
        for first, second in pairwise(values):
            note(depends, owner[first].name, owner[second].name)
    for one in committed:
        for key, seen in one.read:
            values = lists.get(key, [])
            expect(values[: len(seen)] == seen, f"{one.name} has read {seen} of {key}: {values}")
            if seen:
                note(depends, owner[seen[-1]].name, one.name)
            if len(seen) < len(values):
                following = owner[values[len(seen)]].name
                halved = seen and following == owner[seen[-1]].name and following != one.name
                expect(not halved, f"{one.name} has read the middle of {following}")
                note(before, one.name, following)
    return depends, before


def cycles(edges: Edges) -> list[list[str]]:
    """Return the strongly connected components with more than one node (Tarjan's algorithm)."""
    number: dict[str, int] = {}
    low: dict[str, int] = {}
    path: list[str] = []
    on_path: set[str] = set()
    groups: list[list[str]] = []
    for root in edges:
        work = [] if root in number else [(root, iter(sorted(edges[root])))]
        if work:
            number[root] = low[root] = len(number)
            path.append(root)
            on_path.add(root)
        while work:
            name, following = work[-1]
            for after in following:
                if after not in number:
                    number[after] = low[after] = len(number)
                    path.append(after)
                    on_path.add(after)
                    work.append((after, iter(sorted(edges.get(after, ())))))
                    break
                if after in on_path:
                    low[name] = min(low[name], number[after])
            else:
                work.pop()
                if work:
                    low[work[-1][0]] = min(low[work[-1][0]], low[name])
                if low[name] == number[name]:
                    at = path.index(name)
                    group, path[at:] = path[at:], []
                    on_path.difference_update(group)
                    if len(group) > 1:
                        groups.append(group)
    return groups
