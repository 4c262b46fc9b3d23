"""Commands that routers and members execute locally, with one shared implementation."""
