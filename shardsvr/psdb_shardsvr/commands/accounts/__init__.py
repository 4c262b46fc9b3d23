"""Commands that manage users and roles."""
