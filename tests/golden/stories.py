"""Transcripts: `# comment`, `> command`, and what happens then."""

import os
from pathlib import Path
from typing import Any


def check_story(path: Path, story: Any) -> None:
    """Executes the commands of a transcript, and compares what happens now. ACCEPT_GOLDEN=1 puts it down instead."""
    text, lines = path.read_text(), []
    for line in text.splitlines():
        if line.startswith("> "):
            lines += [line, *story.run(line[2:])]
        elif line.startswith("#") or not line:
            lines.append(line)
    told = "\n".join(lines) + "\n"
    if os.environ.get("ACCEPT_GOLDEN"):
        path.write_text(told)
    assert told == text or os.environ.get("ACCEPT_GOLDEN")
