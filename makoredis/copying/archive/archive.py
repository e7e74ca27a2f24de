"""An archive in a store: reads and writes its objects, and retries and reports the store's failures."""

import secrets
import sys
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from math import inf
from pathlib import Path
from threading import Event
from typing import TypeVar

from makoredis.base import console
from makoredis.base.record import changed, wire_encode
from makoredis.base.uptime import monotonic
from makoredis.client.wire import Failed
from makoredis.copying.archive.format import MANIFEST, MANIFEST_COPY, Manifest, decode_manifest
from makoredis.copying.archive.sealing import Damaged, read_key, seal, unseal
from makoredis.copying.archive.stores import (
    Conflict,
    DirectoryStore,
    Full,
    Misconfigured,
    Store,
    Unavailable,
    missing_extra,
)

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
        from makoredis.copying.archive.s3 import S3Store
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
        self.damage = ""
        """What is wrong with the manifest, if its copy was read."""
        self._id = self._nonce = ""
        self._version: str | None = None
        self._failed_since: float | None = None
        """When an operation began that was reported as failing, and then given up."""

    def retried(self, operation: Callable[[], T], seconds_max: float = inf) -> T:
        """The result of an operation on the store, with exponential back-off."""
        patience_seconds = min(self.patience_seconds, seconds_max)
        began, pause, reported_at = monotonic(), RETRY_SECONDS_MIN, -inf
        while True:
            try:
                result = operation()
            except Unavailable as error:
                now, is_lasting = monotonic(), isinstance(error, Misconfigured) and patience_seconds < inf
                if is_lasting or now - began >= patience_seconds:
                    if reported_at > -inf:
                        self._failed_since = self._failed_since or began
                    raise Failed(str(error)) from None
                if now - reported_at >= REPORT_SECONDS:
                    reported_at = now
                    report("warning", f"{error}; retrying")
                if self.stop.wait(pause):
                    raise Stopped from None
                pause = min(2 * pause, RETRY_SECONDS_MAX)
            else:
                since, self._failed_since = self._failed_since, None
                if reported_at > -inf or since is not None:
                    report("info", f"{self.location} works again after {monotonic() - (since or began):.0f} s")
                return result

    # -- the manifest

    def find_manifest(self) -> Manifest | None:
        """The copy stands in for a damaged or missing one. None if the place has no archive."""
        found = self.retried(lambda: self.store.get(MANIFEST))
        self._version = None if found is None else found[1]
        try:
            manifest, self.damage = self._decoded(found, MANIFEST), ""
        except Damaged as damage:
            copy = self.retried(lambda: self.store.get(MANIFEST_COPY))
            if copy is None and found is None:
                return None
            try:
                manifest = self._decoded(copy, MANIFEST_COPY)
            except Damaged as second:
                raise Damaged(f"{damage}, and {second}") from None
            if not self.damage:
                report("warning", f"{damage}; using {MANIFEST_COPY}")
            self.damage = str(damage)
        self._id = manifest.id
        return manifest

    def manifest(self) -> Manifest:
        manifest = self.find_manifest()
        if manifest is None:
            raise Failed(f"{self.location}: there is no archive (no file `{MANIFEST}`)")
        return manifest

    def check_copy(self) -> None:
        """Raises: Damaged. An archive that only version 0.2.0 has written has no copy."""
        if copy := self.retried(lambda: self.store.get(MANIFEST_COPY)):
            self._decoded(copy, MANIFEST_COPY)

    def _decoded(self, found: tuple[bytes, str] | None, name: str) -> Manifest:
        if found is None:
            raise Damaged(f"{self.location}/{name} is missing")
        return decode_manifest(unseal(found[0], MANIFEST, self._key, f"{self.location}/{name}"))

    def commit(self, manifest: Manifest) -> Manifest:
        """Replaces the manifest that was last read or written here, and then its copy. Raises: Conflict, Full."""
        manifest = changed(manifest, nonce=secrets.token_hex(8))
        sealed = seal(wire_encode(manifest), MANIFEST, self._key)
        try:
            self._swap(sealed)
        except Conflict:
            found = self.find_manifest()
            if found is not None and self.damage and found.nonce == self._nonce and self._version is not None:
                self._swap(sealed)  # damage has changed its version, and the copy is this process's
            elif found is None or found.nonce != manifest.nonce:  # else only the response to an attempt was lost
                raise
        self._id, self._nonce = manifest.id, manifest.nonce
        with suppress(Full):  # the commit stands, and the next one replaces the copy
            self.retried(lambda: self.store.put(MANIFEST_COPY, sealed))
        return manifest

    def _swap(self, sealed: bytes) -> None:
        self._version = self.retried(lambda: self.store.swap(MANIFEST, sealed, self._version))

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

        pool = ThreadPoolExecutor(READ_AHEAD)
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
        finally:  # the garbage collector may run this, in a thread that is starting, where a join would never return
            pool.shutdown(wait=False, cancel_futures=True)
