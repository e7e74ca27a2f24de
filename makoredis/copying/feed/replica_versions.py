"""The versions of Redis for which a replica's copy can be written. makoctl reads them without loading the feed."""

VERSIONS = ("7.0", "7.2", "7.4", "8.0", "8.8")
