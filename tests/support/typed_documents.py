"""The kinds of document that applications store, in small sizes, and damage to derived files."""

import random
import uuid

from bson import Binary, Decimal128, Int64, ObjectId
from bson.datetime_ms import DatetimeMS


def typed_fields(seed):
    """Return the fields of one kind of document. Consecutive seeds give all kinds."""
    rng = random.Random(seed)
    oid, at = ObjectId(rng.randbytes(12)), DatetimeMS(rng.randrange(2 * 10**12))
    guid = Binary.from_uuid(uuid.UUID(int=rng.getrandbits(128)))
    money = Decimal128(f"{rng.randrange(10**6) / 100:.2f}")
    kinds = [
        {"score": rng.random(), "address": {"zip": rng.randrange(10**5)}},
        {"owner": oid, "createdAt": at, "comments": [{"_id": oid, "at": at}]},
        {"account": guid, "lines": [{"quantity": Int64(rng.randrange(9)), "price": money}]},
        {"total": money, "customer": {"$ref": "customers", "$id": oid}},
        {"published": at, "body": '<p class="x">Grüße, 世界</p>\n'},
        {"vector": [rng.gauss(0, 0.05), rng.choice([-0.0, float("nan"), float("inf")])]},
        {"files_id": oid, "data": rng.randbytes(rng.randrange(60))},
        {"ambiguous": {"$oid": str(oid)}},
    ]
    return kinds[seed % len(kinds)]


def delete_derived(disk):
    for path in [path for path in disk.files() if "/derived/" in path]:
        disk.remove(path)


def damage_blocks(disk, rng):
    """Flip a bit in, shorten, zero or exchange about half of the files of blocks."""
    files = {path: data for path, data in disk.files().items() if "/derived/blocks/" in path}
    for path, data in files.items():
        if data and rng.random() < 0.5:
            at = rng.randrange(len(data))
            flipped = data[:at] + bytes([data[at] ^ 1 << rng.randrange(8)]) + data[at + 1 :]
            other = rng.choice(list(files.values()))
            file = disk.open(path)
            file.truncate(0)
            file.write(rng.choice([flipped, data[:at], data[:at].ljust(len(data), b"\0"), other]))
