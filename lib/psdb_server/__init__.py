"""The server framework that routers and members share: dispatch, commands, auth and sessions."""
