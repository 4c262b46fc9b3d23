"""`Node`, the base class of routers and members.

A subclass supplies a command table and middleware, and overrides the hooks of `NodeBase`.
"""

from __future__ import annotations

from functools import partial

from psdb_server.dispatch import templates
from psdb_wire.connection import Handler


class Node(templates.FastPathNode):
    """A node that answers messages, on a fast path or through `dispatcher`."""

    @property
    def handler(self) -> Handler:
        """The callback that the socket server invokes for each message."""
        return partial(templates.handle, self)
