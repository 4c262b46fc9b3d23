"""The road: the steps that every command takes, in this order, on every role.

parse
    The message becomes a request: the command's row, its generic arguments, its fields. First, as
    all else looks at these; what is malformed is refused before it has touched anything.
session
    The session is in use, and an operation begins. Not before `parse`, or nonsense would keep
    sessions alive; before all that may wait, so that whoever waits can be listed, stopped and timed
    out.
who may
    Whether this client may run it (`psdb_server.auth.authorization`). Before `admit`: what state a
    server is in is told to those who may ask, and nobody else has a server wait.
admit
    Whether this node may run it, now: a member asks whether it is the primary, the time to be read
    at, what the shard owns. Some of these wait. The last one before `run` rests on what may change
    with the next turn of the loop, so nothing waits after it that does not look again.
run
    The handler, inside the layers that hold for its kind: a write takes its session's turn and
    passes the lock of `fsync`.
settle
    What the answer rests on becomes certain: a write's log is committed, its write concern met.
    Around `run`, as errors wait as well: they too tell of a state that could be undone.
reply
    The result or the error becomes one message. Last, and for all at one place, so that times,
    labels and topology version are those of the moment in which the answer leaves.

A role composes its road of admissions and layers, which say for which commands they are. The steps
of each command are chosen once, when the node is made: a `ping` passes none of them.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Coroutine
from typing import Any, NamedTuple, TypeAlias

from msgspec import Struct

from psdb_server.auth.authorization import authorize, guard_cursors, is_restricted
from psdb_server.dispatch.command import Command, CommandTable, Request

Ask: TypeAlias = Callable[[Request], Awaitable[None] | None]
"""One question: None when the answer is yes at once, else what to wait for; raises for no."""
Run: TypeAlias = Callable[[Request], Coroutine[Any, Any, Any]]


def every(_command: Command) -> bool:
    """Tell that a step is for all commands."""
    return True


class Admission(Struct, frozen=True):
    """One question of the step `admit`.

    Attributes:
        name: As `MiddlewareStack.describe` tells it.
        ask: The question.
        of: Tells which commands it is for.

    """

    name: str
    ask: Ask
    of: Callable[[Command], bool] = every


class Middleware(Struct, frozen=True):
    """What surrounds the handler: a part of `run`, or of `settle`.

    Attributes:
        name: As `MiddlewareStack.describe` tells it.
        around: Makes of what is inside what is called instead.
        of: Tells which commands it is for.

    """

    name: str
    around: Callable[[Run], Run]
    of: Callable[[Command], bool] = every


class HandlerChain(NamedTuple):
    """The steps of one command between `session` and `reply`."""

    questions: tuple[Ask, ...]
    run: Run


class MiddlewareStack:
    """The steps of one role.

    Args:
        admissions: In the order in which they are asked.
        layers: Around the handler, the outermost first.

    """

    def __init__(
        self, admissions: tuple[Admission, ...] = (), layers: tuple[Middleware, ...] = ()
    ) -> None:
        self._admissions = admissions
        self._layers = layers

    def ways(self, table: CommandTable, *, users: bool = False) -> dict[str, HandlerChain]:
        """Choose the steps of each command that has a handler.

        Args:
            table: The commands.
            users: It matters which user sends them.

        """
        return {name: self._way(row, users) for name, row in table.items() if row.run is not None}

    def _way(self, command: Command, users: bool) -> HandlerChain:
        assert command.run is not None
        run: Run = command.run
        for layer in reversed(self._layers):
            if layer.of(command):
                run = layer.around(run)
        if users:
            run = guard_cursors(command, run)
        questions = [one.ask for one in self._admissions if one.of(command)]
        if is_restricted(command, enforces_auth=users):
            questions.insert(0, authorize)
        return HandlerChain(tuple(questions), run)

    def describe(self, command: Command) -> list[str]:
        """Name the steps of a command between `session` and `reply`."""
        return [
            "who may",
            *(one.name for one in self._admissions if one.of(command)),
            *(layer.name for layer in self._layers if layer.of(command)),
            "run",
        ]
