"""The tools that back up, restore and repair data directories, and undo mistakes."""

from typing import TYPE_CHECKING

from psdb_base.gateways import submodule_loader

if TYPE_CHECKING:
    from psdb.recovery import (  # noqa: F401
        backup,
        detached,
        journal_listing,
        new_cluster,
        repair,
        restore,
        stored_addresses,
        undo,
    )
else:
    __getattr__ = submodule_loader(__name__)
