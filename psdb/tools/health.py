"""The findings of a deployment, which `psdb status` requests from its servers."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Final

from pymongo import MongoClient
from pymongo.errors import OperationFailure, PyMongoError

from psdb.cli.messages import error_summary
from psdb_base.documents.values import Document
from psdb_base.errors import Code
from psdb_server.diagnostics import findings
from psdb_server.diagnostics.findings import CHECK_SECONDS, Finding

REPLY_MS: Final = int(2000 * CHECK_SECONDS)
"""The socket timeout that a check through a router needs."""


def ask(clients: dict[str, MongoClient[Document]], *, check: bool) -> Document:
    """Return `writable` and `findings`, given direct clients of a router or of one set's members.

    `writable` is None if the server that decides it has no `psdbHealth`.
    """
    with ThreadPoolExecutor(len(clients)) as pool:
        replies = list(pool.map(partial(_ask, check=check), clients, clients.values()))
    answered = [reply for reply in replies if "writable" in reply]
    answers, found = [reply["writable"] for reply in answered], findings.of_set(answered)
    named = {one.member for one in found}
    for one in findings.of_set([reply for reply in replies if "writable" not in reply]):
        # The others know a silent member's cause better, and an arbiter has no users.
        if one.member not in named and not (answered and one.kind == "refusedLogin"):
            found.append(one)
    writable = any(answers) or (None if None in answers else False)
    return {"writable": writable, "findings": findings.documents(found)}


def _ask(address: str, client: MongoClient[Document], *, check: bool) -> Document:
    try:
        try:
            return client.admin.command("psdbHealth", check=check)
        except OperationFailure as error:
            if error.code != Code.COMMAND_NOT_FOUND:
                raise
        return {"writable": None if client.admin.command("hello")["isWritablePrimary"] else False}
    except PyMongoError as error:
        return {"findings": findings.documents([of_error(address, error)])}


def of_error(address: str, error: PyMongoError) -> Finding:
    """Explain why a server has not answered this program."""
    reason = error_summary(error)
    if getattr(error, "code", None) in (Code.AUTHENTICATION_FAILED, Code.UNAUTHORIZED):
        remedy = "Log in as a user of this server who has the role clusterMonitor"
        return Finding("refusedLogin", address, f"the login is refused: {reason}", remedy)
    remedy = "Start the server, or run this command where its name resolves and its port is open"
    return Finding("unreachable", address, f"it does not answer this program: {reason}", remedy)
