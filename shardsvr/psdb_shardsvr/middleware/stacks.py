"""The order of the admissions and middleware, and when the fast path may skip each of them.

The fast path has its own `CommitWait`, so "settle" has work only if the cluster may have a default
write concern.
"""

from __future__ import annotations

from psdb_server.declarations.model import Direct, Kind
from psdb_server.dispatch.command import Command
from psdb_server.dispatch.middleware import Admission, AdmissionCheck, Middleware
from psdb_server.sessions.transactions import ENDING
from psdb_shardsvr.middleware.admissions import Admissions
from psdb_shardsvr.middleware.direct_access import DirectAccess
from psdb_shardsvr.middleware.local_database import LocalDatabase, uses_engine
from psdb_shardsvr.middleware.membership import Membership, may_log
from psdb_shardsvr.middleware.no_op import (
    DeclaredAdmission,
    DeclaredMiddleware,
    DeclaredStack,
    NoOp,
)
from psdb_shardsvr.middleware.read_concern import ReadConcernLayer
from psdb_shardsvr.middleware.transactions import StatementSteps
from psdb_shardsvr.middleware.writes import WriteLayers
from psdb_shardsvr.sharding.acquisitions import Acquisitions


def _writes(command: Command) -> bool:
    return command.writes


def _writes_locally(command: Command) -> bool:
    return command.writes_locally


def _takes_fsync_lock(command: Command) -> bool:
    return command.writes and not command.passes_lock


def _checks_out_session(command: Command) -> bool:
    return _takes_fsync_lock(command) and command.retryable


def _reads_at_levels(command: Command) -> bool:
    return command.read_concern and not command.writes


def _takes_raw_data(command: Command) -> bool:
    return command.raw_data


def _commits(command: Command) -> bool:
    return command.name in ENDING and command.name != "abortTransaction"


def _changes_itself(command: Command) -> bool:
    """Return whether a command writes directly. A coordinator leaves that to participants."""
    return command.name != "coordinateCommitTransaction"


def _takes_lock_in_transactions(command: Command) -> bool:
    return _commits(command) and _changes_itself(command)


def _is_statement(command: Command) -> bool:
    return command.name not in ENDING


def _local_step(local: LocalDatabase, writes: WriteLayers) -> Middleware:
    return DeclaredMiddleware(
        "local database",
        local.diverted(writes.under_fsync_lock),
        uses_engine,
        no_op=NoOp(because="the fast path does not serve `local`"),
    )


def _primary_steps(admissions: Admissions, check: AdmissionCheck) -> tuple[Admission, ...]:
    step = DeclaredAdmission("primary", check, no_op=NoOp(admissions.is_stable_primary))
    return (step,) if admissions.is_replicated else ()


def _standalone_step(admissions: Admissions) -> Admission:
    no_op = NoOp(per_epoch=admissions.suits_standalone)
    return DeclaredAdmission("standalone", admissions.standalone, no_op=no_op)


def _setting_step(admissions: Admissions) -> Admission:
    return DeclaredAdmission(
        "cluster setting",
        admissions.cluster_setting,
        lambda command: bool(command.routed_on),
        no_op=NoOp(because="the fast path serves no command for a setting"),
    )


def _prepared_steps(admissions: Admissions) -> tuple[Admission, ...]:
    return (
        DeclaredAdmission(
            "prepare conflicts",
            admissions.prepare_conflicts,
            _reads_at_levels,
            no_op=NoOp(because="a template's level is local or majority"),
        ),
        DeclaredAdmission(
            "missed commits",
            admissions.missed_commits,
            lambda command: command.kind is Kind.READ,
            no_op=NoOp(per_epoch=admissions.sees_all_commits),
        ),
    )


def _departure_step(admissions: Admissions) -> Admission:
    no_op = NoOp(per_epoch=admissions.is_staying)
    return DeclaredAdmission(
        "departure",
        admissions.departure,
        lambda command: command.writes_locally or command.kind is Kind.READ,
        no_op=no_op,
    )


def _direct_write_step(writes: WriteLayers) -> Middleware:
    return DeclaredMiddleware(
        "direct write",
        writes.direct.marked,
        lambda command: command.retryable and command.writes,
        no_op=NoOp(per_epoch=writes.direct.needs_no_mark),
    )


def _direct_steps(direct: DirectAccess | None) -> tuple[Middleware, ...]:
    if direct is None:
        return ()
    step = DeclaredMiddleware(
        "direct access",
        direct.restricted,
        lambda command: command.direct is not Direct.ALLOWED,
        no_op=NoOp(per_epoch=direct.allows),
    )
    return (step,)


