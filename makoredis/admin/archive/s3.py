"""A store in an S3 bucket. boto3 takes the endpoint, the region and the credentials from its usual sources.

Servers differ. All take `Content-MD5`, which a bucket with Object Lock and a multi-object delete demand, and older ones
refuse the newer checksums. Conditional writes are probed: some servers ignore them, and some want the ETag unquoted.
"""

import secrets
from base64 import b64encode
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from hashlib import md5
from typing import Any

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError, NoCredentialsError, ParamValidationError

from makoredis.admin.archive.stores import Conflict, Full, Misconfigured, Unavailable
from makoredis.admin.common.wire import Failed

CONNECT_SECONDS = 5
READ_SECONDS = 10
"""Without any byte from the server."""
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
        try:
            self._client: Any = _new_client()
        except (BotoCoreError, ValueError) as error:
            raise Failed(f"{self.location}: {error}") from None

    @contextmanager
    def _connected(self) -> Iterator[Any]:
        """A client. After a refusal the next one is new, because boto3 reads a credentials file only once."""
        try:
            self._client = client = self._client or _new_client()
            yield client
        except ClientError as error:
            status, text = error.response["ResponseMetadata"]["HTTPStatusCode"], f"{self.location}: {error}"
            if status == 507 or _code(error) in _FULL_CODES:
                raise Full(text) from None
            if status in (400, 401, 403):
                self._client = None
            is_passing = (status >= 500 and status != 501) or status in (408, 429) or _code(error) in _RETRIED_CODES
            raise (Unavailable if is_passing else Misconfigured)(text) from None
        except (NoCredentialsError, ParamValidationError) as error:
            self._client = None
            raise Misconfigured(f"{self.location}: {error}") from None
        except (BotoCoreError, OSError) as error:
            raise Unavailable(f"{self.location}: {error}") from None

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
            client.put_object(Bucket=self._bucket, Key=self._prefix + name, Body=content, ContentMD5=_md5(content))

    def swap(self, name: str, content: bytes, version: str | None) -> str:
        with self._connected() as client:
            return self._put_if(client, name, content, version)

    def _put_if(self, client: Any, name: str, content: bytes, version: str | None) -> str:
        """Raises: Conflict, and boto3's errors."""
        condition = {"IfNoneMatch": "*"}
        if version is not None:
            condition = {"IfMatch": version.strip('"') if self._strips_quotes else version}
        try:
            reply = client.put_object(
                Bucket=self._bucket, Key=self._prefix + name, Body=content, ContentMD5=_md5(content), **condition
            )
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
            reply = client.delete_objects(Bucket=self._bucket, Delete={"Objects": objects, "Quiet": True})
        for failure in reply.get("Errors", ()):
            raise Misconfigured(f"{self.location}: {failure['Key']} cannot be deleted: {failure.get('Message')}")


def _new_client() -> Any:
    config = Config(
        connect_timeout=CONNECT_SECONDS,
        read_timeout=READ_SECONDS,
        retries={"total_max_attempts": 1},
        request_checksum_calculation="when_required",
        response_checksum_validation="when_required",  # objects have their own
    )
    client = boto3.session.Session().client("s3", config=config)
    client.meta.events.register("before-sign.s3.DeleteObjects", _use_md5)
    return client


def _use_md5(request: Any, **_: object) -> None:
    """boto3 builds this request's body itself, and has no option for `Content-MD5` in place of its CRC32."""
    for header in ("x-amz-checksum-crc32", "x-amz-sdk-checksum-algorithm", "Content-MD5"):
        del request.headers[header]
    request.headers["Content-MD5"] = _md5(request.body)


def _md5(content: bytes) -> str:
    return b64encode(md5(content, usedforsecurity=False).digest()).decode()


def _code(error: ClientError) -> str:
    return str(error.response.get("Error", {}).get("Code"))
