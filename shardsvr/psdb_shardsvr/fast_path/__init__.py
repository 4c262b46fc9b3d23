"""The express lane: one document by its `_id`, for requests with a precedent."""
