"""The default data directory in a container: the volume, which the image names in `MAKOREDIS_VOLUME`.

The image cannot pass `--dir` itself. In CMD any argument of `docker run` replaces it; in ENTRYPOINT it would overrule
configuration files.
"""

import os
from pathlib import Path

from makoredis.base import console
from makoredis.base.config import DEFAULT_DIRECTORY, FileConfig
from makoredis.storage.directory import IDENTITY_FILE, is_empty

VOLUME = "MAKOREDIS_VOLUME"


def volume_or(directory: str, file: FileConfig) -> str:
    """The volume in place of the default directory, unless that has data or the volume cannot be used."""
    volume = os.environ.get(VOLUME)
    if not volume or Path(directory) != Path(DEFAULT_DIRECTORY):
        return directory
    volume_has_data = _has_data(volume)
    if _has_data(directory):
        if volume_has_data:
            console.log("warning", f"using {directory}; {volume} has other data, which --dir {volume} would use")
        return directory
    # A node refuses a directory with other files, such as Redis's. A file that lists nodes says where new data goes.
    return volume if volume_has_data or (not file.nodes and is_empty(Path(volume))) else directory


def _has_data(directory: str) -> bool:
    """Also if the identity is not final yet."""
    return any(Path(directory).glob(f"{Path(IDENTITY_FILE).stem}.*"))
