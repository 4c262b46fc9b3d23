"""The manual's queries on a database that has moved to an external shard."""

from __future__ import annotations

import doctest
import subprocess
import sys
from contextlib import redirect_stdout
from io import StringIO

import pytest
from pymongo import MongoClient
from pymongo.errors import OperationFailure

from e2e.docs.code_blocks import blocks
from psdb.testing import ShardedCluster
from support.other_engines import other_engine
from support.sample_data import PAGE, SCRIPT, needs_countries


def answer(example, names):
    """Return an example's output, or None if it or an example that it depends on failed."""
    with redirect_stdout(StringIO()) as shown:
        try:
            exec(compile(example.source, PAGE, "single"), names)
        except NameError, OperationFailure:
            return None
    return shown.getvalue()


@needs_countries
@pytest.mark.soak
@pytest.mark.timeout(120)
@pytest.mark.parametrize("engine", ["ferretdb", "mongod"])
def test_supported_queries_give_the_same_results(engine, tmp_path):
    text = "\n".join(blocks(PAGE, "python", "Query with PyMongo"))
    examples = [
        one
        for one in doctest.DocTestParser().get_examples(text)
        if "MongoClient" not in one.source and not one.source.startswith("plan")
    ]
    with other_engine(engine, tmp_path) as host, ShardedCluster(shards=1) as cluster:
        client = cluster.client()
        subprocess.run([sys.executable, SCRIPT, "--uri", cluster.uri], check=True)
        for name in ("countries", "zips"):
            client.world[name].drop_indexes()  # FerretDB has no geospatial indexes
        # FerretDB groups in time that grows with the square of the groups.
        client.world.zips.delete_many({"_id": {"$not": {"$regex": "10$"}}})
        ours = {"db": client.world}
        before = [answer(example, ours) for example in examples]
        client.admin.command("addShard", host, name="far")
        client.admin.command("movePrimary", "world", to="far")
        with MongoClient(host.rpartition("/")[2]) as direct:
            routed, theirs = {"db": client.world}, {"db": direct.world}
            same = 0
            for example, wanted in zip(examples, before, strict=True):
                found, own = answer(example, routed), answer(example, theirs)
                same += found == wanted
                assert (found is None) == (own is None), example.source
                has_ties = "zips.aggregate" in example.source
                assert has_ties or found in (wanted, None), example.source
        assert same >= 6
