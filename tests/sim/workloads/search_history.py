"""Random writes and faults on a replica set with search indexes."""

from __future__ import annotations

import asyncio
import random
from contextlib import suppress

from psdb_base.errors import MongoError
from sim.client import ConnectionLost
from sim.cluster import SimNode
from sim.replicas import SimReplicas
from support import search_kit as kit
from support.search_kit import SCORES, Doc, matching, nearest

ANY_MEMBER: Doc = {"$readPreference": {"mode": "nearest"}}


async def run_on(replicas: SimReplicas, node: SimNode, *pipeline: Doc) -> list[Doc]:
    client = replicas.connect(node)
    command = {"aggregate": "c", "pipeline": list(pipeline), "cursor": {"batchSize": 1000}}
    reply = await client.any_member().command("db", command | ANY_MEMBER)
    await client.close()
    return list(reply["cursor"]["firstBatch"])


class History:
    """Random writes and faults, and a model of the acknowledged documents."""

    def __init__(self, replicas: SimReplicas, seed: int) -> None:
        self.replicas = replicas
        self.rng = random.Random(seed)
        self.documents: dict[int, Doc] = {}

    async def write(self) -> None:
        rng, write = self.rng, self.replicas.client.write
        keys = rng.sample(range(60), 12)
        new = [{"_id": key, **kit.random_fields(rng)} for key in keys if key not in self.documents]
        old = [key for key in keys if key in self.documents]
        if new:
            await write("db", {"insert": "c", "documents": new})
            self.documents |= {document["_id"]: document for document in new}
        for key in old:
            if rng.random() < 0.4:
                await write("db", {"delete": "c", "deletes": [{"q": {"_id": key}, "limit": 1}]})
                del self.documents[key]
            else:
                change = dict(rng.sample(list(kit.random_fields(rng).items()), 1))
                update = {"q": {"_id": key}, "u": {"$set": change}}
                await write("db", {"update": "c", "updates": [update]})
                self.documents[key] |= change

    async def check(self, node: SimNode) -> None:
        rng = self.rng
        similarity, limit = rng.choice(kit.SIMILARITIES), rng.choice([3, 100])
        pre_filter = kit.random_filter(rng) if rng.random() < 0.5 else {}
        stage = nearest(kit.random_vector(rng), limit, similarity, filter=pre_filter)
        scores = kit.vector_scores(self.documents, stage["$vectorSearch"], similarity)
        kit.assert_best(await run_on(self.replicas, node, stage, SCORES), scores, limit)
        words = " ".join(rng.sample(kit.WORDS, 2))
        found = await run_on(self.replicas, node, matching(words), SCORES)
        kit.assert_best(found, kit.text_scores(self.documents, words))

    async def restart(self) -> None:
        node = self.rng.choice(self.replicas.nodes)
        await node.stop()
        await self.write()
        await node.start()

    async def cut_all_power(self) -> None:
        for node in self.replicas.nodes:
            node.cut_power()
        for node in self.replicas.nodes:
            await node.start()

    async def resync(self) -> None:
        node = self.rng.choice(self.replicas.others())
        await node.stop()
        node.wipe()
        await node.start()

    async def roll_back(self) -> None:
        """Isolate the primary, which indexes writes that it must later undo."""
        replicas, old = self.replicas, self.replicas.primary()
        for other in replicas.others():
            replicas.fabric.cut(old.name, other.name)
        commands = [
            {"update": "c", "updates": [{"q": {}, "u": {"$set": {"t": "lost"}}, "multi": True}]},
            {"delete": "c", "deletes": [{"q": {"g": {"$lt": 500}}, "limit": 0}]},
            {"insert": "c", "documents": [{"_id": -1, "v": [1, 0, 0, 0], "t": "ant lost"}]},
        ]
        doomed = [asyncio.create_task(self._attempt(old, command)) for command in commands]
        await asyncio.sleep(0.2)
        assert await run_on(replicas, old, matching("lost"))
        await asyncio.gather(*doomed)
        await self.write()
        replicas.fabric.heal()

    async def _attempt(self, node: SimNode, command: Doc) -> None:
        with suppress(ConnectionLost, MongoError):
            await self.replicas.connect(node).any_member().command("db", command)


async def create(replicas: SimReplicas, indexes: list[Doc]) -> None:
    await replicas.client.sure("db", {"create": "c"})
    await replicas.client.sure("db", {"createSearchIndexes": "c", "indexes": indexes})
