"""The column cache: fields of stored documents as NumPy arrays, for vectorized scans.

Only `budget` may be imported without loading NumPy.
"""

from typing import TYPE_CHECKING

from psdb_base.gateways import submodule_loader

if TYPE_CHECKING:
    from psdb_store.columns import entry_hashes, gathering, reader  # noqa: F401
else:
    __getattr__ = submodule_loader(__name__)
