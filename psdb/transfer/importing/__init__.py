"""The two phases of an import: checking the input, and writing it to a collection."""

from typing import TYPE_CHECKING

from psdb_base.gateways import submodule_loader

if TYPE_CHECKING:
    from psdb.transfer.importing import data_files  # noqa: F401
else:
    __getattr__ = submodule_loader(__name__)
