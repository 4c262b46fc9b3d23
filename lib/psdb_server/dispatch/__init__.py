"""Command dispatch: from a wire message through the middleware to a reply."""

from typing import TYPE_CHECKING

from psdb_base.gateways import submodule_loader

if TYPE_CHECKING:
    from psdb_server.dispatch import older_versions  # noqa: F401
else:
    __getattr__ = submodule_loader(__name__)
