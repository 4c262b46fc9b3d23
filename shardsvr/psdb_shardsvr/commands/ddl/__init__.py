"""Commands that create, alter, list and drop collections and indexes."""
