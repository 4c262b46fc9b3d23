"""A read view sees the collection that a name referred to, or the read fails."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from psdb_base.errors import MongoError
from psdb_store.records.catalog import Catalog
from psdb_store.records.catalog_history import CatalogHistory
from psdb_store.records.mvcc import MvccStore
from psdb_store.records.sessions import SessionTable

UUID = bytes(range(16))


def _catalog_at_time_2() -> tuple[Catalog, MvccStore]:
    sessions = SessionTable()
    versions = MvccStore(sessions, history_bytes=1000)
    catalog = Catalog(sessions, CatalogHistory(versions))
    versions.committed_at = 2
    catalog.apply("db.a", UUID, {"create": "a", "options": {}}, 0)
    return catalog, versions


def test_a_collection_is_kept_until_the_last_view_closes() -> None:
    catalog, versions = _catalog_at_time_2()
    c, view = catalog.by_uuid[UUID], versions.open_view(2)
    versions.committed_at = 3
    catalog.apply("db.a", UUID, {"renameCollection": "db.a", "to": "db.b"}, 0)
    versions.committed_at = 4
    catalog.apply("db.b", UUID, {"drop": "b"}, 0)
    seen = [[catalog.history.as_of(ns, None, at) for at in (1, 2, 3, 4)] for ns in ("db.a", "db.b")]
    assert seen == [[None, c, None, None], [None, None, c, None]]
    view.close()
    catalog.history.prune()
    with pytest.raises(MongoError, match="Unable to read from a snapshot"):
        catalog.history.as_of("db.a", None, 2)


@pytest.mark.long
def test_a_name_that_is_reused_many_times_keeps_a_bounded_history() -> None:
    catalog, versions = _catalog_at_time_2()
    with versions.open_view(2):
        for at in range(3, 2400, 2):
            versions.committed_at = at
            catalog.apply("db.a", UUID, {"drop": "a"}, 0)
            versions.committed_at = at + 1
            catalog.apply("db.a", UUID, {"create": "a", "options": {}}, 0)
        latest = catalog.by_uuid[UUID]
        assert catalog.history.as_of("db.a", latest, 2000).named_at == 2000
        with pytest.raises(MongoError, match="Unable to read from a snapshot"):
            catalog.history.as_of("db.a", latest, 2)


@pytest.mark.parametrize(("size", "evicted"), [(1001, 0), (10, 1)])
def test_a_large_or_evicted_collection_is_not_kept(size: int, evicted: int) -> None:
    catalog, versions = _catalog_at_time_2()
    c: Any = catalog.by_uuid[UUID]
    c.data_size_bytes = size
    c.data = SimpleNamespace(
        path="", cached_file=SimpleNamespace(evicted_count=evicted, drop=lambda: None)
    )
    with versions.open_view(2):
        versions.committed_at = 3
        catalog.apply("db.a", UUID, {"drop": "a"}, 0)
        with pytest.raises(MongoError, match="Unable to read from a snapshot"):
            catalog.history.as_of("db.a", None, 2)
