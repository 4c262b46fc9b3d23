"""The modules of some packages import each other without a cycle, even for annotations.

The contracts of import-linter cannot express this: their subpackages depend on each other.
"""

from __future__ import annotations

import grimp
import pytest


@pytest.mark.parametrize("package", ["psdb_server", "psdb_query.stages"])
def test_modules_have_no_import_cycle(package: str) -> None:
    graph = grimp.build_graph(package.partition(".")[0], cache_dir=None)
    inside = graph.find_descendants(package)
    assert len(inside) > 30
    cycles = [
        (module, *chain)
        for module in sorted(inside)
        for imported in graph.find_modules_directly_imported_by(module) & inside
        if (chain := graph.find_shortest_chain(imported, module)) and inside.issuperset(chain)
    ]
    assert cycles == []
