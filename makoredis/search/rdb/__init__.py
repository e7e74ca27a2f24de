"""What an RDB file has of search beside the keys: the definitions of indexes, and dictionaries.

Each is a section of a module's primitives (`makoredis.data.rdb_io.module`), in the order that RediSearch gives them
(spec.c, rules.c, synonym_map.c, vector_index.c, dictionary.c). `decode` reads what RediSearch 2.0 and later write;
`encode` writes the form of Redis 8.0, which later ones read, too.

Left out: how long an index lives that nobody asks (TEMPORARY).
"""
