"""The self-contained package that `make dist` writes, as the argument of `--package` (docs/adr/0347)."""

import argparse
import re
import tarfile
import zlib
from pathlib import Path

from makoredis.admin.options import arguments

HELP = "the self-contained package of `make dist`, such as makoredis-1.2.3-linux-x86_64.tar.gz"


def package_file(text: str) -> Path:
    """Returns the path of a complete package. Raises: ArgumentTypeError."""
    path = Path(arguments.file(text))
    try:
        with tarfile.open(path, "r:gz") as package:
            names = package.getnames()
    except OSError as error:
        raise argparse.ArgumentTypeError(f"{path}: {error.strerror or error}") from None
    except (tarfile.TarError, EOFError, zlib.error) as error:
        raise argparse.ArgumentTypeError(f"{path} is no complete .tar.gz file ({error})") from None
    if not any(re.fullmatch(r"makoredis-[^/]+/bin/makoredis", name) for name in names):
        raise argparse.ArgumentTypeError(f"{path} has no bin/makoredis; name {HELP}")
    return path
