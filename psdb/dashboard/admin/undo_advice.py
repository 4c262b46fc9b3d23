"""The API call that gives the `psdb undo` commands for a change that the page has made.

The name of an operation comes from the journal, which only that tool reads. A range of time would
also reverse other clients' writes. The first command therefore lists the names.
"""

from __future__ import annotations

import shlex
from pathlib import PurePath

from psdb.dashboard.data.availability import read_part
from psdb.dashboard.data.collection_info import list_collections
from psdb.dashboard.data.queries import database_of
from psdb.dashboard.sessions import Session
from psdb_base.documents.values import Document


def advise(session: Session, request: Document) -> Document:
    """Return `commands`, which is empty if the change cannot be undone.

    The request names a database and perhaps a collection. `isWrite` means that documents of that
    collection were changed, as opposed to a drop. `mayBeSingle` means that it may have updated only
    one, which the list would omit.
    """
    database, name = database_of(session, request), str(request.get("collection") or "")
    is_system = database.name in ("config", "local") or name.startswith("system.")
    entries = list_collections(database, {"name": name}) if request.get("isWrite") else []
    is_refused = any(
        entry["type"] == "timeseries" or entry.get("options", {}).get("capped") for entry in entries
    )
    admin = database.client.admin
    if is_system or is_refused or "psdb" not in admin.command("buildInfo"):
        return {"commands": []}
    directory = _directory(read_part(lambda: admin.command("getCmdLineOpts")))
    place = ["--dbpath", directory or "DIR"]
    namespace = f"{database.name}.{name}" if name else database.name
    login = ["--username", session.user] if session.user else []
    if session.user and session.source != "admin":
        login += ["--authenticationDatabase", session.source]
    single = ["--minDocuments", "1"] if request.get("mayBeSingle") else []
    commands = [[*place, "--namespace", namespace, *single], ["NAME", *place, *login]]
    return {
        "commands": [shlex.join(["psdb", "undo", *words]) for words in commands],
        "hasDirectory": bool(directory),
    }


def _directory(options: Document) -> str | None:
    """Return the deployment's data directory. `psdb up` keeps the logs of its processes there."""
    parsed = options.get("parsed", {})
    if "--supervised" in options.get("argv", ()) and (
        log := parsed.get("systemLog", {}).get("path")
    ):
        return str(PurePath(log).parent)
    directory: str | None = parsed.get("storage", {}).get("dbPath")
    return directory
