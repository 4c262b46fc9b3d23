"""A shard keeps the statements of a second router out of an open transaction."""

from uuid import uuid4

import pytest
from bson import Binary, Int64
from pymongo import MongoClient
from pymongo.errors import OperationFailure

from psdb.testing import ShardedCluster


@pytest.mark.long
def test_a_second_router_cannot_start_the_same_transaction():
    session_id = {"id": Binary.from_uuid(uuid4())}

    def run(db, command, **options):
        with db.client.start_session() as session:
            session.session_id.update(session_id)
            db.command(command, txnNumber=Int64(99), autocommit=False, session=session, **options)

    with (
        ShardedCluster(shards=1, routers=2) as cluster,
        MongoClient(cluster.routers[0]) as first,
        MongoClient(cluster.routers[1]) as second,
    ):
        first.shop.create_collection("carts")
        run(first.shop, {"insert": "carts", "documents": [{"_id": "mine"}]}, startTransaction=True)
        with pytest.raises(OperationFailure) as caught:
            run(second.shop, {"find": "carts"}, startTransaction=True)
        assert caught.value.code == 50911
