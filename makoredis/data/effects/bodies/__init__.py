"""What the effects on Redis's own types do.

An effect is a msgspec struct, and mypyc cannot compile a module that declares one. So each is declared without code,
and its body is compiled here. A command that has the value at hand calls the `…_change` function, without a second
look-up.
"""

from makoredis.data.effects.bodies import hashes, keys, lists, sets, sorted_sets, streams, strings

__all__ = ["hashes", "keys", "lists", "sets", "sorted_sets", "streams", "strings"]
