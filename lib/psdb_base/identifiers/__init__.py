"""Names of servers, collections, sessions, stream positions and certificate holders."""
