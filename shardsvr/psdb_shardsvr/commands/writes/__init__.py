"""Commands that insert, update and delete documents."""