def _membership_steps(membership: Membership | None) -> tuple[Middleware, ...]:
    if membership is None:
        return ()
    no_op = NoOp(per_epoch=membership.has_none)
    return (DeclaredMiddleware("membership", membership.guarded, may_log, no_op=no_op),)


def _holding_step(acquisitions: Acquisitions) -> Middleware:
    return DeclaredMiddleware(
        "holding",
        acquisitions.holding,
        lambda command: command.kind in (Kind.READ, Kind.DDL),
        no_op=NoOp(because="the fast path does not yield, so no placement changes meanwhile"),
    )


def command_stack(
    admissions: Admissions,
    acquisitions: Acquisitions,
    reads: ReadConcernLayer,
    writes: WriteLayers,
    local: LocalDatabase,
    direct: DirectAccess | None,
    membership: Membership | None,
) -> DeclaredStack:
    """Return the stack of commands outside transactions."""
    unset = NoOp(per_epoch=admissions.has_no_settings)
    primary = _primary_steps(admissions, admissions.primary) or (_standalone_step(admissions),)
    return DeclaredStack(
        (
            *primary,
            _setting_step(admissions),
            DeclaredAdmission(
                "read time", admissions.read_time, no_op=NoOp(admissions.has_read_time)
            ),
            *_prepared_steps(admissions),
            DeclaredAdmission(
                "profiling", admissions.profiling, no_op=NoOp(admissions.is_unprofiled)
            ),
            DeclaredAdmission(
                "ownership",
                acquisitions.admit,
                no_op=NoOp(admissions.has_no_critical_section, admissions.has_version),
            ),
            DeclaredAdmission(
                "raw data",
                admissions.raw_data,
                _takes_raw_data,
                no_op=NoOp(because="a template has no rawData"),
            ),
            DeclaredAdmission("defaults", admissions.defaults, _reads_at_levels, no_op=unset),
            DeclaredAdmission("write block", admissions.write_block, _writes_locally, no_op=unset),
            _departure_step(admissions),
        ),
        (
            *_direct_steps(direct),
            DeclaredMiddleware(
                "read concern",
                reads.at_level,
                _reads_at_levels,
                no_op=NoOp(because="a template's level is local or majority"),
            ),
            _local_step(local, writes),
            *_membership_steps(membership),
            DeclaredMiddleware("settle", writes.settled, _writes, no_op=unset),
            DeclaredMiddleware(
                "fsync lock",
                writes.under_fsync_lock,
                _takes_fsync_lock,
                no_op=NoOp(writes.may_write),
            ),
            _direct_write_step(writes),
            DeclaredMiddleware(
                "session checkout",
                writes.with_session,
                _checks_out_session,
                no_op=NoOp(writes.is_session_free),
            ),
            _holding_step(acquisitions),
        ),
    )


def transaction_stack(
    admissions: Admissions,
    acquisitions: Acquisitions,
    steps: StatementSteps,
    writes: WriteLayers,
    direct: DirectAccess | None,
) -> DeclaredStack:
    """Return the stack of commands that belong to a transaction."""
    unset = NoOp(per_epoch=admissions.has_no_settings)
    primary = _primary_steps(admissions, steps.require_primary)
    return DeclaredStack(
        (
            DeclaredAdmission(
                "members", steps.check_member, no_op=NoOp(per_epoch=steps.has_transactions)
            ),
            *primary,
            DeclaredAdmission(
                "read time", admissions.read_time, no_op=NoOp(admissions.has_read_time)
            ),
            DeclaredAdmission(
                "profiling", admissions.profiling, no_op=NoOp(admissions.is_unprofiled)
            ),
            DeclaredAdmission(
                "ownership",
                acquisitions.admit,
                _is_statement,
                no_op=NoOp(admissions.has_no_critical_section, admissions.has_version),
            ),
            DeclaredAdmission("write block", admissions.write_block, _writes_locally, no_op=unset),
            _departure_step(admissions),
        ),
        (
            *_direct_steps(direct),
            DeclaredMiddleware("settle", writes.settled, _commits, no_op=unset),
            DeclaredMiddleware(
                "fsync lock",
                writes.under_fsync_lock,
                _takes_lock_in_transactions,
                no_op=NoOp(writes.may_write),
            ),
            _direct_write_step(writes),
            DeclaredMiddleware(
                "session checkout",
                steps.with_session,
                _changes_itself,
                no_op=NoOp(steps.is_session_free),
            ),
            DeclaredMiddleware(
                "transaction", steps.as_part, _is_statement, no_op=NoOp(steps.has_nothing_prepared)
            ),
            _holding_step(acquisitions),
        ),
    )
