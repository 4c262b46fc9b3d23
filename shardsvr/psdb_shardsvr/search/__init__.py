"""The life cycle of search index contents, which every member derives from its own records."""
