"""Transactions on one store: what they see, what they have staged, what they keep others from."""
