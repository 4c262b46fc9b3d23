"""Indexes: specifications, key generation for each index type, the B+ tree and online builds."""
