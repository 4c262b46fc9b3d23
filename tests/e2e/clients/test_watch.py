"""`watch()` of the asynchronous drivers."""

from __future__ import annotations

import asyncio
import json
import subprocess
from pathlib import Path
from typing import Any

import pytest
from pymongo import AsyncMongoClient

from support.servers import Server


async def first_event(stream: Any, collection: Any) -> dict[str, Any]:
    """Write until the change stream, which may not be open yet, reports an event."""
    heard = asyncio.ensure_future(stream.next())
    while not heard.done():
        await collection.insert_one({})
        await asyncio.sleep(0)
    return heard.result()  # type: ignore[no-any-return]


def test_async_pymongo(server: Server) -> None:
    async def run() -> None:
        async with AsyncMongoClient(server.uri) as client:
            await client.drop_database("async_watch")
            things = client.async_watch.things
            for target in (things, client.async_watch, client):
                async with await target.watch() as stream:  # type: ignore[attr-defined]
                    event = await first_event(stream, things)
                assert event["operationType"] == "insert"
                assert event["ns"] == {"db": "async_watch", "coll": "things"}
            async with await things.watch(resume_after=event["_id"]) as stream:
                await things.insert_one({"_id": "last"})
                while event["documentKey"] != {"_id": "last"}:
                    event = await stream.next()

    asyncio.run(run())


def test_motor(server: Server) -> None:
    motor = pytest.importorskip("motor.motor_asyncio")

    async def run() -> None:
        client = motor.AsyncIOMotorClient(server.uri)
        try:
            async with client.motor_watch.things.watch() as stream:
                event = await first_event(stream, client.motor_watch.things)
            assert event["operationType"] == "insert"
        finally:
            client.close()

    asyncio.run(run())


NODE_MODULES = Path(__file__).resolve().parents[3] / "node_modules"
BY_NODE = """
const {MongoClient} = require('mongodb');
(async () => {
  const client = new MongoClient(process.argv[1]);
  const things = client.db('watched_by_node').collection('things');
  await client.db('watched_by_node').dropDatabase();
  let stream = things.watch([], {maxAwaitTimeMS: 200});
  await stream.tryNext();
  await things.insertMany([{_id: 1}, {_id: 2}, {_id: 3}]);
  const seen = [(await stream.next()).documentKey._id];
  const resumeAfter = stream.resumeToken;
  await stream.close();
  stream = things.watch([{$match: {operationType: 'insert'}}], {resumeAfter});
  for await (const event of stream) {
    seen.push(event.fullDocument._id);
    if (seen.length === 3) break;
  }
  await client.close();
  console.log(JSON.stringify(seen));
})();
"""
BY_MONGOSH = """
db.dropDatabase();
const stream = db.things.watch([], {maxAwaitTimeMS: 200});
stream.tryNext();
db.things.insertMany([{_id: 1}, {_id: 2}, {_id: 3}]);
const seen = [];
while (seen.length < 3) {
  const event = stream.tryNext();
  if (event) seen.push(event.documentKey._id);
}
stream.close();
print(JSON.stringify(seen));
"""


def printed(command: list[str]) -> Any:
    """Run a command and return the JSON of its last line."""
    done = subprocess.run(
        command, capture_output=True, text=True, timeout=60, check=False, cwd=NODE_MODULES.parent
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return json.loads(done.stdout.strip().splitlines()[-1])


@pytest.mark.skipif(not (NODE_MODULES / "mongodb").exists(), reason="Node's driver is not there")
@pytest.mark.external
def test_node(server: Server) -> None:
    assert printed(["node", "-e", BY_NODE, server.uri]) == [1, 2, 3]


@pytest.mark.skipif(not (NODE_MODULES / "mongosh").exists(), reason="mongosh is not there")
@pytest.mark.external
def test_mongosh(server: Server) -> None:
    shell = str(NODE_MODULES / ".bin/mongosh")
    uri = f"mongodb://127.0.0.1:{server.port}/watched_by_mongosh"
    assert printed([shell, uri, "--quiet", "--norc", "--eval", BY_MONGOSH]) == [1, 2, 3]
