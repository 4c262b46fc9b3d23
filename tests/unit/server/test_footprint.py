"""The estimate of a suspended query's memory."""

from __future__ import annotations

from collections import deque

import pytest

from psdb_server.sessions.footprint import footprint

CONTAINERS = [list, deque, lambda items: dict(enumerate(items))]


@pytest.mark.parametrize("container", CONTAINERS)
def test_one_large_item_counts_once(container):
    items = [[{"text": bytes(1 if n else 4_000_000)}] for n in range(4000)]
    assert 4_000_000 < footprint(container(items)) < 6_000_000


@pytest.mark.parametrize("container", CONTAINERS)
@pytest.mark.parametrize("every", [1, 7])
def test_frequent_large_items_are_extrapolated(container, every):
    items = [[bytes(1 if n % every else 10_000)] for n in range(1000)]
    assert footprint(container(items)) == pytest.approx(10_000_000 / every, rel=0.25)


def test_a_shared_object_counts_once():
    shared = bytes(1_000_000)
    assert 1_000_000 < footprint([[shared] for _ in range(1000)]) < 1_200_000
