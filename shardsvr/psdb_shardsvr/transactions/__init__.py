"""Transactions of sessions on a member: who has one, what ends it, how it writes."""
