"""The worker process that runs user JavaScript, started by `psdb_world.javascript`."""
