"""Server CPU time beside MongoDB 7.0 for requests in the shapes that applications send.

    .venv/bin/python bench/application_queries.py [default single sharded] [--mongod PATH]

The joins are those of Payload CMS, and the permission check is that of LibreChat. Each figure is
the median of several executions, after two that warm the caches.
"""

from __future__ import annotations

import datetime
import random
import statistics
from collections.abc import Callable
from typing import Any

import deployments
import pairs
from pymongo.database import Database

CATEGORIES, POSTS, GRANTS, RESOURCES, ACTIVITIES, BOARDS = 50, 20_000, 30_000, 4000, 80_000, 48
WARM_RUNS, RUNS = 2, 7
START = datetime.datetime(2024, 1, 1, tzinfo=datetime.UTC)
WORDS = ("Alpha", "bravo", "Charlie", "delta", "Echo", "foxtrot", "Golf", "hotel")
ENGLISH = {"locale": "en", "strength": 1}
LATEST = [{"$sort": {"createdAt": -1}}, {"$limit": 11}]

Request = Callable[[Database, random.Random], Any]


def _time(rng: random.Random) -> datetime.datetime:
    return START + datetime.timedelta(seconds=rng.randrange(10**7))


def _post(number: int, rng: random.Random) -> dict[str, Any]:
    paragraph = {"type": "p", "children": [{"text": " ".join(WORDS) * 2, "format": 0}]}
    return {
        "title": f"{' '.join(rng.sample(WORDS, 3))} {number % 97}",
        "cat": number % CATEGORIES,
        "tags": rng.sample(range(CATEGORIES), 3),
        "createdAt": _time(rng),
        "body": {"root": {"children": [paragraph] * 5}},
    }


def _grant(rng: random.Random) -> dict[str, Any]:
    return {
        "resourceId": rng.randrange(RESOURCES),
        "resourceType": "agent",
        "principalType": rng.choice(("user", "group")),
        "principalId": rng.randrange(2000),
        "permBits": rng.randrange(32),
    }


def load(db: Database) -> None:
    rng = random.Random(1)
    db.cats.insert_many({"_id": number} for number in range(CATEGORIES))
    db.posts.insert_many(_post(number, rng) for number in range(POSTS))
    db.acl.insert_many(_grant(rng) for _ in range(GRANTS))
    db.act.insert_many({"boardId": n % BOARDS, "createdAt": _time(rng)} for n in range(ACTIVITIES))
    db.posts.create_index("cat")
    db.posts.create_index("tags")
    db.acl.create_index(["resourceId", "principalType", "principalId"])
    db.acl.create_index(["principalId", "principalType", "resourceType", "resourceId"])
    db.acl.create_index(["principalId", "permBits", "resourceType"])
    db.acl.create_index(["principalType", "resourceType"])
    db.act.create_index(["boardId", ("createdAt", -1)])
    db.client.admin.command("fsync")


def join(stages: list[Any], **fields: Any) -> Request:
    lookup = {"$lookup": {"from": "posts", "as": "p", "pipeline": stages, **fields}}
    return lambda db, _rng: list(db.cats.aggregate([{"$limit": 10}, lookup]))


def collated_page(field: str) -> Request:
    return lambda db, _rng: list(db.posts.find(sort=[(field, 1)], limit=10, collation=ENGLISH))


def permission_check(groups: int) -> Request:
    def request(db: Database, rng: random.Random) -> Any:
        principals = [{"principalType": "group", "principalId": n} for n in range(groups)]
        resource = {"resourceId": rng.randrange(RESOURCES), "resourceType": "agent"}
        bits = {"$in": list(range(1, 32, 2))}
        return db.acl.find_one({**resource, "permBits": bits, "$or": principals})

    return request


def latest_of_each(db: Database, rng: random.Random) -> Any:
    db.act.insert_one({"boardId": rng.randrange(BOARDS), "createdAt": _time(rng)})
    group = {"$group": {"_id": "$boardId", "at": {"$first": "$createdAt"}}}
    return list(db.act.aggregate([{"$sort": {"boardId": 1, "createdAt": -1}}, group]))


_LATE_MATCH = [
    {"$addFields": {"relationTo": {"$literal": "posts"}}},
    {"$match": {"$and": [{"$expr": {"$eq": ["$cat", "$$r"]}}]}},
]
_BY_TAG = {"localField": "_id", "foreignField": "tags"}
REQUESTS: dict[str, Request] = {
    "correlated join whose `$match` is not first": join([*_LATE_MATCH, *LATEST], let={"r": "$_id"}),
    "page by title, with a collation": collated_page("title"),
    "page by date, with a collation": collated_page("createdAt"),
    "join that counts": join([{"$count": "n"}], **_BY_TAG),
    "join that needs one match": join([{"$limit": 1}], **_BY_TAG),
    "join of the latest matches": join(LATEST, **_BY_TAG),
    "permission check with 30 groups": permission_check(30),
    "permission check with 280 groups": permission_check(280),
    "latest of each group, after an insert": latest_of_each,
}


def cpu_ms(side: pairs.Side, request: Request) -> float:
    rng = random.Random(2)
    samples = [side.run(request, rng)[0] for _ in range(WARM_RUNS + RUNS)]
    return statistics.median(samples[WARM_RUNS:])


def measure(sides: list[pairs.Side], request: Request) -> tuple[float, float, str]:
    return cpu_ms(sides[0], request), cpu_ms(sides[1], request), ""


if __name__ == "__main__":
    workload = pairs.Workload(load, REQUESTS, measure)
    pairs.main(__doc__, dict.fromkeys(deployments.TOPOLOGIES, workload), ["default"])
