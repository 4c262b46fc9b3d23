"""Execution support shared by routers and members: JavaScript, map-reduce and spilling."""
