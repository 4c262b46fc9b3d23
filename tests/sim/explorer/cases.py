"""A case: one value of each dimension, and the name by which it is replayed."""

from __future__ import annotations

import random
from typing import NamedTuple

from sim.explorer.changes import CHANGES, is_possible
from sim.explorer.contexts import CONTEXTS
from sim.explorer.dataset import LAYOUTS, MAIN, OTHER
from sim.explorer.faults import FAULTS
from sim.explorer.requests import REQUESTS

STALE, CURRENT, NEW = ROUTERS = "stale", "current", "new"
"""The stale router has used all collections, the current one also makes the change, and the new one
has cached nothing."""
BEFORE, AFTER, CHANGE_HELD, REQUEST_HELD = "before", "after", "change-held", "request-held"
HELD = CHANGE_HELD, REQUEST_HELD
EVERY, COMMANDS = SERIES = "every", "commands"
"""These stand for one case for each message, or for each message that is not a reply."""


class Case(NamedTuple):
    """One run of a request and a change.

    Attributes:
        change: The name of a change, or several that are joined by `+`.
        target: The collection that the change concerns.
        sharded: A key of `LAYOUTS`.
        moment: When the request runs, relative to the change.
        message: The number of the held message, modulo their count, or one of `SERIES`.
    """

    request: str
    context: str
    change: str
    target: str
    sharded: str
    router: str = STALE
    fault: str = "none"
    moment: str = AFTER
    message: str = "0"

    def __str__(self):
        return "/".join(self)

    @property
    def changes(self):
        return [CHANGES[name] for name in self.change.split("+")]

    @property
    def change_steps(self):
        return [step for change in self.changes for step in change.steps(self.target)]

    @property
    def data_steps(self):
        """The steps of the change that one server would also run."""
        return [step for step in self.change_steps if not step.is_placement]

    @property
    def request_steps(self):
        return CONTEXTS[self.context].steps_of(REQUESTS[self.request])

    @property
    def may_change_definitions(self):
        return self.fault != "none" or any(step.is_ddl for step in self.request_steps)

    @property
    def changes_search_indexes(self):
        return any(step.is_ddl and "SearchIndex" in step.name for step in self.request_steps)

    @property
    def may_change_data(self):
        """Whether the final data is worth reading. Other cases check the change's own effect."""
        return self.fault != "none" or any(step.writes for step in self.request_steps)

    @property
    def members(self):
        return 3 if CONTEXTS[self.context].on_secondary or FAULTS[self.fault].needs_replicas else 1

    @property
    def is_valid(self):
        request, sharded = REQUESTS[self.request], LAYOUTS[self.sharded]
        return (
            (request.uses_other or (self.target == MAIN and OTHER not in sharded))
            and (self.fault == "none" or self.moment in HELD)
            and is_possible(self.change.split("+"), self.target in sharded)
            and CONTEXTS[self.context].accepts(request.steps)
        )

    @property
    def opening(self):
        """What determines the run up to the hold, or up to the request. Equal openings run once."""
        cluster = self.sharded, self.members, self.moment, self.message
        if self.moment in (BEFORE, REQUEST_HELD):
            return *cluster, self.request, self.context, self.router
        setup = repr([step.command for step in REQUESTS[self.request].setup])
        return *cluster, self.change, self.target, setup, CONTEXTS[self.context].on_secondary


class Share(NamedTuple):
    """One of several equal parts of the cases."""

    number: int = 0
    parts: int = 1

    def has(self, case):
        return random.Random(str(case)).randrange(self.parts) == self.number % self.parts


WHOLE = Share()
