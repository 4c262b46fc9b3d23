"""The document model: values, their order, field paths and differences."""
