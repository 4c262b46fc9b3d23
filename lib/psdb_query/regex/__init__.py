"""Regular expressions with PCRE syntax and a time limit."""
