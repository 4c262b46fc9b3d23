"""What the page says about a pipeline with a search stage, beyond its results."""

from __future__ import annotations

from contextlib import suppress

from pymongo.collection import Collection

from psdb.dashboard.data.availability import read_part
from psdb.dashboard.data.queries import Query, exact
from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_query.stages.namespaces import StageUse, stage_uses
from psdb_query.stages.table import find_stage


def _searches(query: Query) -> list[StageUse]:
    collection = query.collection
    with suppress(MongoError):  # the server reports it
        uses = stage_uses(exact(query.pipeline or []), collection.database.name, collection.name)
        return [use for use in uses if use.stage and find_stage(use.stage).searches]
    return []


def is_search(query: Query) -> bool:
    """Return whether the query reads its own collection through a search index."""
    return any(not use.is_foreign for use in _searches(query))


def _index_names(collection: Collection[Document]) -> list[str] | None:
    found = read_part(lambda: {"names": [row["name"] for row in collection.list_search_indexes()]})
    return found.get("names")


def missing_search_indexes(query: Query) -> list[str]:
    """Return a sentence for each search of an index that does not exist, which finds nothing."""
    lines = []
    for use in _searches(query):
        collection = query.collection.database.client[use.db][use.collection]
        names = _index_names(collection)
        wanted = use.spec.get("index", "default") if isinstance(use.spec, dict) else None
        if names is not None and wanted not in names:
            others = f"Its search indexes are: {', '.join(names)}." if names else "It has none."
            lines.append(f'{collection.full_name} has no search index "{wanted}". {others}')
    return list(dict.fromkeys(lines))
