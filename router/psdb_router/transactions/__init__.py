"""Transactions as a router sees them: which shard has one, and what its messages carry."""
