"""Every threshold can be shrunk: it exists, and its users read it at run time."""

from __future__ import annotations

import ast
import functools
import inspect

from support.thresholds import DOCUMENT_CACHE_BYTES, THRESHOLDS, holders


@functools.cache
def names_read_on_import(module):
    """Return the names that a module reads outside the bodies of its functions."""
    names, pending = set(), [ast.parse(inspect.getsource(module))]
    while pending:
        node = pending.pop()
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda):
            pending += [node.args, *getattr(node, "decorator_list", ())]
        elif isinstance(node, ast.Name) and isinstance(node.ctx, ast.Load):
            names.add(node.id)
        else:
            pending += ast.iter_child_nodes(node)
    return names


def test_the_small_values_are_below_the_defaults():
    for path, values in THRESHOLDS.items():
        assert min(values) < getattr(holders(path)[0], path.rpartition(".")[2]), path


def test_no_threshold_is_copied_on_import():
    copied = [
        f"{module.__name__} copies {path}"
        for path in THRESHOLDS.keys() - {DOCUMENT_CACHE_BYTES}
        for module in holders(path)
        if path.rpartition(".")[2] in names_read_on_import(module)
    ]
    assert not copied, "\n".join(sorted(copied))
