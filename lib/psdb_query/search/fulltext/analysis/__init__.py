"""Text analysis: character filters, tokenizers, token filters and the analyzers made of them."""
