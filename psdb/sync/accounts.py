"""`psdb sync --users`: copying users and roles, with their credentials.

No command creates a user from stored credentials, so they are loaded as `mongorestore` does it:
through temporary collections and `_mergeAuthzCollections`. The `backup` role can read them from the
source, and the `restore` role can load them.
"""

from __future__ import annotations

from typing import Final

from bson.raw_bson import RawBSONDocument
from pymongo.errors import OperationFailure

from psdb.sync import catalog
from psdb.sync.deployment import Deployment, write_failure
from psdb.sync.errors import SyncError, rejection
from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec

_KINDS: Final = ("role", "user")


def check_access(source: Deployment, target: Deployment) -> None:
    """Raise SyncError now if the commit would not be allowed to copy the accounts."""
    try:
        for kind in _KINDS:
            _read(source, kind)
            _read(target, kind)
        _merge(target, {kind: [] for kind in _KINDS})
    except OperationFailure as error:
        raise SyncError(f"--users cannot copy users and roles: {rejection(error)}") from None


def copy(source: Deployment, target: Deployment) -> list[str]:
    """Add the users and roles that the target lacks, and return a report."""
    added: dict[str, list[Document]] = {}
    report = []
    for kind in _KINDS:
        wanted, present = _read(source, kind), _read(target, kind)
        added[kind] = [account for name, account in wanted.items() if name not in present]
        report += [
            f"{kind} {name} already exists on the target with a different definition, and was not "
            "changed"
            for name, account in wanted.items()
            if name in present and _comparable(account) != _comparable(present[name])
        ]
    _merge(target, added)
    if absent := missing(source, target):
        raise SyncError(f"the target did not accept {', '.join(absent)}")
    return [f"copied {len(added['user'])} user(s) and {len(added['role'])} role(s)", *report]


def missing(source: Deployment, target: Deployment) -> list[str]:
    """Return the source's users and roles that the target lacks."""
    return [
        f"{kind} {name}"
        for kind in _KINDS
        for name in sorted(_read(source, kind).keys() - _read(target, kind).keys())
    ]


def _read(deployment: Deployment, kind: str) -> dict[str, Document]:
    rows = deployment.find(f"admin.system.{kind}s")
    accounts = (bson_codec.decode(bytes(row.raw)) for row in rows)
    return {f"{account[kind]}@{account['db']}": account for account in accounts}


def _comparable(account: Document) -> Document:
    return {name: value for name, value in account.items() if name != "userId"}


def _merge(target: Deployment, accounts: dict[str, list[Document]]) -> None:
    try:
        for kind, documents in accounts.items():
            catalog.drop(target, f"admin.temp{kind}s")
            for document in documents:
                raw = RawBSONDocument(bson_codec.encode(document))
                for error in target.write("admin", {"insert": f"temp{kind}s", "documents": [raw]}):
                    raise write_failure(error)
        target.write(
            "admin",
            {
                "_mergeAuthzCollections": 1,
                "tempUsersCollection": "admin.tempusers",
                "tempRolesCollection": "admin.temproles",
                "db": "",
                "drop": False,
            },
        )
    finally:
        for kind in accounts:
            catalog.drop(target, f"admin.temp{kind}s")
