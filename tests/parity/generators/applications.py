"""Application-like data and requests, for the search for performance cliffs.

Most fields of `posts` have a twin without an index (`author` and `editor`, `tags` and `labels`,
`createdAt` and `updatedAt`), so that each shape occurs with and without a fitting index.
"""

from __future__ import annotations

import datetime
from dataclasses import dataclass
from random import Random

START = datetime.datetime(2024, 1, 1, tzinfo=datetime.UTC)
USERS, BOARDS, TAGS = 400, 40, 50
STATES = ("draft", "published", "published", "published", "archived")
WORDS = (
    "Alpha",
    "bravo",
    "Charlie",
    "delta",
    "Echo",
    "foxtrot",
    "Golf",
    "hotel",
    "India",
    "juliet",
)
COLLATION = {"locale": "en", "strength": 2}
SHARD_KEY = {"author": "hashed"}
INDEXES = (
    [("author", 1), ("createdAt", -1)],
    [("board", 1), ("createdAt", -1)],
    [("state", 1), ("board", 1)],
    [("tags", 1)],
    [("createdAt", 1)],
    [("slug", 1)],
)


def users():
    return [{"_id": n, "name": f"{WORDS[n % 10]} {n}", "board": n % BOARDS} for n in range(USERS)]


def posts(count):
    random = Random(count)
    for n in range(count):
        yield {
            "_id": n,
            "slug": f"post-{n}",
            "title": " ".join(random.sample(WORDS, 3)) + f" {n % 97}",
            "author": random.randrange(USERS),
            "editor": random.randrange(USERS),
            "board": random.randrange(BOARDS),
            "state": random.choice(STATES),
            "tags": random.sample(range(TAGS), 3),
            "labels": random.sample(range(TAGS), 2),
            "createdAt": _day(365 * n / count),
            "updatedAt": _day(random.uniform(0, 365)),
            "stats": {"views": random.randrange(10_000), "rating": random.random()},
            "items": [{"sku": random.randrange(500), "qty": 1 + at} for at in range(4)],
            "body": " ".join(random.choices(WORDS, k=30)),
        }


def _day(number):
    return START + datetime.timedelta(milliseconds=int(number * 86_400_000))


def _some(r, limit, count):
    return r.sample(range(limit), count)


def _week(r):
    day = r.randrange(350)
    return {"$gte": _day(day), "$lt": _day(day + 7)}


FILTERS = {
    "all": lambda r: {},
    "slug": lambda r: {"slug": f"post-{r.randrange(1000)}"},
    "ids": lambda r: {"_id": {"$in": _some(r, 1000, 50)}},
    "author": lambda r: {"author": r.randrange(USERS)},
    "editor": lambda r: {"editor": r.randrange(USERS)},
    "authors": lambda r: {"author": {"$in": _some(r, USERS, 20)}},
    "board": lambda r: {"board": r.randrange(BOARDS)},
    "board+state": lambda r: {"board": r.randrange(BOARDS), "state": "published"},
    "board+ne": lambda r: {"board": r.randrange(BOARDS), "state": {"$ne": "archived"}},
    "board+undeleted": lambda r: {"board": r.randrange(BOARDS), "deletedAt": {"$exists": False}},
    "state": lambda r: {"state": "published"},
    "tag": lambda r: {"tags": r.randrange(TAGS)},
    "all-tags": lambda r: {"tags": {"$all": _some(r, TAGS, 2)}},
    "label": lambda r: {"labels": r.randrange(TAGS)},
    "created": lambda r: {"createdAt": _week(r)},
    "updated": lambda r: {"updatedAt": _week(r)},
    "prefix": lambda r: {"slug": {"$regex": f"^post-{r.randrange(10, 99)}"}},
    "search": lambda r: {"title": {"$regex": f"golf {r.randrange(10, 97)}", "$options": "i"}},
    "item": lambda r: {"items": {"$elemMatch": {"sku": r.randrange(500), "qty": {"$gt": 1}}}},
    "or-indexes": lambda r: {
        "$or": [{"author": r.randrange(USERS)}, {"board": r.randrange(BOARDS)}]
    },
    "or-scan": lambda r: {"$or": [{"author": r.randrange(USERS)}, {"editor": r.randrange(USERS)}]},
    "or-pairs": lambda r: {
        "$or": [{"author": n, "board": n % BOARDS} for n in _some(r, USERS, 60)]
    },
    "permissions": lambda r: {
        "slug": f"post-{r.randrange(1000)}",
        "$or": [{"state": "published", "author": n} for n in _some(r, USERS, 100)],
    },
    "expr": lambda r: {
        "board": r.randrange(BOARDS),
        "$expr": {"$gt": ["$updatedAt", "$createdAt"]},
    },
}
SORTS = {
    "created": {"createdAt": -1},
    "updated": {"updatedAt": -1},
    "title": {"title": 1, "_id": 1},
    "views": {"stats.views": -1, "_id": 1},
    "id": {"_id": -1},
}
SUMMARY = {"title": 1, "slug": 1, "createdAt": 1}
AUTHOR = {"$lookup": {"from": "users", "localField": "author", "foreignField": "_id", "as": "user"}}


