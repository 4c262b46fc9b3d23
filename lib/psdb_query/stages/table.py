"""The table of MongoDB's pipeline stages, with the properties that the optimizer and router use.

Rows are sorted by name. A stage without a module is recognized but not supported. A module is
imported when one of its stages is first compiled; its `PARSERS` maps the stage's name to a function
`(specification, StageContext) -> list of Stage`.
"""

from __future__ import annotations

from typing import Any, Final

from msgspec import Struct
from msgspec.structs import replace

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.mongodb_versions import OLDEST, Version

NOT_FIRST: Final = 40602
UNKNOWN: Final = 40324


class StageDefinition(Struct, frozen=True):
    """The properties of one stage.

    A number in parentheses is the code of the unnamed error that MongoDB raises for a violation.

    Attributes:
        module: The module of this package that parses it, or None if PSDB does not support it.
        on_shard: May run, wholly or partly, in the shard part of a split pipeline.
        first_only: Must be the first stage.
        not_first_code: The error code if it is not.
        last_only: Must be the last stage (40601).
        source: Generates documents instead of reading the collection.
        on_every_shard: Is a source for which every shard generates its own documents.
        searches: Is a source that reads the collection's documents through a search index.
        writes: Writes to a collection.
        foreign: Reads or writes other collections.
        pipelines: The path of the sub-pipelines in its specification; `*` is every field.
        needs_index: Reads the collection through an index, so only its shards can run it.
        of_cluster: Reports on the whole cluster, so a router generates its documents.
        of_servers: The same, but only in the `admin` and `config` databases.
        passes_filters: A later `$match` may precede it, for the paths that it does not modify.
        in_facet: Is allowed in `$facet` (40600).
        in_sub_pipeline: Is allowed in `$lookup` (51047) and `$unionWith` (31441).
        in_lookup: Is allowed in `$lookup`, if `in_sub_pipeline` is set too.
        in_view: Is allowed in a view definition; otherwise OptionNotSupportedOnView (167).
        in_transaction: Is allowed in a transaction; otherwise
            OperationNotSupportedInTransaction (263).
        in_update: Is allowed in a pipeline-style update.
        collectionless: Requires `{aggregate: 1}` instead of a collection name.
        of_database: Accepts both `{aggregate: 1}` and a collection name.
        of_change_streams: Requires a preceding `$changeStream`; otherwise IllegalOperation (20).
        api_v1: Belongs to Stable API version 1.
        since: The first of the supported versions of MongoDB that has it.
        disabled_code: The error code of 8.0 for a later stage, which it may know but not enable.
        vectorized: The module of `psdb_query.columnar.stages` with its vectorized form, if any.
        selects: Can drop, reorder or aggregate documents after reading only some of their fields.
        blocks: Has a vectorized form that reads its whole input before it outputs anything.
        takes_bson: Would encode its input, so it accepts an `EncodedBatch`.

    """

    module: str | None
    on_shard: bool = True
    first_only: bool = False
    not_first_code: int = NOT_FIRST
    last_only: bool = False
    source: bool = False
    on_every_shard: bool = False
    searches: bool = False
    writes: bool = False
    foreign: bool = False
    pipelines: tuple[str, ...] = ()
    needs_index: bool = False
    of_cluster: bool = False
    of_servers: bool = False
    passes_filters: bool = False
    in_facet: bool = True
    in_sub_pipeline: bool = True
    in_lookup: bool = True
    in_view: bool = True
    in_transaction: bool = True
    in_update: bool = False
    collectionless: bool = False
    of_database: bool = False
    of_change_streams: bool = False
    api_v1: bool = True
    since: Version = OLDEST
    disabled_code: int = UNKNOWN
    vectorized: str | None = None
    selects: bool = False
    blocks: bool = False
    takes_bson: bool = False

    def not_first_error(self, name: str) -> MongoError:
        """Return the error for a `first_only` stage in another position."""
        message = f"{name} is only valid as the first stage in a pipeline."
        return MongoError(self.not_first_code, message)


