"""A cluster whose shards can change, with a spare replica set that has a history of its own."""

from __future__ import annotations

import asyncio

from sim.explorer.cases import CURRENT
from sim.explorer.dataset import MAIN, B, C
from sim.explorer.deployments import CONFIG, Cluster
from sim.explorer.steps import Step, placement

SPARE = "spare"
SETTING = "changeStreamOptions"


class Site(Cluster):
    """`MAIN` is sharded, and `OTHER` is not."""

    def __init__(self, members, has_one_shard=False):
        super().__init__(MAIN, members)
        self.spare_host = self.run(self._start_set(SPARE, members))
        self.run(self._prepare(has_one_shard))

    @property
    def router(self):
        return self.routers[CURRENT]

    async def _prepare(self, has_one_shard):
        expiry = {"preAndPostImages": {"expireAfterSeconds": 5}}
        await self.direct(SPARE).call(placement(setClusterParameter={SETTING: expiry}))
        for name in (C, B) if has_one_shard else ():
            await self.remove(name)
        await asyncio.sleep(2)

    def direct(self, name):
        return self.driver("direct", self.primary(name).name, "plain")

    async def admin(self, **command):
        return await self.operator.call(placement(**command))

    async def catalog(self, name, **query):
        return (await self.operator.call(Step({"find": name, "filter": query}, CONFIG)))["rows"]

    async def shards(self):
        """Return the shards that may receive data."""
        return [row["_id"] for row in await self.catalog("shards") if not row.get("draining")]

    async def move_data(self, to, **query):
        """Move the chunks that match a query, and leave their orphans to the range deleter."""
        for row in await self.catalog("collections"):
            for chunk in await self.catalog("chunks", uuid=row["uuid"], **query):
                if row.get("unsplittable"):
                    await self.admin(moveCollection=row["_id"], toShard=to)
                elif chunk["shard"] != to:
                    bounds = [chunk["min"], chunk["max"]]
                    await self.admin(moveChunk=row["_id"], bounds=bounds, to=to)

    async def remove(self, name):
        command = (
            {"transitionToDedicatedConfigServer": 1} if name == CONFIG else {"removeShard": name}
        )
        while (await self.admin(**command))["state"] != "completed":
            to = (await self.shards())[-1]
            await self.move_data(to, shard=name)
            for row in await self.catalog("databases", primary=name):
                await self.admin(movePrimary=row["_id"], to=to)
            await asyncio.sleep(0.1)