def _page(sort):
    return [{"$sort": sort}, {"$limit": 20}]


def _group(key, **accumulators):
    return {"$group": {"_id": key, **accumulators}}


PIPELINES = {
    "count": lambda sort: [_group(1, n={"$sum": 1})],
    "page": lambda sort: [{"$sort": sort}, {"$skip": 40}, {"$limit": 20}, {"$project": SUMMARY}],
    "set-then-page": lambda sort: [{"$set": {"n": {"$size": "$tags"}}}, *_page(sort)],
    "page-with-author": lambda sort: [*_page(sort), AUTHOR, {"$unwind": "$user"}],
    "author-then-page": lambda sort: [AUTHOR, *_page(sort)],
    "facet": lambda sort: [{"$facet": {"rows": _page(sort), "total": [{"$count": "n"}]}}],
    "sorted-facet": lambda sort: [
        {"$sort": sort},
        {"$facet": {"rows": [{"$skip": 20}, {"$limit": 20}], "total": [{"$count": "n"}]}},
    ],
    "totals": lambda sort: [_group("$board", n={"$sum": 1}, views={"$avg": "$stats.views"})],
    "by-month": lambda sort: [_group({"$month": "$createdAt"}, n={"$sum": 1})],
    "top-tags": lambda sort: [{"$unwind": "$tags"}, {"$sortByCount": "$tags"}, {"$limit": 10}],
    "latest": lambda sort: [
        {"$sort": {"board": 1, "createdAt": -1}},
        _group("$board", post={"$first": "$$ROOT"}),
    ],
    "first": lambda sort: [{"$sort": sort}, _group("$board", slug={"$first": "$slug"})],
    "top": lambda sort: [_group("$board", slug={"$top": {"sortBy": sort, "output": "$slug"}})],
    "union": lambda sort: [
        *_page(sort),
        {"$unionWith": {"coll": "posts", "pipeline": [{"$match": {"board": 1}}, *_page(sort)]}},
    ],
}
JOINED = {
    "count": lambda sort: [{"$count": "n"}],
    "exists": lambda sort: [{"$limit": 1}, {"$project": {"_id": 1}}],
    "page": lambda sort: [{"$sort": sort}, {"$limit": 5}],
    "published": lambda sort: [{"$match": {"state": "published"}}, {"$project": {"slug": 1}}],
    "sum": lambda sort: [_group(None, views={"$sum": "$stats.views"})],
}
JOIN_KEYS = (("_id", "author"), ("board", "board"), ("board", "tags"))
UPDATES = {
    "inc": lambda r: {"$inc": {"stats.views": 1}},
    "array-filter": lambda r: {"$inc": {"items.$[].qty": 1}},
    "push": lambda r: {"$push": {"log": {"$each": [r.random()], "$slice": -3}}},
    "pipeline-map": lambda r: [
        {
            "$set": {
                "items": {
                    "$map": {
                        "input": "$items",
                        "in": {"$mergeObjects": ["$$this", {"qty": r.randrange(1, 1000)}]},
                    }
                }
            }
        }
    ],
}
BROAD = ("all", "state")
"""The filters that match too much for a write or an unlimited `find`."""


