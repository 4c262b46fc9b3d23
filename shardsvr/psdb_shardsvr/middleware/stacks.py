"""The order of the admissions and middleware, inside and outside transactions."""

from __future__ import annotations

from psdb_server.arguments.generic import WITH_RAW_DATA
from psdb_server.dispatch.command import Command
from psdb_server.dispatch.middleware import Admission, Middleware, MiddlewareStack
from psdb_server.sessions.transactions import ENDING
from psdb_shardsvr.middleware.admissions import Admissions
from psdb_shardsvr.middleware.read_concern import ReadConcernLayer
from psdb_shardsvr.middleware.transactions import StatementSteps
from psdb_shardsvr.middleware.writes import WriteLayers


def _writes(command: Command) -> bool:
    return command.writes


def _takes_fsync_lock(command: Command) -> bool:
    return command.writes and not command.passes_lock


def _takes_turn(command: Command) -> bool:
    return _takes_fsync_lock(command) and command.retryable


def _reads_at_levels(command: Command) -> bool:
    return command.read_concern and not command.writes


def _takes_raw_data(command: Command) -> bool:
    return command.name in WITH_RAW_DATA


def _commits(command: Command) -> bool:
    return command.name in ENDING and command.name != "abortTransaction"


def _changes_itself(command: Command) -> bool:
    """Tell whether it does something itself: a coordinator has others do it, in their turn."""
    return command.name != "coordinateCommitTransaction"


def _takes_lock_in_transactions(command: Command) -> bool:
    return _commits(command) and _changes_itself(command)


def _is_statement(command: Command) -> bool:
    return command.name not in ENDING


def command_stack(
    admissions: Admissions, reads: ReadConcernLayer, writes: WriteLayers
) -> MiddlewareStack:
    """Return the stack of commands outside transactions."""
    primary = (Admission("primary", admissions.primary),) if admissions.is_replicated else ()
    return MiddlewareStack(
        (
            *primary,
            Admission("history", admissions.history, _takes_fsync_lock),
            Admission("read time", admissions.read_time),
            Admission("profiling", admissions.profiling),
            Admission("ownership", admissions.ownership),
            Admission("raw data", admissions.raw_data, _takes_raw_data),
            Admission("defaults", admissions.defaults, _reads_at_levels),
            Admission("write block", admissions.write_block, _writes),
        ),
        (
            Middleware("read concern", reads.at_level, _reads_at_levels),
            Middleware("settle", writes.settled, _writes),
            Middleware("fsync lock", writes.under_fsync_lock, _takes_fsync_lock),
            Middleware("turn", writes.in_turn, _takes_turn),
        ),
    )


def transaction_stack(
    admissions: Admissions, steps: StatementSteps, writes: WriteLayers
) -> MiddlewareStack:
    """Return the stack of commands that belong to a transaction."""
    primary = (Admission("primary", steps.require_primary),) if admissions.is_replicated else ()
    return MiddlewareStack(
        (
            Admission("members", steps.check_member),
            *primary,
            Admission("read time", admissions.read_time),
            Admission("profiling", admissions.profiling),
            Admission("ownership", steps.ownership(admissions.ownership), _is_statement),
            Admission("write block", admissions.write_block, _writes),
        ),
        (
            Middleware("settle", writes.settled, _commits),
            Middleware("fsync lock", writes.under_fsync_lock, _takes_lock_in_transactions),
            Middleware("turn", steps.in_turn, _changes_itself),
            Middleware("transaction", steps.as_part, _is_statement),
        ),
    )
