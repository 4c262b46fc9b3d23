"""API calls that administer a database. Each runs ordinary commands as the session's user."""