def _server(
    module: str = "sources",
    *,
    in_view: bool = True,
    collectionless: bool = False,
    on_every_shard: bool = False,
    api_v1: bool = False,
    since: Version = OLDEST,
) -> StageDefinition:
    """Return the row of a stage whose documents the server generates."""
    return StageDefinition(
        module, on_shard=on_every_shard, first_only=True, source=True, in_facet=False,
        on_every_shard=on_every_shard, in_view=in_view, in_transaction=False,
        collectionless=collectionless, api_v1=api_v1, since=since,
    )  # fmt: skip


def _search(*, in_lookup: bool = True) -> StageDefinition:
    """Return the row of a search stage."""
    return StageDefinition(
        "search", first_only=True, source=True, on_every_shard=True, searches=True,
        in_facet=False, in_lookup=in_lookup, in_transaction=False, api_v1=False,
    )  # fmt: skip


def _grouping(module: str, *, on_shard: bool = True) -> StageDefinition:
    """Return the row of a grouping stage."""
    return StageDefinition(module, on_shard=on_shard)


_PROJECTION: Final = StageDefinition(
    "streaming.projection", in_update=True, vectorized="projection", passes_filters=True
)
_REPLACEMENT: Final = replace(_PROJECTION, passes_filters=False)
_OF_CLUSTER: Final = replace(
    _server(collectionless=True, in_view=False, since=Version.V8_0), of_cluster=True
)
_OF_SERVERS: Final = replace(_server(collectionless=True, in_view=False), of_servers=True)
_FUSION: Final = StageDefinition(
    "fusion",
    on_shard=False,
    first_only=True,
    not_first_code=10170100,
    foreign=True,
    pipelines=("input", "pipelines", "*"),
    in_facet=False,
    in_view=False,
    api_v1=False,
    since=Version.V8_3,
)

