"""Fast paths for requests that match a request template (`psdb_server.dispatch.templates`)."""
