"""The matching and scoring of terms, phrases and patterns, which the operators combine."""
