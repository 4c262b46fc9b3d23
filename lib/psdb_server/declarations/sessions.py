"""Declarations of the commands on sessions, transactions and cursors."""

from __future__ import annotations

from typing import Final

from psdb_server.arguments.fields import Field
from psdb_server.auth.rules import AUTHENTICATED, INTERNAL, derived, on_cluster
from psdb_server.declarations.model import InTransaction, control

COMMANDS: Final = (
    control(
        "abortTransaction",
        "Abort a transaction.",
        (Field("recoveryToken", "object"),),
        rule=AUTHENTICATED,
        admin_only=True,
        api_v1=True,
        writes=True,
        is_change=lambda _body: False,
        write_concern=True,
        in_transaction=InTransaction.ENDS,
        start_refusal="Cannot start a transaction with an abort",
        urgent=True,
    ),
    control(
        "commitTransaction",
        "Commit a transaction.",
        (Field("recoveryToken", "object"),),
        rule=derived("server_rules", "require_commit"),
        admin_only=True,
        api_v1=True,
        writes=True,
        is_change=lambda _body: False,
        write_concern=True,
        in_transaction=InTransaction.ENDS,
        start_refusal="Cannot start a transaction with a commit",
        urgent=True,
    ),
    control(
        "coordinateCommitTransaction",
        "Internal: commit a transaction that has written to several shards.",
        (Field("participants", "objects"),),
        rule=INTERNAL,
        admin_only=True,
        writes=True,
        write_concern=True,
        in_transaction=InTransaction.ENDS,
        urgent=True,
    ),
    control(
        "endSessions",
        "End sessions.",
        rule=AUTHENTICATED,
        api_v1=True,
        lists_sessions=True,
        urgent=True,
        target_path="endSessions.endSessionsFromClient",
    ),
    control(
        "killAllSessions",
        "Kill users' sessions.",
        rule=on_cluster("killAnySession"),
        strict=False,
        urgent=True,
        target_path="KillAllSessionsCmd.killAllSessions",
    ),
    control(
        "killAllSessionsByPattern",
        "Kill the sessions that patterns match.",
        rule=on_cluster("killAnySession"),
        strict=False,
        urgent=True,
        target_path="KillAllSessionsByPatternCmd.killAllSessionsByPattern",
    ),
    control(
        "killCursors",
        "Close cursors.",
        (Field("cursors", "longs", required=True),),
        rule=derived("server_rules", "require_kill_cursors"),
        names_collection=True,
        api_v1=True,
        in_transaction=InTransaction.STATEMENT,
        start_refusal=(
            "Cannot run killCursors as the first operation in a multi-document transaction."
        ),
        uses_cursor=True,
        urgent=True,
    ),
    control(
        "killSessions",
        "Kill sessions' operations.",
        rule=derived("server_rules", "require_kill_sessions"),
        strict=False,
        lists_sessions=True,
        urgent=True,
        target_path="KillSessionsCmd.killSessions",
    ),
    control(
        "refreshSessions",
        "Keep sessions from expiring.",
        rule=AUTHENTICATED,
        api_v1=True,
        lists_sessions=True,
        urgent=True,
        target_path="refreshSessions.refreshSessionsFromClient",
    ),
    control("startSession", "Start a logical session.", rule=AUTHENTICATED, strict=False),
)
