"""Storage of users and roles on a member."""
