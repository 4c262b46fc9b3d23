"""The privileges that an aggregation pipeline requires, including all of its sub-pipelines."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

from psdb_query.stages.namespaces import StageUse, stage_uses
from psdb_query.stages.table import STAGES
from psdb_server.auth.grants import Access
from psdb_server.auth.resources import ALL_DATABASES, ANY_RESOURCE, CLUSTER, Resource
from psdb_server.auth.rules import Check

if TYPE_CHECKING:
    from psdb_server.dispatch.command import Request

type _StageRule = Callable[["Request", Check, Resource, Any], None]
"""Takes the namespace that a stage runs on, and the stage's specification."""


def require_pipeline(request: Request, check: Check, source: Resource, pipeline: Any) -> None:
    """Demand the privileges of a pipeline over a collection, or over a database if it has none."""
    for use in stage_uses(pipeline, *source):
        resource = use.db, use.collection
        if use.stage is None or STAGES[use.stage].searches:
            check.require(resource, "find")
        elif STAGES[use.stage].writes:
            require_output(request, check, resource, *_output_actions(use))
        elif use.stage in SOURCE_STAGES:
            SOURCE_STAGES[use.stage](request, check, resource, use.spec)
            if use.collection and STAGES[use.stage].collectionless:
                check.require(resource, "find")  # The collection is opened before that is refused.
        else:
            check.deny()


def require_output(request: Request, check: Check, target: Resource, *actions: str) -> None:
    """Demand the privileges of a write, which may ask to bypass document validation."""
    check.require(target, *actions)
    if request.args.get("bypassDocumentValidation"):
        check.require(target, "bypassDocumentValidation")


def require_all_operations(request: Request, check: Check, *, own: bool, local: bool) -> None:
    """Demand `inprog`, except for listing the user's own operations on this very server."""
    if not own or (request.node.role == "mongos" and not local):
        check.require(CLUSTER, "inprog")


def _output_actions(use: StageUse) -> list[str]:
    if use.stage == "$out":
        return ["insert", "remove"]
    modes = use.spec if type(use.spec) is dict else {}
    actions = [] if modes.get("whenMatched") == "fail" else ["update"]
    if modes.get("whenNotMatched") not in ("discard", "fail") or not actions:
        actions.append("insert")
    return actions


def _option(spec: Any, name: str) -> Any:
    """Return an option of a stage. Compiling the stage later rejects one that is malformed."""
    return spec.get(name) if type(spec) is dict else None


def _change_stream(_request: Request, check: Check, resource: Resource, spec: Any) -> None:
    whole_cluster = _option(spec, "allChangesForCluster")
    check.require(ALL_DATABASES if whole_cluster else resource, "changeStream", "find")


def _current_op(request: Request, check: Check, _resource: Resource, spec: Any) -> None:
    own, local = not _option(spec, "allUsers"), _option(spec, "localOps") is True
    require_all_operations(request, check, own=own, local=local)


def _cluster_catalog(_request: Request, check: Check, resource: Resource, _spec: Any) -> None:
    if resource[0] == "admin":
        check.require(CLUSTER, "listClusterCatalog")
        check.grants.imply(*ANY_RESOURCE, Access.METADATA)
    else:
        check.require((resource[0], ""), "listCollections")


def _sessions(_request: Request, check: Check, resource: Resource, spec: Any) -> None:
    users = _option(spec, "users")
    if _option(spec, "allUsers") or (users and users != [check.account.user_document]):
        check.require(CLUSTER, "listSessions")
    check.grants.imply(*resource, Access.METADATA)


def _query_stats(_request: Request, check: Check, _resource: Resource, spec: Any) -> None:
    check.require(CLUSTER, "queryStatsReadTransformed")
    if _option(spec, "transformIdentifiers") is None:
        check.require(CLUSTER, "queryStatsRead")


def _on_collection(action: str) -> _StageRule:
    return lambda _request, check, resource, _spec: check.require(resource, action)


def _on_cluster(action: str) -> _StageRule:
    return lambda _request, check, _resource, _spec: check.require(CLUSTER, action)


SOURCE_STAGES: Final[dict[str, _StageRule]] = {
    "$changeStream": _change_stream,
    "$collStats": _on_collection("collStats"),
    "$currentOp": _current_op,
    "$documents": lambda _request, _check, _resource, _spec: None,
    "$indexStats": _on_collection("indexStats"),
    "$listClusterCatalog": _cluster_catalog,
    "$listLocalSessions": _sessions,
    "$listSampledQueries": _on_cluster("listSampledQueries"),
    "$listSearchIndexes": _on_collection("listSearchIndexes"),
    "$listSessions": _sessions,
    "$planCacheStats": _on_collection("planCacheRead"),
    "$querySettings": _on_cluster("querySettings"),
    "$queryStats": _query_stats,
    "$shardedDataDistribution": _on_cluster("shardedDataDistribution"),
}
"""The stages that produce documents themselves. One that is not listed here is refused."""
