"""The `planSummary` string of the profiler, the slow query log and `currentOp`."""

from __future__ import annotations

from psdb_base.index_options import plain_directions
from psdb_query.describe import text_of
from psdb_shardsvr.planning.nodes import IdLookup, Node


def plan_summary(node: Node) -> str:
    """List the leaf stages of a plan, with the key pattern of each index."""
    distinct = {(leaf.stage, getattr(leaf, "index", None)): leaf for leaf in _leaves(node)}
    return ", ".join(dict.fromkeys(map(_text_of_leaf, distinct.values())))


def _leaves(node: Node) -> list[Node]:
    return [leaf for child in node.children for leaf in _leaves(child)] if node.children else [node]


def _text_of_leaf(node: Node) -> str:
    if isinstance(node, IdLookup):
        return node.stage if node.stage == "IDHACK" else f"{node.stage} {{ _id: 1 }}"
    index = getattr(node, "index", None)
    if index is None:
        return node.stage
    return f"{node.stage} {text_of(plain_directions(index.key_pattern))}"
