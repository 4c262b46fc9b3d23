"""Validation of the transaction arguments of a command, shared by routers and members.

Each statement of a transaction has `lsid`, `txnNumber` and `autocommit: false`, and the first also
has `startTransaction: true`. A command rejected here never reaches the transaction and does not
abort it (the drivers' "Transactions" specification).
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_server.declarations.model import Declaration, InTransaction, Kind
from psdb_server.declarations.table import names_where

if TYPE_CHECKING:
    from psdb_server.arguments.generic_values import Generic

ENDING: Final = names_where(lambda row: row.in_transaction is InTransaction.ENDS)
"""The commands that end a transaction, including the internal ones."""
_LEVELS: Final = (None, "local", "majority", "snapshot")


def check_statement(generic: Generic, command: Declaration, body: Document) -> None:
    """Validate a command's transaction arguments, and check that it may run in a transaction.

    Raises:
        MongoError: InvalidOptions (72) for inconsistent arguments, or
            OperationNotSupportedInTransaction (263).
    """
    if generic.txn_number is None and generic.autocommit is not None:
        raise _invalid("'autocommit' field requires a transaction number to also be specified")
    if generic.autocommit is None:
        raise _invalid("'startTransaction' field requires 'autocommit' field to also be specified")
    is_statement = command.in_transaction is InTransaction.STATEMENT
    if not is_statement and command.in_transaction is not InTransaction.ENDS:
        raise not_supported(_refusal(command))
    check_namespace(command, body.get("$db"), next(iter(body.values())), may_read_config=True)
    if generic.start_transaction and command.start_refusal:
        raise not_supported(command.start_refusal)
    if generic.read_concern and is_statement:  # see `check_read_concern`
        check_read_concern(generic)
        if generic.read_concern.get("level") not in _LEVELS:
            raise _invalid(
                "The readConcern level must be either 'local' (default), 'majority' or 'snapshot' "
                "in order to run in a transaction"
            )
    if generic.write_concern and is_statement:
        raise _invalid("writeConcern is not allowed within a multi-statement transaction")


def check_read_concern(generic: Generic) -> None:
    """Reject a read concern after the first statement. A router ignores one on the commit."""
    if generic.read_concern and not generic.start_transaction:
        raise _invalid("Only the first command in a transaction may specify a readConcern")


def _invalid(message: str) -> MongoError:
    return MongoError(Code.INVALID_OPTIONS, message)


def converted_write_retried() -> MongoError:
    """Return the error for the retry of a write that has run as a transaction."""
    return MongoError(
        Code.INCOMPLETE_TRANSACTION_HISTORY,
        "Cannot retry a retryable write that has been converted into a transaction",
    )


def not_supported(message: str) -> MongoError:
    """Return an OperationNotSupportedInTransaction (263) error."""
    return MongoError(Code.OPERATION_NOT_SUPPORTED_IN_TRANSACTION, message)


def _refusal(command: Declaration) -> str:
    if command.in_transaction is InTransaction.SESSIONLESS:
        return "This command is not supported in transactions"
    refusal = f"Cannot run '{command.name}' in a multi-document transaction."
    if command.name == "count":
        refusal += (
            " Please see http://dochub.mongodb.org/core/transaction-count for a recommended "
            "alternative."
        )
    return refusal


def check_namespace(
    command: Declaration, db: object, target: object, *, may_read_config: bool = False
) -> None:
    """Reject access to internal databases and system collections.

    A router checks the first field and `nsInfo`, and a member all of the request's targets.
    Only a direct client of a shard or a config server may read `config`. The parser does not know
    the server's role, so the other roles repeat this check.
    """
    reads_metadata = may_read_config and command.kind is Kind.READ and target != "transactions"
    if db == "config" and not reads_metadata:
        raise not_supported("Cannot run command against the config database in a transaction.")
    if db == "local":
        raise not_supported("Cannot run command against the 'local' database in a transaction.")
    if target == "system.profile" or (target == "system.views" and command.kind is not Kind.WRITE):
        raise not_supported(
            f"Cannot run command against the '{db}.{target}' collection in a transaction."
        )


AS_READER: Final = {"$client": {"readOnly": True}}
"""Marks the commit of a participant that its router takes for a reader."""
