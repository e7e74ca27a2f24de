"""A store in an S3 bucket. boto3 takes the endpoint, the region and the credentials from its usual sources.

Servers differ, and the store adapts to their first refusal:

* A bucket with Object Lock and a multi-object delete demand a checksum. Older servers take only `Content-MD5`, and S3's
  directory buckets answer 501 to it.
* Some allow one write a second per key.
* Conditional writes are probed: some servers ignore them, and some want the ETag unquoted.
"""

import secrets
import time
from base64 import b64encode
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from hashlib import md5
from typing import Any

import boto3
from botocore.config import Config
from botocore.exceptions import (
    BotoCoreError,
    ClientError,
    CredentialRetrievalError,
    HTTPClientError,
    IncompleteReadError,
)
from botocore.exceptions import ConnectionError as BotoConnectionError

from makoredis.base.uptime import monotonic
from makoredis.client.wire import Failed
from makoredis.copying.archive.stores import Conflict, Full, Misconfigured, Unavailable

CONNECT_SECONDS = 5
READ_SECONDS = 10
"""Without any byte from the server."""
KEY_WRITE_SECONDS = 1.05
"""Between two writes of one key, on a server that has throttled a quicker one."""
_RETRIED_CODES = ("RequestTimeout", "SlowDown", "ExpiredToken", "ConditionalRequestConflict", "OperationAborted")
_FULL_CODES = ("QuotaExceeded", "InsufficientStorage", "XMinioStorageFull", "XMinioAdminBucketQuotaExceeded")
_NO_ETAG = f'"{"0" * 32}"'


