"""Conversion of privileges to and from their BSON form in role documents and commands."""

from __future__ import annotations

from typing import Any

from psdb_base.documents.repeated_names import single_valued
from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_server.auth.builtin_roles import ALL_ACTIONS
from psdb_server.auth.resources import ANY_RESOURCE, BUCKETS, CLUSTER, Privileges, Resource, merge


def read_privileges(rows: list[Any], path: str = "privileges") -> Privileges:
    """Parse the `privileges` array of a role document."""
    return merge({_read_resource(row, path): _read_actions(row, path)} for row in rows)


def _read_actions(row: Any, path: str) -> frozenset[str]:
    actions = row.get("actions")
    if type(actions) is not list or not all(type(action) is str for action in actions):
        raise MongoError(Code.FAILED_TO_PARSE, f"{path}: actions must be an array of strings")
    if not actions:
        raise MongoError(Code.BAD_VALUE, "'actions' field of privilege resource must not be empty")
    unknown = sorted(set(actions) - ALL_ACTIONS)
    if unknown:
        raise MongoError(Code.BAD_VALUE, f"Unknown action type in privilege set: '{unknown[0]}'")
    return frozenset(actions)


def _read_resource(row: Any, path: str) -> Resource:
    resource = single_valued(row, path).get("resource") if type(row) is dict else None
    if type(resource) is not dict:
        raise MongoError(Code.FAILED_TO_PARSE, f"{path}: a privilege must name its resource")
    resource = single_valued(resource, f"{path}.resource")
    if resource.get("cluster") is True:
        return CLUSTER
    if resource.get("anyResource") is True:
        return ANY_RESOURCE
    if "system_buckets" in resource:
        return BUCKETS + str(resource.get("db", "")), str(resource["system_buckets"])
    db, name = resource.get("db"), resource.get("collection")
    if type(db) is not str or type(name) is not str:
        missing = "db" if type(db) is not str else "collection' or 'systemBuckets"
        raise MongoError(Code.BAD_VALUE, f"resource pattern must contain '{missing}' specifier")
    return db, name


def describe(privileges: Privileges) -> list[Document]:
    """Return privileges in MongoDB's document form."""
    return [
        {"resource": _describe_resource(resource), "actions": sorted(actions)}
        for resource, actions in privileges.items()
    ]


def _describe_resource(resource: Resource) -> Document:
    db, name = resource
    if resource == CLUSTER:
        return {"cluster": True}
    if resource == ANY_RESOURCE:
        return {"anyResource": True}
    if db.startswith(BUCKETS):
        owner = db.removeprefix(BUCKETS)
        return {**({"db": owner} if owner else {}), "system_buckets": name}
    return {"db": db, "collection": name}
