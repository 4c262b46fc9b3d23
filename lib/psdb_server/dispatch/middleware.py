"""The middleware stack: the ordered steps through which every server role runs a command.

1. Parse. Look up the command and validate its arguments. This comes first so that a malformed
   request has no side effects.
2. Session. Register the session and begin an operation. This follows parsing, so that invalid
   requests do not keep sessions alive, and precedes every wait, so that a waiting command can be
   listed, killed and timed out.
3. Authorize (`psdb_server.auth.authorization`). This precedes admission, so that an unauthorized
   client can neither learn the server's state nor make it wait.
4. Admit. Check that this node may run the command now: on a member, that it is primary, has reached
   the read timestamp and owns the data. Some checks wait. The last one depends on state that any
   `await` can change, so code that waits after it must check again.
5. Run. Call the handler inside its middleware. A write, for example, checks out its session and
   passes the `fsync` lock.
6. Settle. Wait until the log is committed and the write concern is met. This step wraps the handler
   so that errors wait too: they also reveal state that could be rolled back.
7. Reply. Encode the result or error. This comes last and has one implementation, so that cluster
   times, labels and the topology version are current when the reply is sent.

A role builds its stack from admissions and middleware, each of which declares the commands it
applies to. Every command's chain is assembled once, when the node is created, so a command pays
only for the steps that apply to it.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Coroutine
from typing import Any, NamedTuple

from msgspec import Struct

from psdb_base.scheduling.pausing import CHECK, pausable
from psdb_server import dispatch
from psdb_server.auth.authorization import authorize, guard_cursors, is_restricted
from psdb_server.dispatch.command import Command, Request
from psdb_server.dispatch.command_table import CommandTable
from psdb_server.dispatch.locales import check_locales, may_name_locale

type AdmissionCheck = Callable[[Request], Awaitable[None] | None]
"""Returns None to admit a request at once, or an awaitable to wait for. Raises to reject it."""
type Run = Callable[[Request], Coroutine[Any, Any, Any]]


def all_commands(_command: Command) -> bool:
    return True


@pausable
def _evaluate_let(request: Request) -> None:
    """Evaluate `let` while the request depends on no state, so that a long loop can pause."""
    if request.args.get("let"):
        CHECK.set(request.op.on_steps)  # a request that a router forwards has no check yet
        request.node.contexts.of(request).evaluate_early()


class Admission(Struct, frozen=True):
    """One check of the admit step.

    Attributes:
        name: The name that `MiddlewareStack.describe` reports.
        applies_to: Selects the commands that are checked.
    """

    name: str
    check: AdmissionCheck
    applies_to: Callable[[Command], bool] = all_commands


class Middleware(Struct, frozen=True):
    """A wrapper around command handlers, in the run or settle step.

    Attributes:
        name: The name that `MiddlewareStack.describe` reports.
        wrap: Receives the inner handler and returns its replacement.
        applies_to: Selects the commands that are wrapped.
    """

    name: str
    wrap: Callable[[Run], Run]
    applies_to: Callable[[Command], bool] = all_commands


class HandlerChain(NamedTuple):
    """One command's authorization and admission checks, and its wrapped handler."""

    checks: tuple[AdmissionCheck, ...]
    run: Run


class HandlerChains(dict[str, HandlerChain]):
    """The chains by command name. Each is assembled on first use, which shortens startup."""

    def __init__(self, assemble: Callable[[str], HandlerChain]) -> None:
        super().__init__()
        self._assemble = assemble

    def __missing__(self, name: str) -> HandlerChain:
        chain = self[name] = self._assemble(name)
        return chain


class MiddlewareStack:
    """The admissions and middleware of one server role.

    Args:
        admissions: In the order in which they are checked.
        middleware: Ordered from outermost to innermost.
    """

    def __init__(
        self, admissions: tuple[Admission, ...] = (), middleware: tuple[Middleware, ...] = ()
    ) -> None:
        self._admissions = admissions
        self._middleware = middleware

    def chains(
        self, table: CommandTable, *, enforces_auth: bool = False, is_older: bool = False
    ) -> HandlerChains:
        """Return the chains of a table's commands. `is_older` follows `--mongodb-version`."""
        return HandlerChains(lambda name: self._chain(table[name], enforces_auth, is_older))

    def _chain(self, command: Command, enforces_auth: bool, is_older: bool) -> HandlerChain:
        assert command.run is not None
        run: Run = command.run
        if is_older:
            run = dispatch.older_versions.checking_queries(run)
        for step in reversed(self._middleware):
            if step.applies_to(command):
                run = step.wrap(run)
        if enforces_auth:
            run = guard_cursors(command, run)
        checks = [step.check for step in self._admissions if step.applies_to(command)]
        if "let" in command.field_set.by_name:
            checks.insert(0, _evaluate_let)
        if may_name_locale(command):
            checks.insert(0, check_locales)
        if is_older:
            checks.insert(0, dispatch.older_versions.check_fields)
        if is_restricted(command, enforces_auth=enforces_auth):
            checks.insert(0, authorize)
        return HandlerChain(tuple(checks), run)

    def describe(self, command: Command) -> list[str]:
        """Return the names of a command's steps, from authorization to its handler."""
        return [
            "authorize",
            *(step.name for step in self._admissions if step.applies_to(command)),
            *(step.name for step in self._middleware if step.applies_to(command)),
            "run",
        ]