class S3Store:
    """Versions are ETags. The caller retries, because it also reports."""

    def __init__(self, url: str) -> None:
        """Raises: Failed."""
        self._bucket, _, prefix = url.removeprefix("s3://").partition("/")
        if not self._bucket:
            raise Failed(f"{url}: names no bucket; write s3://BUCKET/PREFIX")
        self._prefix = "".join(f"{part}/" for part in prefix.split("/") if part)
        self.location = f"s3://{self._bucket}/{self._prefix}".removesuffix("/")
        self._strips_quotes = False
        self._sends_md5 = True
        self._is_paced = False
        self._written_at: dict[str, float] = {}
        """The names that were written within `KEY_WRITE_SECONDS`."""
        self._client: Any = None

    @contextmanager
    def _connected(self) -> Iterator[Any]:
        """A client. After a refusal the next one is new, because boto3 reads a credentials file only once."""
        try:
            self._client = client = self._client or self._new_client()
            yield client
        except ClientError as error:
            status, text = _status(error), f"{self.location}: {error}"
            if status == 507 or _code(error) in _FULL_CODES:
                raise Full(text) from None
            if status in (400, 401, 403):
                self._client = None
            is_passing = (status >= 500 and status != 501) or status in (408, 429) or _code(error) in _RETRIED_CODES
            raise (Unavailable if is_passing else Misconfigured)(text) from None
        except (HTTPClientError, BotoConnectionError, IncompleteReadError, ConnectionError, TimeoutError) as error:
            raise Unavailable(f"{self.location}: {error}") from None
        except Conflict:
            raise
        except Exception as error:  # noqa: BLE001 - boto3 passes on whatever a source of credentials raises
            self._client = None
            text = str(error) if isinstance(error, BotoCoreError) else f"{type(error).__name__}: {error}"
            kind = Unavailable if isinstance(error, CredentialRetrievalError | OSError) else Misconfigured
            raise kind(f"{self.location}: {text}") from None

    def _new_client(self) -> Any:
        config = Config(
            connect_timeout=CONNECT_SECONDS,
            read_timeout=READ_SECONDS,
            retries={"total_max_attempts": 1},
            request_checksum_calculation="when_required",
            response_checksum_validation="when_required",  # objects have their own
        )
        client = boto3.session.Session().client("s3", config=config)
        for operation in ("PutObject", "DeleteObjects"):
            client.meta.events.register(f"before-sign.s3.{operation}", self._add_md5)
        return client

    def _add_md5(self, request: Any, **_: object) -> None:
        """boto3 builds the body of DeleteObjects itself, and has no option for `Content-MD5` in place of its CRC32."""
        if self._sends_md5:
            for header in ("x-amz-checksum-crc32", "x-amz-sdk-checksum-algorithm", "Content-MD5"):
                del request.headers[header]
            request.headers["Content-MD5"] = _md5(request.body)

    def _write(self, names: Sequence[str], send: Callable[[], Any]) -> Any:
        """Sends a request that changes objects, and once more if the server has a rule that was not known yet."""
        due = max((self._written_at.get(name, 0.0) for name in names), default=0.0) + KEY_WRITE_SECONDS
        if self._is_paced:
            time.sleep(max(0.0, due - monotonic()))
        began = monotonic()
        try:
            return send()
        except ClientError as error:
            if (_status(error) == 429 or _code(error) == "SlowDown") and began < due and not self._is_paced:
                self._is_paced = True
                return self._write(names, send)
            if _status(error) != 501 or not self._sends_md5:
                raise
            self._sends_md5 = False
            try:
                return self._write(names, send)
            except ClientError as second:
                self._sends_md5 = _status(second) in (400, 501)  # then the 501 was about something else
                raise (error if self._sends_md5 else second) from None
        finally:
            now = monotonic()
            recent = {name: at for name, at in self._written_at.copy().items() if at > now - KEY_WRITE_SECONDS}
            self._written_at = recent | dict.fromkeys(names, now)

    def lock(self) -> bool:
        return False

    def probe(self) -> None:
        name = f"probe-{secrets.token_hex(8)}"
        try:
            with self._connected() as client:
                is_safe = self._has_conditions(client, name)
        finally:
            with suppress(Unavailable):  # the user may have no right to delete
                self.delete([name])
        if not is_safe:
            raise Failed(
                f"{self.location}: the server does not enforce conditional writes (If-Match, If-None-Match), so two "
                "archivers could destroy the archive; upgrade the server, or archive to a directory"
            )

    def _has_conditions(self, client: Any, name: str) -> bool:
        def written(version: str | None) -> str | None:
            try:
                return self._put_if(client, name, secrets.token_bytes(8), version)
            except ClientError as error:
                if _code(error) not in ("NotImplemented", "InvalidArgument"):
                    raise
            except Conflict:
                pass
            return None

        self._strips_quotes, version = False, written(None)
        if version is None or written(None):
            return False
        if not written(version):
            self._strips_quotes = True
            if not written(version):
                return False
        return not written(_NO_ETAG)

    def get(self, name: str) -> tuple[bytes, str] | None:
        with self._connected() as client:
            try:
                response = client.get_object(Bucket=self._bucket, Key=self._prefix + name)
            except client.exceptions.NoSuchKey:
                return None
            return response["Body"].read(), response["ETag"]

    def put(self, name: str, content: bytes) -> None:
        with self._connected() as client:
            self._write([name], partial(client.put_object, Bucket=self._bucket, Key=self._prefix + name, Body=content))

    def swap(self, name: str, content: bytes, version: str | None) -> str:
        with self._connected() as client:
            return self._put_if(client, name, content, version)

    def _put_if(self, client: Any, name: str, content: bytes, version: str | None) -> str:
        """Raises: Conflict, and boto3's errors."""
        condition = {"IfNoneMatch": "*"}
        if version is not None:
            condition = {"IfMatch": version.strip('"') if self._strips_quotes else version}
        send = partial(client.put_object, Bucket=self._bucket, Key=self._prefix + name, Body=content, **condition)
        try:
            reply = self._write([name], send)
        except ClientError as error:
            if _code(error) in ("PreconditionFailed", "NoSuchKey"):
                raise Conflict from None
            raise
        return str(reply["ETag"])

    def names(self, folder: str) -> Iterator[str]:
        with self._connected() as client:
            pages = client.get_paginator("list_objects_v2")
            for page in pages.paginate(Bucket=self._bucket, Prefix=f"{self._prefix}{folder}/", Delimiter="/"):
                yield from (each["Key"].removeprefix(self._prefix) for each in page.get("Contents", ()))

    def delete(self, names: Sequence[str]) -> None:
        objects = [{"Key": self._prefix + name} for name in names]
        with self._connected() as client:
            send = partial(client.delete_objects, Bucket=self._bucket, Delete={"Objects": objects, "Quiet": True})
            reply = self._write(names, send)
        for failure in reply.get("Errors", ()):
            raise Misconfigured(f"{self.location}: {failure['Key']} cannot be deleted: {failure.get('Message')}")


def _md5(body: Any) -> str:
    content = body if isinstance(body, bytes) else body.getvalue()
    return b64encode(md5(content, usedforsecurity=False).digest()).decode()


def _status(error: ClientError) -> int:
    return int(error.response.get("ResponseMetadata", {}).get("HTTPStatusCode", 0))


def _code(error: ClientError) -> str:
    return str(error.response.get("Error", {}).get("Code"))
