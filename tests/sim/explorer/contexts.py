"""The table of contexts: the session, read concern or transaction in which a request runs."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace

from psdb_server.declarations.model import InTransaction, Kind
from sim.explorer.dataset import SECOND_DB, insert
from sim.explorer.steps import Step, Transaction


@dataclass(frozen=True)
class Context:
    """One way to run requests.

    Attributes:
        accepts: Finds whether the steps of a request can run in this context.
        retries: Whether retryable reads and writes are enabled.
        level: The read concern outside a transaction.
        transaction: The transaction to whose steps those of the request are appended.
    """

    accepts: Callable
    retries: bool = True
    level: str = ""
    on_secondary: bool = False
    transaction: Transaction | None = None

    @property
    def has_snapshot(self):
        return (self.transaction or self).level == "snapshot"

    def steps_of(self, request):
        if self.transaction is None:
            return request.steps
        return (replace(self.transaction, steps=self.transaction.steps + request.steps),)


def _is_stream(steps):
    return any(step.name == "getMore" for step in steps)


def _has_query(steps):
    return any(step.declaration.is_query and not step.writes for step in steps)


def _has_retry(steps):
    return _has_query(steps) or any(step.is_retryable_write for step in steps)


def _fits_linearizable(steps):
    return _has_query(steps) and not _is_stream(steps)


def _fits_snapshot(steps):
    return all(step.declaration.snapshot and not step.writes for step in steps)


def _fits_transaction(steps):
    return not _is_stream(steps) and all(
        step.declaration.in_transaction is InTransaction.STATEMENT
        and (step.declaration.kind is Kind.WRITE or not step.writes)
        for step in steps
    )


def _transaction(*first, **options):
    return Context(_fits_transaction, transaction=Transaction(first, **options))


_AUDIT = Step({"insert": "audit", "documents": [{"_id": 1}]}, SECOND_DB)

CONTEXTS = {
    "plain": Context(lambda steps: True, retries=False),
    "retryable": Context(_has_retry),
    "secondary": Context(_has_query, level="majority", on_secondary=True),
    "snapshot": Context(_fits_snapshot, level="snapshot"),
    "linearizable": Context(_fits_linearizable, level="linearizable"),
    "transaction": _transaction(),
    "snapshot-transaction": _transaction(_AUDIT, level="snapshot"),
    "creating-transaction": _transaction(insert("created", [1])),
    "careless-transaction": _transaction(_AUDIT, ignores_errors=True),
}
