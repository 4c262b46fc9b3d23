"""What the cluster should be, given the replies that its clients and operators have received."""

from __future__ import annotations

from collections import Counter, defaultdict
from contextlib import contextmanager
from dataclasses import dataclass

from sim.workloads.workload import expect


class Catalog:
    """The values that each register of the catalog may have.

    A command that succeeded leaves one value, and one that was refused changes nothing. A command
    without a reply may take effect at any later time, and two that overlap in either order.
    """

    def __init__(self):
        self._values = {}
        self._unanswered = defaultdict(list)
        self._running = Counter()
        self._overlapped = set()

    def set(self, effects):
        for register, value in effects.items():
            earlier = self._values.get(register, [None]) if register in self._overlapped else []
            self._values[register] = [*earlier, value]

    def unset_overlapped(self, registers):
        self.set({register: None for register in registers if register in self._overlapped})

    def may_set(self, effects):
        for register, value in effects.items():
            self._unanswered[register].append(value)

    @contextmanager
    def running(self, registers):
        registers = list(registers)
        self._running.update(registers)
        self._overlapped |= {register for register in registers if self._running[register] > 1}
        try:
            yield
        finally:
            self._running.subtract(registers)
            self._overlapped = {each for each in self._overlapped if self._running[each]}

    def possible(self, register):
        return [*self._values.get(register, [None]), *self._unanswered[register]]

    def check(self, actual):
        """Compare with the cluster's registers. None, False and {} all mean that one is not set."""
        for register in dict.fromkeys([*self._values, *actual]):
            found, possible = actual.get(register), self.possible(register)
            is_unset = not found and not all(possible)
            expect(is_unset or found in possible, f"{register} is {found}, not one of {possible}")


@dataclass(frozen=True)
class Change:
    """An atomic write. It took effect after one cluster time, and no later than another.

    Attributes:
        documents: The new documents, or None for deleted ones, by collection and `_id`.
    """

    after: object
    by: object
    documents: dict


class Data:
    """The documents of all collections, and the acknowledged writes that led to them."""

    def __init__(self):
        self.collections = defaultdict(dict)
        self.history = []
        self.deletions_sent = set()

    def apply(self, after, reply, documents):
        self.history.append(Change(after, reply["operationTime"], documents))
        for (name, identifier), document in documents.items():
            if document is None:
                del self.collections[name][identifier]
            else:
                self.collections[name][identifier] = document

    def check(self, name, found):
        wanted = self.collections[name]
        wrong = [key for key in wanted.keys() | found.keys() if wanted.get(key) != found.get(key)]
        shown = [(key, found.get(key), wanted.get(key)) for key in sorted(wrong)[:3]]
        expect(not wrong, f"{len(wrong)} documents of {name} are wrong; found and wanted: {shown}")
