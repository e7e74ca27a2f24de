"""Removes secrets from this process's command line, which every user of the machine can read with `ps`."""

import ctypes
import os
import re
import sys

_BEGINS_SECRET = re.compile(
    rb"-a|--(pa\w*|replica-p[\w-]*|requirepass|masterauth|primaryauth|[\w-]*-pass)(=|$)|(--user|--rename-command|each)$",
    re.IGNORECASE,
)
"""Matches the words that a secret may follow. Tools take abbreviated options, and `makoctl each` takes any command."""


def without_secrets(words: list[bytes]) -> list[bytes]:
    """Returns the words with `*` for each byte between a secret's option and the next long option.

    The word behind such an option is hidden even if it looks like an option, and so is everything behind `each`.
    """
    shown, is_secret, is_value, is_command = [], False, False, False
    for word in words:
        option = _BEGINS_SECRET.match(word)
        is_secret = option is not None or is_value or (is_secret and not word.startswith(b"--"))
        kept = b"" if is_value or is_command else option[0] if option else b"" if is_secret else word
        shown.append(kept.ljust(len(word), b"*"))
        is_value = option is not None and option[0] == word and not word.endswith(b"=")
        is_command = is_command or word == b"each"
    return shown


def hide_secrets() -> None:
    """Overwrites the arguments where the kernel reads them. Python has its own copy."""
    line = b"\0".join(without_secrets([os.fsencode(word) for word in sys.orig_argv]))
    ctypes.memmove(ctypes.c_void_p.in_dll(ctypes.CDLL(None), "program_invocation_name"), line, len(line))
