"""Access paths: the candidate plans for each kind of index, hint and collection."""
