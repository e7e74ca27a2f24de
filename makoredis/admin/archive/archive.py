"""An archive in a store: reads and writes its objects, and retries and reports the store's failures."""

import secrets
import sys
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from math import inf
from pathlib import Path
from threading import Event
from typing import TypeVar

from makoredis.admin.archive.format import MANIFEST, Manifest, decode_manifest
from makoredis.admin.archive.sealing import Damaged, read_key, seal, unseal
from makoredis.admin.archive.stores import Conflict, DirectoryStore, Misconfigured, Store, Unavailable, missing_extra
from makoredis.admin.wire import Failed
from makoredis.base import console
from makoredis.base.record import changed, wire_encode

RETRY_SECONDS_MIN = 0.1
RETRY_SECONDS_MAX = 3.0
REPORT_SECONDS = 30.0
"""A failure that lasts is reported again after so long."""
READ_AHEAD = 8
"""Objects that are downloaded at a time."""

T = TypeVar("T")


class Stopped(Exception):
    """The process was told to stop while it waited."""


def report(level: str, text: str) -> None:
    """One line of the tool's log. It goes to stderr, since stdout has the result."""
    print(console.line(level, text), file=sys.stderr, flush=True)


def open_store(location: str) -> Store:
    """Raises: Failed."""
    if "://" not in location:
        return DirectoryStore(Path(location))
    if not location.startswith("s3://"):
        raise Failed(f"{location}: an archive is a directory or s3://BUCKET/PREFIX")
    try:
        from makoredis.admin.archive.s3 import S3Store
    except ImportError:
        raise missing_extra("S3") from None
    return S3Store(location)


class Archive:
    """Every method raises Failed when the store has failed for `patience_seconds`, and Stopped."""

    def __init__(self, store: Store, key_file: str | None, patience_seconds: float) -> None:
        """Raises: Failed, OSError."""
        self.store = store
        self.location = store.location
        self.patience_seconds = patience_seconds
        """Infinite: even a failure that needs an operator is retried."""
        self.stop = Event()
        self._key = None if key_file is None else read_key(Path(key_file))
        self._id = ""
        self._version: str | None = None

    def retried(self, operation: Callable[[], T], seconds_max: float = inf) -> T:
        """The result of an operation on the store, with exponential back-off."""
        patience_seconds = min(self.patience_seconds, seconds_max)
        began, pause, reported_at = time.monotonic(), RETRY_SECONDS_MIN, -inf
        while True:
            try:
                result = operation()
            except Unavailable as error:
                now, is_lasting = time.monotonic(), isinstance(error, Misconfigured) and patience_seconds < inf
                if is_lasting or now - began >= patience_seconds:
                    raise Failed(str(error)) from None
                if now - reported_at >= REPORT_SECONDS:
                    reported_at = now
                    report("warning", f"{error}; retrying")
                if self.stop.wait(pause):
                    raise Stopped from None
                pause = min(2 * pause, RETRY_SECONDS_MAX)
            else:
                if reported_at > -inf:
                    report("info", f"{self.location} works again after {time.monotonic() - began:.0f} s")
                return result

    # -- the manifest

    def find_manifest(self) -> Manifest | None:
        """None if the place has no archive."""
        found = self.retried(lambda: self.store.get(MANIFEST))
        if found is None:
            self._version = None
            return None
        manifest = decode_manifest(unseal(found[0], MANIFEST, self._key, f"{self.location}/{MANIFEST}"))
        self._id, self._version = manifest.id, found[1]
        return manifest

    def manifest(self) -> Manifest:
        manifest = self.find_manifest()
        if manifest is None:
            raise Failed(f"{self.location}: there is no archive (no file `{MANIFEST}`)")
        return manifest

    def commit(self, manifest: Manifest) -> Manifest:
        """Replaces the manifest that was last read or written here. Raises: Conflict."""
        manifest = changed(manifest, nonce=secrets.token_hex(8))
        sealed = seal(wire_encode(manifest), MANIFEST, self._key)
        try:
            self._version = self.retried(lambda: self.store.swap(MANIFEST, sealed, self._version))
        except Conflict:
            # An earlier attempt may have succeeded although its response was lost.
            found = self.retried(lambda: self.store.get(MANIFEST))
            if found is None or found[0] != sealed:
                raise
            self._version = found[1]
        self._id = manifest.id
        return manifest

    # -- immutable objects

    def write(self, name: str, content: bytes, seconds_max: float = inf) -> None:
        sealed = seal(content, f"{self._id}/{name}", self._key)
        self.retried(lambda: self.store.put(name, sealed), seconds_max)

    def read(self, name: str) -> bytes:
        """Raises: Damaged."""
        found = self.retried(lambda: self.store.get(name))
        if found is None:
            raise Damaged(f"{self.location}/{name} is missing")
        return unseal(found[0], f"{self._id}/{name}", self._key, f"{self.location}/{name}")

    def read_all(self, names: Iterable[str]) -> Iterator[bytes | Damaged]:
        """In order, with a few downloads ahead."""

        def read(name: str) -> bytes | Damaged:
            try:
                return self.read(name)
            except Damaged as damage:
                return damage

        with ThreadPoolExecutor(READ_AHEAD) as pool:
            ahead: deque[Future[bytes | Damaged]] = deque()
            try:
                for name in names:
                    ahead.append(pool.submit(read, name))
                    if len(ahead) == READ_AHEAD:
                        yield ahead.popleft().result()
                while ahead:
                    yield ahead.popleft().result()
            except KeyboardInterrupt:
                self.stop.set()  # or the threads would go on retrying
                raise
