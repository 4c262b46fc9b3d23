"""Search index commands. They fail as they do on a MongoDB deployment without a search server."""

from __future__ import annotations

from psdb_base.errors import MongoError
from psdb_server.arguments.fields import Field
from psdb_server.dispatch.command import Command, Reply, Request


async def refuse(_request: Request) -> Reply:
    """Raise SearchNotEnabled (31082)."""
    from psdb_query.stages.table import SEARCH_MISSING

    raise MongoError(*SEARCH_MISSING)


_HELP = "Not supported: search indexes require a search server."
_SELECTOR = (Field("id", "string"), Field("name", "string"))

COMMANDS = (
    Command(
        "createSearchIndexes",
        refuse,
        (Field("indexes", "objects", required=True),),
        target="string",
        help=_HELP,
    ),
    Command("dropSearchIndex", refuse, _SELECTOR, target="string", help=_HELP),
    Command("listSearchIndexes", refuse, _SELECTOR, target="string", help=_HELP),
    Command(
        "updateSearchIndex",
        refuse,
        (*_SELECTOR, Field("definition", "object", required=True)),
        target="string",
        help=_HELP,
    ),
)
