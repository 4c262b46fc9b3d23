"""The test server: a process that runs deployments and injects faults for `psdb.testing`."""
