"""The decisions of a consumer, without I/O, clocks or locks. docs/internals/clients.md has their rules."""
