"""Compile contexts and variable environments for queries that the router evaluates itself."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING

from bson.datetime_ms import DatetimeMS
from bson.timestamp import Timestamp

from psdb_base.documents.values import MISSING, Document
from psdb_base.errors import MongoError, is_interruption
from psdb_base.mongodb_versions import LATEST, Version
from psdb_base.scheduling.pausing import paced, pausable
from psdb_query.collation.spec import Collation
from psdb_query.context import CompileContext, Env, make_env
from psdb_query.dependencies import Dependencies
from psdb_query.expressions.core import compile_expression
from psdb_query.expressions.variables import evaluate_let
from psdb_server.dispatch.operations import Operation, user_roles
from psdb_server.optimizations import Optimizations
from psdb_world.ports import Random

if TYPE_CHECKING:
    from psdb_server.execution.scripting import Scripts


class QueryContexts:
    """Creates the context in which the router compiles a filter, update or pipeline.

    Args:
        random: The source of `$rand` and `$sampleRate`.
        scripts: Creates a JavaScript engine for one operation; returns None if scripting is off.
        moment: Returns an operation's `$$NOW` and `$$CLUSTER_TIME`.
    """

    def __init__(
        self,
        random: Random,
        scripts: Callable[[], Scripts | None],
        moment: Callable[[Operation | None], tuple[DatetimeMS, Timestamp]],
        optimizations: Optimizations,
        version: Version = LATEST,
    ) -> None:
        self.version = version
        self.optimizations = optimizations
        self._random = random
        self._scripts = scripts
        self._moment = moment

    @pausable
    def for_command(
        self, body: Document, op: Operation | None = None
    ) -> tuple[CompileContext, Env]:
        """Return the compile context and the variables for a command's collation and `let`.

        Without `op`, only the variables that a shard is certain to evaluate alike have values.
        Targeting must not rely on the time, the user's roles or a random number.
        """
        collation, let = body.get("collation"), body.get("let")
        context = CompileContext(
            collation=Collation.parse(collation) if collation else None,
            variables=frozenset(let or ()),
            random=self._random.random,
            identifiers=self._random,
            clock=lambda: self._moment(None)[0],
            api_strict=bool(body.get("apiStrict", False)),
            version=self.version,
            javascript=self._scripts(),
            vectorized=self.optimizations.vectorizes,
            disabled=self.optimizations.disabled,
            note_use=self.optimizations.count,
        )
        env = make_env(*self._moment(op), user_roles=user_roles(op))
        if op is None:
            return context, evaluate_let(self._constants(let), context, env) if let else {}
        if let:
            env.update(evaluate_let(let, context, env))
        return context, env

    @pausable
    def with_fixed_variables(self, body: Document, op: Operation) -> Document:
        """Return a command whose `let` has the same values on every shard."""
        if type(let := body.get("let")) is not dict or not self._is_volatile(let):
            return body
        return {**body, "let": as_literals(let, self.for_command(body, op)[1])}

    @pausable
    def _is_volatile(self, let: Document) -> bool:
        return any(reads.is_volatile for reads in self._dependencies(let).values())

    @pausable
    def _constants(self, let: Document) -> Document:
        """Return a `let` without the variables that can differ between evaluations."""
        constants = dict(let)
        for name, reads in paced(self._dependencies(let).items()):
            is_derived = any(other in let and other not in constants for other in reads.names)
            if reads.is_volatile or reads.needs_operation or is_derived:
                del constants[name]
        return constants

    @pausable
    def _dependencies(self, let: Document) -> dict[str, Dependencies]:
        """Return what each variable reads, or nothing if one is invalid."""
        context = self.for_command({})[0].binding(*let)
        try:
            return {
                name: Dependencies(compile_expression(value, context).variables)
                for name, value in paced(let.items(), 5)
            }
        except MongoError as error:
            if is_interruption(error):
                raise
            return {}  # the command reports it, in its own form


def as_literals(names: Iterable[str], env: Env) -> Document:
    """Return a `let` with the router's values of some variables."""
    return {name: "$$REMOVE" if env[name] is MISSING else {"$literal": env[name]} for name in names}
