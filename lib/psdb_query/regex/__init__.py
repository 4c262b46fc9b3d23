"""Regular expressions with PCRE syntax and a time limit."""

from typing import TYPE_CHECKING

from psdb_base.gateways import submodule_loader

if TYPE_CHECKING:
    from psdb_query.regex import engine  # noqa: F401
else:
    __getattr__ = submodule_loader(__name__)
