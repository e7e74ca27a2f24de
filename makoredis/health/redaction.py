"""Removes the names of keys from health's reasons, for readers that have no right to them.

A reason may come as text from a node of any release. All releases write a name as a Python literal, so everything from
the first opening quote to the last quote is removed, whatever the names contain.
"""

import re

from makoredis.health.verdict import Facts

_QUOTED = re.compile(r"""(?<!\w)b?['"].*['"]""", re.DOTALL)


def without_names(facts: Facts) -> Facts:
    """Returns an overview whose reasons name no key."""
    return {**facts, "reasons": [_QUOTED.sub("(hidden)", reason) for reason in facts["reasons"]]}
