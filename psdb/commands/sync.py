"""`psdb sync`."""

from __future__ import annotations

import argparse
from pathlib import Path
from typing import Final

from psdb.sync.actions import ACTIONS, start
from psdb.sync.errors import SyncError
from psdb.sync.job import Job
from psdb.sync.reports import print_message
from psdb.terminal.arguments import Flags
from psdb.terminal.errors import CommandError
from psdb.terminal.exit_codes import EXIT_FAILED, EXIT_INTERRUPTED
from psdb_base.errors import Code

_NEW: Final = "a new sync"
_FLAGS: Final = {
    "allowLateWrites": ("commit", "reverse"),
    "allowRenames": ("resume", "commit"),
    "allowUnmatched": (_NEW, "resume", "verify", "commit"),
    "blockSource": ("commit",),
    "exclude": (_NEW,),
    "include": (_NEW,),
    "json": ("status",),
    "keepSourceOpen": ("commit",),
    "mask": (_NEW,),
    "omit": (_NEW,),
    "source": (_NEW,),
    "target": (_NEW,),
    "users": (_NEW,),
    "withoutRefused": (_NEW,),
    "writesStopped": (_NEW, "commit"),
}
"""The actions to which each option applies. `--state` applies to all."""
_FLAG_NAMES: Final = {"source": "from", "target": "to"}
_LOGIN_REMEDIES: Final = {
    Code.AUTHENTICATION_FAILED: "check the user name and password in --from and --to",
    Code.UNAUTHORIZED: "name a user who has this privilege, as in mongodb://USER:PASSWORD@HOST/",
}
"""With two deployments, the credentials are only in the connection strings."""


def declare(flags: Flags) -> None:
    flags.container.set_defaults(login_remedies=_LOGIN_REMEDIES)
    add = flags.add
    text = "action on an existing sync: commit (finish the cutover), pause, resume, reverse (sync "
    text += "from the target back to the source), status, or verify (compare both sides)"
    add("action", text, nargs="?", choices=ACTIONS)
    add("--from URI", "connection string of the source; starts a new sync", dest="source")
    add("--to URI", "connection string of the target", dest="target")
    text = "directory that stores the sync's progress (default: %(default)s)"
    add("--state DIR", text, default="psdb-sync")
    add("--include PATTERN", "copy only matching namespaces, such as 'shop.*'", repeats=True)
    add("--exclude PATTERN", "skip matching namespaces", repeats=True)
    text = "do not copy a field, such as shop.customers:address.street"
    add("--omit PATTERN", text, repeats=True)
    text = "replace a field's values with pseudonyms of the same format; same syntax as --omit"
    add("--mask PATTERN", text, repeats=True)
    text = "also copy users and roles with their credentials, except those that the target has"
    add("--users", text)
    text = "skip collections and indexes that the target does not support instead of failing"
    add("--withoutRefused", text)
    text = "state that the source receives no writes: a new sync copies once, without a change "
    add("--writesStopped", f"{text}stream, and commit does not block the source")
    add("--allowUnmatched", "start although a pattern or a field matches nothing yet")
    add("--allowRenames", "copy the values that a reported rename has exposed")
    add("--allowLateWrites", "commit or reverse although users such as root bypass the write block")
    add("--blockSource", "commit a copy with --mask or --omit, and block the source's writes")
    add("--keepSourceOpen", "commit while the source continues to receive writes")
    add("--reverse", "same as the reverse action")
    add("--json", "print the status as JSON")


def run(options: argparse.Namespace) -> int:
    if options.reverse and options.action not in (None, "reverse"):
        raise CommandError(f"--reverse and {options.action} cannot be combined")
    action, directory = (
        "reverse" if options.reverse else options.action or _NEW,
        Path(options.state),
    )
    for name, actions in _FLAGS.items():
        if getattr(options, name) and action not in actions:
            flag = _FLAG_NAMES.get(name, name)
            raise CommandError(f"--{flag} applies to {' or '.join(actions)}, not to {action}")
    try:
        if action == _NEW:
            return start(options, directory)
        return ACTIONS[action](Job.read(directory), directory, options)
    except SyncError as error:
        print_message(str(error))  # it may list several problems, each on its own line
        return EXIT_FAILED
    except KeyboardInterrupt:
        raise CommandError(
            "interrupted", "continue with `psdb sync resume`", EXIT_INTERRUPTED
        ) from None
