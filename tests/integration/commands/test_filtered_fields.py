"""A long scan decodes only the fields that its conditions read, and returns whole documents."""

import pytest
from bson import Int64

COUNT = 3000
"""With their padding, these documents are too many for the cache of decoded ones."""
SQUARE = {"$box": [[0, 0], [2.5, 2.5]]}


def parcel(number):
    return {
        "_id": number,
        "padding": "x" * 3000,
        "name": f"a{number}b",
        "at": [number % 10, 1],
        "size": {"n": Int64(number % 7)},
    }


@pytest.fixture(scope="module")
def parcels(member_client):
    collection = member_client.filtered_fields.parcels
    collection.insert_many(map(parcel, range(COUNT)))
    yield collection
    member_client.drop_database("filtered_fields")


def uses(collection):
    status = collection.database.client.admin.command("serverStatus")
    return status["load"]["optimizations"]["pruneFields"]


@pytest.mark.parametrize(
    ("query", "wanted"),
    [
        ({"at": {"$geoWithin": SQUARE}}, lambda n: n % 10 < 3),
        ({"size.n": 1, "at": {"$geoWithin": SQUARE}}, lambda n: n % 10 < 3 and n % 7 == 1),
        ({"name": {"$regex": r"(\d+)\1b"}}, lambda n: n > 9 and _repeats(str(n))),
        (
            {"$jsonSchema": {"properties": {"size": {"properties": {"n": {"maximum": 0}}}}}},
            lambda n: n % 7 == 0,
        ),
    ],
)
def test_conditions_without_a_kernel(parcels, query, wanted):
    before = uses(parcels)
    assert list(parcels.find(query)) == [parcel(n) for n in range(COUNT) if wanted(n)]
    assert uses(parcels) > before or "size.n" in query


def _repeats(digits):
    return any(digits.endswith(digits[-length:] * 2) for length in (1, 2))


def test_a_schema_that_reads_every_field(parcels):
    assert parcels.count_documents({"$jsonSchema": {"minProperties": 5}}) == COUNT
    assert len(list(parcels.find({"$jsonSchema": {"minProperties": 5}}, {"_id": 1}))) == COUNT


def test_each_document_is_drawn_once(parcels):
    found = list(parcels.find({"$sampleRate": 0.5}))
    assert 0.4 * COUNT < len(found) < 0.6 * COUNT
    assert all(each == parcel(each["_id"]) for each in found)