STAGES: Final[dict[str, StageDefinition]] = {
    "$_internalPackBuckets": StageDefinition("series.packing", on_shard=False),
    "$_internalRank": StageDefinition("fusion", on_shard=False, api_v1=False),
    "$_internalUnwrapScore": StageDefinition("score", on_shard=False, api_v1=False),
    "$addFields": _PROJECTION,
    "$bucket": _grouping("grouping.bucket"),
    "$bucketAuto": _grouping("grouping.bucket_auto", on_shard=False),
    "$changeStream": StageDefinition(
        "events.change_stream", first_only=True, source=True, on_shard=False, in_facet=False,
        in_sub_pipeline=False, in_view=False, in_transaction=False, of_database=True,
    ),
    "$changeStreamSplitLargeEvent": StageDefinition(
        "events.split_event", last_only=True, on_shard=False, in_facet=False, in_sub_pipeline=False,
        in_view=False, of_change_streams=True,
    ),
    "$collStats": _server("diagnostics", on_every_shard=True, api_v1=True),
    "$count": _grouping("grouping.group"),
    "$currentOp": replace(_OF_SERVERS, module="diagnostics", on_shard=True, on_every_shard=True),
    "$densify": StageDefinition("series.densify", on_shard=False),
    "$documents": StageDefinition(
        "sources", on_shard=False, first_only=True, source=True, in_facet=False,
        collectionless=True,
    ),
    "$facet": StageDefinition(
        "grouping.facet", on_shard=False, in_facet=False, vectorized="facet", selects=True,
        blocks=True, pipelines=("*",),
    ),
    "$fill": StageDefinition("series.fill", on_shard=False, api_v1=False),
    "$geoNear": StageDefinition("geo_near", in_facet=False, needs_index=True),
    "$graphLookup": StageDefinition(
        "joins.graph_lookup", on_shard=False, foreign=True, passes_filters=True,
    ),
    "$group": StageDefinition(
        "grouping.group", vectorized="group", selects=True, blocks=True, passes_filters=True,
    ),
    "$indexStats": _server(on_every_shard=True),
    "$limit": StageDefinition("streaming.slicing", vectorized="selection"),
    "$listClusterCatalog": _OF_CLUSTER,
    "$listLocalSessions": replace(_OF_SERVERS, module="diagnostics", of_cluster=True),
    "$listSampledQueries": _OF_SERVERS,
    "$listSearchIndexes": replace(_server("search"), on_shard=True),
    "$listSessions": replace(_server("diagnostics", in_view=False), of_servers=True),
    "$lookup": StageDefinition(
        "joins.lookup", on_shard=False, foreign=True, vectorized="lookup", passes_filters=True,
        pipelines=("pipeline",),
    ),
    "$match": StageDefinition("streaming.match", vectorized="selection", selects=True),
    "$merge": StageDefinition(
        "output", on_shard=False, last_only=True, writes=True, foreign=True, in_facet=False,
        in_sub_pipeline=False, in_view=False, in_transaction=False,
    ),
    "$out": StageDefinition(
        "output", on_shard=False, last_only=True, writes=True, foreign=True, in_facet=False,
        in_sub_pipeline=False, in_view=False, in_transaction=False, takes_bson=True,
    ),
    "$planCacheStats": _server("diagnostics", on_every_shard=True),
    "$project": _PROJECTION,
    "$querySettings": replace(_OF_CLUSTER, module="diagnostics"),
    "$queryStats": _server(collectionless=True, in_view=False),
    "$rankFusion": replace(_FUSION, disabled_code=Code.QUERY_FEATURE_NOT_ALLOWED),
    "$redact": StageDefinition("streaming.redact"),
    "$replaceRoot": _REPLACEMENT,
    "$replaceWith": _REPLACEMENT,
    "$rerank": StageDefinition(None, api_v1=False),
    "$sample": StageDefinition("streaming.slicing", vectorized="selection", selects=True),
    "$score": StageDefinition("score", on_shard=False, api_v1=False, since=Version.V8_3),
    "$scoreFusion": _FUSION,
    "$search": _search(),
    "$searchMeta": _search(),
    "$set": _PROJECTION,
    "$setWindowFields": StageDefinition(
        "series.set_window_fields", on_shard=False, vectorized="set_window_fields",
        passes_filters=True,
    ),
    "$shardedDataDistribution": _OF_SERVERS,
    "$skip": StageDefinition(
        "streaming.slicing", vectorized="selection", selects=True, on_shard=False,
    ),
    "$sort": StageDefinition(
        "sort", vectorized="sort", selects=True, blocks=True, passes_filters=True,
    ),
    "$sortByCount": _grouping("grouping.group"),
    "$unionWith": StageDefinition("joins.union_with", on_shard=False, foreign=True,
        in_transaction=False, pipelines=("pipeline",)),
    "$unset": _PROJECTION,
    "$unwind": StageDefinition("streaming.unwind", vectorized="unwind", passes_filters=True),
    "$vectorSearch": _search(in_lookup=False),
}  # fmt: skip


def stage_name(element: Document) -> str:
    """Return the name of the stage that an element of a pipeline specifies."""
    if len(element) != 1:
        raise MongoError(
            40323, "A pipeline stage specification object must contain exactly one field."
        )
    return next(iter(element))


def row_of(element: object) -> StageDefinition:
    """Return the row of an element that is not yet validated. An invalid one has the defaults."""
    name = next(iter(element), "") if type(element) is dict else ""
    return STAGES.get(name) or StageDefinition(None)


def sub_pipelines(element: Any) -> list[Any]:
    """Return the sub-pipelines of an element. Neither it nor they are validated."""
    path = row_of(element).pipelines
    found = [*element.values()] if path else []
    for name in path:
        parents = [each for each in found if type(each) is dict]
        if name == "*":
            found = [child for parent in parents for child in parent.values()]
        else:
            found = [parent[name] for parent in parents if name in parent]
    return found


def has_output_stage(pipeline: object) -> bool:
    """Return whether a pipeline that is not yet validated ends with `$out` or `$merge`."""
    return type(pipeline) is list and bool(pipeline) and row_of(pipeline[-1]).writes


def find_stage(name: str) -> StageDefinition:
    """Return the row of a stage.

    Raises MongoError 40324 for an unknown name, and NotImplemented (238) for an unsupported stage.
    """
    row = STAGES.get(name)
    if row is None:
        raise MongoError(UNKNOWN, f"Unrecognized pipeline stage name: '{name}'")
    if row.module is None:
        raise MongoError(Code.NOT_IMPLEMENTED, f"The stage {name} is not supported")
    return row
