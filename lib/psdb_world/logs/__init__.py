"""The formats and the writer behind `psdb_world.log`."""
