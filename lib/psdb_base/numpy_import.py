"""NumPy. Import this module on first use: it takes about 0.1 s.

If NumPy cannot run, the import raises SearchNotEnabled (31082). Search is the only feature that has
no other implementation; all other code checks `numpy_support.has_numpy` first.
"""

from typing import Any

from psdb_base.errors import Code, MongoError
from psdb_base.numpy_support import numpy_problem

if _problem := numpy_problem():
    raise MongoError(
        Code.SEARCH_NOT_ENABLED,
        f"Search needs NumPy, which cannot run on this machine: {_problem}. "
        "Run pip install 'numpy<2.4', and restart the server",
    )

import numpy as np

__all__ = ["bitwise_count", "np"]


def _count_unpacked(values: Any) -> Any:
    as_bytes = np.ascontiguousarray(values)[..., None].view(np.uint8)
    return np.unpackbits(as_bytes, axis=-1).sum(axis=-1, dtype=np.uint8)


bitwise_count = getattr(np, "bitwise_count", _count_unpacked)
"""Counts the set bits of each unsigned integer. NumPy has this function since version 2.0."""
