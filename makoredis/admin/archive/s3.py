"""A store in an S3 bucket. boto3 takes the endpoint, the region and the credentials from its usual variables."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError, NoCredentialsError, ParamValidationError

from makoredis.admin.archive.stores import Conflict, Misconfigured, Unavailable
from makoredis.admin.wire import Failed

CONNECT_SECONDS = 5
READ_SECONDS = 10
"""Without any byte from the server."""
_RETRIED_CODES = ("RequestTimeout", "SlowDown", "ExpiredToken", "ConditionalRequestConflict", "OperationAborted")


class S3Store:
    """Versions are ETags. The caller retries, because it also reports."""

    def __init__(self, url: str) -> None:
        """Raises: Failed."""
        self._bucket, _, prefix = url.removeprefix("s3://").partition("/")
        if not self._bucket:
            raise Failed(f"{url}: names no bucket; write s3://BUCKET/PREFIX")
        self._prefix = "".join(f"{part}/" for part in prefix.split("/") if part)
        self.location = f"s3://{self._bucket}/{self._prefix}".removesuffix("/")
        config = Config(
            connect_timeout=CONNECT_SECONDS,
            read_timeout=READ_SECONDS,
            retries={"total_max_attempts": 1},
            request_checksum_calculation="when_required",  # objects have their own, and not all servers know these
            response_checksum_validation="when_required",
        )
        try:
            self._client = boto3.session.Session().client("s3", config=config)
        except (BotoCoreError, ValueError) as error:
            raise Failed(f"{self.location}: {error}") from None

    @contextmanager
    def _errors(self) -> Iterator[None]:
        try:
            yield
        except ClientError as error:
            status = error.response["ResponseMetadata"]["HTTPStatusCode"]
            is_passing = status >= 500 or status in (408, 429) or _code(error) in _RETRIED_CODES
            raise (Unavailable if is_passing else Misconfigured)(f"{self.location}: {error}") from None
        except (NoCredentialsError, ParamValidationError) as error:
            raise Misconfigured(f"{self.location}: {error}") from None
        except (BotoCoreError, OSError) as error:
            raise Unavailable(f"{self.location}: {error}") from None

    def lock(self) -> bool:
        return False

    def get(self, name: str) -> tuple[bytes, str] | None:
        with self._errors():
            try:
                response = self._client.get_object(Bucket=self._bucket, Key=self._prefix + name)
            except self._client.exceptions.NoSuchKey:
                return None
            return response["Body"].read(), response["ETag"]

    def put(self, name: str, content: bytes) -> None:
        with self._errors():
            self._client.put_object(Bucket=self._bucket, Key=self._prefix + name, Body=content)

    def swap(self, name: str, content: bytes, version: str | None) -> str:
        condition = {"IfNoneMatch": "*"} if version is None else {"IfMatch": version}
        with self._errors():
            try:
                reply = self._client.put_object(Bucket=self._bucket, Key=self._prefix + name, Body=content, **condition)
            except ClientError as error:
                if _code(error) in ("PreconditionFailed", "NoSuchKey"):
                    raise Conflict from None
                raise
        return str(reply["ETag"])

    def names(self, folder: str) -> Iterator[str]:
        pages = self._client.get_paginator("list_objects_v2")
        with self._errors():
            for page in pages.paginate(Bucket=self._bucket, Prefix=f"{self._prefix}{folder}/", Delimiter="/"):
                yield from (each["Key"].removeprefix(self._prefix) for each in page.get("Contents", ()))

    def delete(self, names: Sequence[str]) -> None:
        objects = [{"Key": self._prefix + name} for name in names]
        with self._errors():
            reply = self._client.delete_objects(Bucket=self._bucket, Delete={"Objects": objects, "Quiet": True})
        for failure in reply.get("Errors", ()):
            raise Misconfigured(f"{self.location}: {failure['Key']} cannot be deleted: {failure.get('Message')}")


def _code(error: ClientError) -> str:
    return str(error.response.get("Error", {}).get("Code"))
