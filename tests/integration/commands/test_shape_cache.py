"""Parsed shapes hold memory only while queries use them."""

from __future__ import annotations

import asyncio

from psdb_query.geo.stored_shapes import SHAPE_CACHE
from support.stall_kit import on_deployment


def test_shapes_are_released_when_no_query_uses_them():
    square = {"type": "Polygon", "coordinates": [[[0, 0], [2, 0], [2, 2], [0, 2], [0, 0]]]}
    point = {"type": "Point", "coordinates": [1, 1]}
    count = {"count": "c", "query": {"area": {"$geoIntersects": {"$geometry": point}}}}

    async def scenario(deployment):
        await deployment.run({"insert": "c", "documents": [{"area": square}]})
        for _ in range(4):
            assert (await deployment.run(count))["n"] == 1
            await asyncio.sleep(50)  # in simulated time
            assert SHAPE_CACHE.used_bytes
        await asyncio.sleep(100)
        assert not SHAPE_CACHE.used_bytes
        assert (await deployment.run(count))["n"] == 1

    on_deployment(scenario)
