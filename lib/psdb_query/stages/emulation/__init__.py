"""The visible effects of MongoDB's execution engines on results and errors."""
