"""Data of earlier releases: `format2` reads it, and `migration` converts a data directory (docs/adr/0058)."""
