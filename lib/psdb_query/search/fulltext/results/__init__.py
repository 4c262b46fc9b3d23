"""What is computed from the matches of a search: their order, facets and highlights."""
