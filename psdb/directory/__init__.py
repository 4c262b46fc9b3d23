"""What a data directory or a backup holds, and the changes that make a copy independent."""

from typing import TYPE_CHECKING

from psdb_base.gateways import submodule_loader

if TYPE_CHECKING:
    from psdb.directory import stored_addresses  # noqa: F401
else:
    __getattr__ = submodule_loader(__name__)
