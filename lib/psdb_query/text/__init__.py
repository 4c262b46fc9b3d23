"""Full-text search: languages, tokenization and stemming, search string parsing, and scoring."""
