"""Django with django-mongodb-backend: point the settings at the replica set."""

from collections.abc import Iterator
from typing import Any

import pytest

from psdb.testing import ReplicaSet

django = pytest.importorskip("django")
pytest.importorskip("django_mongodb_backend")


@pytest.fixture(scope="module")
def order(psdb_replica_set: ReplicaSet) -> Iterator[Any]:
    """Configure Django, create a model's collection, and yield the model."""
    from django.conf import settings

    settings.configure(
        DATABASES={
            "default": {
                "ENGINE": "django_mongodb_backend",
                "HOST": psdb_replica_set.uri,
                "NAME": "shop",
            }
        },
        DEFAULT_AUTO_FIELD="django_mongodb_backend.fields.ObjectIdAutoField",
    )
    django.setup()
    from django.db import connection, models

    class Order(models.Model):
        item = models.CharField(max_length=50, unique=True)

        class Meta:
            app_label = "shop"

    with connection.schema_editor() as editor:
        editor.create_model(Order)
    yield Order
    connection.close()


def test_orders_are_found_by_their_items(order: Any) -> None:
    from django.db import IntegrityError

    order.objects.create(item="lamp")
    order.objects.create(item="desk")
    assert [row.item for row in order.objects.filter(item__startswith="la")] == ["lamp"]
    with pytest.raises(IntegrityError):
        order.objects.create(item="lamp")
    assert order.objects.count() == 2
