"""Vectorized execution: filters, expressions and stages that work on NumPy columns.

The row implementation in the other packages defines every result. Code here either produces the
same result or raises `UnsupportedError`, and the caller then runs the row implementation on the
same batch. See README.md in this directory.

Every module of this package imports NumPy, so other packages import them on first use.
"""

from typing import TYPE_CHECKING

from psdb_base.gateways import submodule_loader

if TYPE_CHECKING:
    from psdb_query.columnar import (  # noqa: F401
        bson_projection,
        distinct,
        fallback,
        filters,
        nested,
        pipeline,
        sorting,
    )
else:
    __getattr__ = submodule_loader(__name__)
