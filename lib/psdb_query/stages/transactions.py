"""The check that a pipeline may run in a multi-document transaction."""

from __future__ import annotations

from typing import Any

from psdb_base.errors import Code, MongoError
from psdb_query.stages.table import STAGES, sub_pipelines


def check_in_transaction(specs: Any) -> None:
    """Raise OperationNotSupportedInTransaction (263) for a stage that is not allowed in one.

    Subpipelines are checked too. Malformed stages are left to the parser.
    """
    for spec in specs if type(specs) is list else ():
        for name in spec if type(spec) is dict else ():
            if name in STAGES and not STAGES[name].in_transaction:
                message = f"Stage not supported inside of a multi-document transaction: {name}"
                if name in ("$merge", "$out"):
                    message = f"{name} cannot be used in a transaction"
                raise MongoError(Code.OPERATION_NOT_SUPPORTED_IN_TRANSACTION, message)
        for pipeline in sub_pipelines(spec):
            check_in_transaction(pipeline)
