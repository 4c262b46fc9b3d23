"""Declarations of when an admission or middleware is a no-op, which the fast path consults."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from msgspec import Struct

from psdb_base.sharding.shard_versions import RoutingMetadata
from psdb_server.dispatch.command import Command
from psdb_server.dispatch.middleware import Admission, Middleware, MiddlewareStack
from psdb_server.dispatch.templates import RequestTemplate


class NoOp(Struct, frozen=True):
    """Declares when a step has no work to do, so that the fast path may skip it.

    The conditions must all hold. A declaration without conditions says why none is needed.

    Attributes:
        per_request: Checked for every request.
        per_epoch: Depends only on replicated metadata, so its result is cached until that changes.
        because: Why the fast path can always skip the step.

    """

    per_request: Callable[[RequestTemplate], bool] | None = None
    per_epoch: Callable[[RequestTemplate, RoutingMetadata | None], bool] | None = None
    because: str = ""

    def __post_init__(self) -> None:
        if not (self.per_request or self.per_epoch or self.because):
            raise ValueError("a step must declare a condition, or why it needs none")


class FastPathConditions(NamedTuple):
    """The conditions under which no step of one command has work to do.

    Each of `per_epoch` comes with the name of its step.
    """

    per_request: tuple[Callable[[RequestTemplate], bool], ...]
    per_epoch: tuple[tuple[str, Callable[[RequestTemplate, RoutingMetadata | None], bool]], ...]


class DeclaredAdmission(Admission, frozen=True, kw_only=True):
    no_op: NoOp


class DeclaredMiddleware(Middleware, frozen=True, kw_only=True):
    no_op: NoOp


class DeclaredStack(MiddlewareStack):
    """A stack whose steps all declare when they are no-ops."""

    def __init__(
        self, admissions: tuple[Admission, ...] = (), middleware: tuple[Middleware, ...] = ()
    ) -> None:
        super().__init__(admissions, middleware)
        self._steps: tuple[Admission | Middleware, ...] = (*admissions, *middleware)
        self._conditions: dict[str, FastPathConditions] = {}

    def fast_path_conditions(self, command: Command) -> FastPathConditions:
        """Collect the `NoOp` declarations of the steps that apply to a command.

        Raises TypeError if one of them declares nothing, because skipping it could be wrong.
        """
        if command.name in self._conditions:
            return self._conditions[command.name]
        declared: list[tuple[str, NoOp]] = []
        for step in self._steps:
            if step.applies_to(command):
                if not isinstance(step, DeclaredAdmission | DeclaredMiddleware):
                    raise TypeError(f"the step {step.name!r} does not declare when it is a no-op")
                declared.append((step.name, step.no_op))
        conditions = self._conditions[command.name] = FastPathConditions(
            tuple(no_op.per_request for _, no_op in declared if no_op.per_request),
            tuple((name, no_op.per_epoch) for name, no_op in declared if no_op.per_epoch),
        )
        return conditions
