"""MongoEngine: connect to the replica set, with a separate database for each test."""

from collections.abc import Iterator
from typing import Any

import pytest

from psdb.testing import ReplicaSet

mongoengine = pytest.importorskip("mongoengine")


class Order(mongoengine.Document):
    item = mongoengine.StringField(unique=True)


@pytest.fixture(autouse=True)
def _connection(psdb_replica_set: ReplicaSet, mongo_db: Any) -> Iterator[None]:
    mongoengine.connect(mongo_db.name, host=psdb_replica_set.uri, uuidRepresentation="standard")
    yield
    mongoengine.disconnect()


def test_a_duplicate_order_is_rejected() -> None:
    Order(item="lamp").save()
    with pytest.raises(mongoengine.NotUniqueError):
        Order(item="lamp").save()
    assert Order.objects.count() == 1
