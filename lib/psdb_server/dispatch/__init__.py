"""Command dispatch: from a wire message through the middleware to a reply."""
