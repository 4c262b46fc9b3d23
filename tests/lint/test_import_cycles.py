"""The modules of `psdb_server` import each other without a cycle at run time.

The contracts of import-linter cannot express this. They also count imports under `TYPE_CHECKING`,
and the functions of this package name `Node` in their annotations.
"""

from __future__ import annotations

import grimp


def test_server_modules_have_no_import_cycle() -> None:
    graph = grimp.build_graph("psdb_server", exclude_type_checking_imports=True, cache_dir=None)
    assert "psdb_server.node" in graph.modules
    cycles = [
        (module, *chain)
        for module in sorted(graph.modules)
        for imported in graph.find_modules_directly_imported_by(module)
        if (chain := graph.find_shortest_chain(imported, module))
    ]
    assert cycles == []
