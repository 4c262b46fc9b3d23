"""The factory for the contexts in which queries are compiled and evaluated."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

from bson.datetime_ms import DatetimeMS
from bson.timestamp import Timestamp

from psdb_base.documents.values import Document
from psdb_base.encoding.bson_codec import encode
from psdb_base.encoding.extjson import document_line
from psdb_base.mongodb_versions import LATEST
from psdb_base.scheduling.pausing import pausable
from psdb_query.collation import spec as collations
from psdb_query.context import Collation, CompileContext, Env, make_env
from psdb_query.expressions.variables import evaluate_let
from psdb_server.dispatch.operations import Operation, user_roles
from psdb_server.optimizations import Optimizations
from psdb_server.parameters import Parameters
from psdb_world.ports import DiskFile, Random

if TYPE_CHECKING:
    from psdb_server.execution.scripting import Scripts


def _append_line(file: DiskFile, document: Document) -> None:
    file.write(document_line(encode(document), document) + b"\n")


def _parse_collation(spec: Document) -> Collation | None:
    return collations.Collation.parse(spec)


def runs_quickly(context: CompileContext) -> bool:
    """Return whether nothing that was compiled in a context loops over arrays or calls scripts."""
    scripts = context.javascript  # the engine is what detects them
    return scripts is not None and not scripts.used


class QueryContexts:
    """Creates compile contexts and evaluation environments.

    Args:
        random: The source of `$rand`.
        scripts: Returns a JavaScript engine for one operation, or None if scripting is disabled.
        moment: Returns `$$NOW` and `$$CLUSTER_TIME` for an operation.
        scan_report: The file in which collection scans are listed.

    """

    def __init__(
        self,
        random: Random,
        scripts: Callable[[], Scripts | None],
        moment: Callable[[Operation | None], tuple[DatetimeMS, Timestamp]],
        parameters: Parameters,
        optimizations: Optimizations,
        scan_report: DiskFile | None = None,
    ) -> None:
        self._report_scan = None if scan_report is None else partial(_append_line, scan_report)
        self._parameters = parameters
        self.optimizations = optimizations
        self._random = random
        self._scripts = scripts
        self._moment = moment

    def context(
        self,
        collation: Document | None = None,
        let: Document | None = None,
        *,
        api_strict: bool = False,
        scripts: bool = False,
        is_write: bool = False,
    ) -> CompileContext:
        """Return the compile context of one command, with a script engine if `scripts` is set."""
        return CompileContext(
            collation=_parse_collation(collation) if collation else None,
            variables=frozenset(let or ()),
            random=self._random.random,
            identifiers=self._random,
            clock=lambda: self._moment(None)[0],
            api_strict=api_strict,
            version=self._parameters.version,
            syntax=self._parameters.version if is_write else LATEST,
            javascript=self._scripts() if scripts else None,
            table_scans=not self._parameters["notablescan"],
            skip_scans=self._parameters["enableIndexSkipScans"],
            report_scan=self._report_scan,
            vectorized=self.optimizations.vectorizes,
            disabled=self.optimizations.disabled,
            note_use=self.optimizations.count,
        )

    def prepared(self, collation: Collation | None) -> CompileContext:
        """Return the context for the expressions of a prepared statement, which cannot yield.

        It accepts only what every client may run. See also `runs_quickly`.
        """
        return CompileContext(
            collation,
            javascript=self._scripts(),
            api_strict=True,
            disabled=self.optimizations.disabled,
            version=self._parameters.version,
            syntax=self._parameters.version,
        )

    @pausable
    def env(self, let: Document | None = None, op: Operation | None = None) -> Env:
        """Return the environment of one execution, with the `let` variables evaluated.

        All executions of one operation see the same `$$NOW` and `$$CLUSTER_TIME`.
        """
        env = make_env(*self._moment(op), user_roles=user_roles(op))
        if let:
            env.update(evaluate_let(let, self.context(), env))
        return env
