"""Runs the manual's first session with the ZIP code data."""

from __future__ import annotations

import runpy
from typing import Any

import pymongo

from e2e.docs.code_blocks import DEFAULT_PORT, blocks, run_python, session
from support.sources import ROOT

LOADER = ROOT / "examples/load_real_data.py"
STATES = ("KS", "NY")


def shard(client: pymongo.MongoClient, how: str) -> None:
    """Shard the collection while it is empty, with a third of it on each shard."""
    ns = "world.zips"
    if how == "hashed":
        client.admin.command("shardCollection", ns, key={"_id": "hashed"})
        return
    client.admin.command("shardCollection", ns, key={"state": 1, "city": 1})
    for number, state in enumerate(STATES, 1):
        bound = {"state": state, "city": "A"}
        client.admin.command("split", ns, middle=bound)
        client.admin.command("moveChunk", ns, find=bound, to=f"shard{number}")


def first_session(client: pymongo.MongoClient, port: int, how: str) -> None:
    """Load the data through one router and type the page's session at another's port."""
    loader = runpy.run_path(str(LOADER))
    client.drop_database("world")
    shard(client, how)
    zips: Any = client.world.zips
    zips.insert_many(loader["zip_documents"](), ordered=False)
    zips.create_indexes(loader["ZIP_INDEXES"])
    countries = loader["country_documents"]()
    if countries is not None:
        loader["load"](client.world.countries, countries, loader["COUNTRY_INDEXES"])
    counts = [
        part["count"] for part in client.world.command("collStats", "zips")["shards"].values()
    ]
    assert len(counts) == 3
    assert min(counts) > 42_788 // 5
    with session() as names:
        for block in blocks("docs/guides/sample-data.md", "python", "Query with PyMongo"):
            if countries is None and "db.countries" in block:
                continue
            lines = [line for line in block.splitlines() if "plan" not in line]
            text = "\n".join(line for line in lines if line != "'state_1_city_1'") + "\n"
            run_python(text, {DEFAULT_PORT: port}, names)
    client.drop_database("world")
