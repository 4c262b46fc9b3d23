"""The storage of both engines: immutable segments of columns, which are merged as they accumulate.

A segment numbers its documents from 0 at each *level*. Level 0 holds the root documents, and each
other level the elements of one array of embedded documents. Only the mask of live documents changes
after a segment is built.
"""
