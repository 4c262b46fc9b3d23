"""Writes and inspects the data of the disaster recovery tests."""

import psdb


def snapshot(directory):
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file()}


def insert(directory, ids):
    with psdb.open(directory) as client:
        client.shop.o.insert_many({"_id": n} for n in ids)


def count(directory):
    with psdb.open(directory) as client:
        return client.shop.o.count_documents({})