@dataclass(frozen=True)
class Shape:
    """A kind of request. `command` returns one with the constants that a `Random` gives."""

    name: str
    command: object
    writes: bool = False


def shape(seed):
    random = Random(f"applications {seed}")
    kind = random.choices((_read, _pipeline, _join, _write), (4, 5, 2, 1))[0]
    name, command = kind(random, *random.choice(list(SORTS.items())))
    if kind is not _write and random.random() < 0.1:
        return Shape(f"{name} collation", lambda r: command(r) | {"collation": COLLATION})
    return Shape(name, command, writes=kind is _write)


def _aggregate(collection, pipeline):
    return {"aggregate": collection, "pipeline": pipeline, "cursor": {"batchSize": 100_000}}


def _read(random, order, sort):
    name, query = random.choice(list(FILTERS.items()))
    find = {"find": "posts", "batchSize": 100_000}
    forms = {
        "find-one": ({**find, "limit": 1}, "filter"),
        f"find-page/{order}": ({**find, "sort": sort, "limit": 20}, "filter"),
        f"find-far-page/{order}": ({**find, "sort": sort, "skip": 200, "limit": 20}, "filter"),
        "count": ({"count": "posts"}, "query"),
        "distinct": ({"distinct": "posts", "key": random.choice(["board", "labels"])}, "query"),
    }
    if name not in BROAD:
        forms["find-summaries"] = {**find, "projection": SUMMARY}, "filter"
    form, (command, field) = random.choice(list(forms.items()))
    return f"{form} {name}", lambda r: {**command, field: query(r)}


def _pipeline(random, order, sort):
    name, query = random.choice(list(FILTERS.items()))
    form, stages = random.choice(list(PIPELINES.items()))
    form += f"/{order}" if stages(sort) != stages({}) else ""
    return f"{form} {name}", lambda r: _aggregate("posts", [{"$match": query(r)}, *stages(sort)])


def _join(random, order, sort):
    (local, foreign), (form, stages) = random.choice(JOIN_KEYS), random.choice(list(JOINED.items()))
    form += f"/{order}" if stages(sort) != stages({}) else ""
    style = "field" if foreign == "tags" else random.choice(["field", "let", "late-let"])
    join = {"localField": local, "foreignField": foreign, "pipeline": stages(sort)}
    if style != "field":
        before = [{"$set": {"kind": "post"}}] if style == "late-let" else []
        match = {"$match": {"$expr": {"$eq": [f"${foreign}", "$$key"]}}}
        join = {"let": {"key": f"${local}"}, "pipeline": [*before, match, *stages(sort)]}

    def command(r):
        chosen = {"$match": {"_id": {"$in": _some(r, USERS, 10)}}}
        return _aggregate("users", [chosen, {"$lookup": {"from": "posts", "as": "p", **join}}])

    return f"join-{form} {style}:{foreign}", command


def _write(random, order, sort):
    name = random.choice([name for name in FILTERS if name not in BROAD])
    query, (form, update) = FILTERS[name], random.choice(list(UPDATES.items()))
    if random.random() < 0.5:
        return f"claim-{form}/{order} {name}", lambda r: {
            "findAndModify": "posts", "query": query(r), "sort": sort, "update": update(r),
        }  # fmt: skip
    return f"update-{form} {name}", lambda r: {
        "update": "posts", "updates": [{"q": query(r), "u": update(r), "multi": True}],
    }  # fmt: skip
