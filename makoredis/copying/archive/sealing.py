"""The envelope of every object: compression, a checksum, and with a key AES-256-GCM.

    object = MAGIC format(1) is_encrypted(1) checksum(16) body
    body   = deflate(content)  |  salt(32) AES-GCM(deflate(content))

The checksum and the cipher's tag cover a *label*, the archive's id and the object's name, so an object that was renamed
or comes from another archive is refused. The checksum also tells damage from a wrong key. Each object has its own key,
derived from the salt by HKDF, so a nonce is never used twice.
"""

import os
import zlib
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from xxhash import xxh3_128

from makoredis.base.yaml_text import as_utf8
from makoredis.client.wire import Failed

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.ciphers import Cipher, CipherContext
    from cryptography.hazmat.primitives.ciphers.modes import GCM

MAGIC = b"makoredis archive\n"
FORMAT_VERSION = 1
KEY_BYTES_MIN = 32
KEY_BYTES_MAX = 4096
COMPRESSION_LEVEL = 1
"""The archiver has to keep up with the cluster's writes."""
CIPHER_BYTES = 64 << 20
"""Go through the cipher at a time. It takes less than 2 GiB in one call."""
_HEAD_BYTES = len(MAGIC) + 2
_BODY_AT = _HEAD_BYTES + 16
_SALT_BYTES = 32
_TAG_BYTES = 16
_NONCE = bytes(12)


class Damaged(Failed):
    """An object is missing, or is not what was written."""


def read_key(path: Path) -> bytes:
    """The file's bytes without a final line break, which editors and secret stores add or drop.

    Raises: Failed, OSError.
    """
    with path.open("rb") as file:
        content = file.read(KEY_BYTES_MAX + 1)
    if not KEY_BYTES_MIN <= len(content) <= KEY_BYTES_MAX or not content.strip():
        size = f"{KEY_BYTES_MIN} to {KEY_BYTES_MAX} random bytes"
        raise Failed(f"{path}: a key file has {size}; make one with `openssl rand -hex 32`")
    return content.rstrip(b"\r\n")


def seal(content: bytes, label: str, key: bytes | None) -> bytes:
    head = MAGIC + bytes([FORMAT_VERSION, key is not None])
    body = zlib.compress(content, COMPRESSION_LEVEL)
    if key is not None:
        salt = os.urandom(_SALT_BYTES)
        encryptor = _cipher(_as_typed(key), salt).encryptor()
        encryptor.authenticate_additional_data(head + label.encode())
        body = b"".join((salt, *_through(encryptor, memoryview(body)), encryptor.finalize(), encryptor.tag))
    return b"".join((head, _checksum(head, label, body), body))


def unseal(sealed: bytes, label: str, key: bytes | None, place: str) -> bytes:
    """Raises: Damaged; Failed if the key does not fit."""
    head, body = sealed[:_HEAD_BYTES], sealed[_BODY_AT:]
    if not head.startswith(MAGIC) or sealed[_HEAD_BYTES:_BODY_AT] != _checksum(head, label, body):
        raise Damaged(f"{place} is damaged: its checksum does not match")
    if head[-2] != FORMAT_VERSION:
        raise Failed(f"{place} has archive format {head[-2]}, and this makoredis reads format {FORMAT_VERSION}")
    if key is None and head[-1]:
        raise Failed(f"{place} is encrypted; pass --key-file")
    if key is not None and not head[-1]:
        raise Failed(f"{place} is not encrypted; leave out --key-file, or begin an archive in another place")
    return zlib.decompress(body if key is None else _decrypted(body, head + label.encode(), key, place))


def _decrypted(body: bytes, associated: bytes, key: bytes, place: str) -> bytes:
    from cryptography.exceptions import InvalidTag

    for each in dict.fromkeys((_as_typed(key), key)):  # earlier releases took a byte order mark for a part of the key
        decryptor = _cipher(each, body[:_SALT_BYTES]).decryptor()
        decryptor.authenticate_additional_data(associated)
        parts = _through(decryptor, memoryview(body)[_SALT_BYTES:-_TAG_BYTES])
        with suppress(InvalidTag, ValueError):
            return b"".join((*parts, decryptor.finalize_with_tag(body[-_TAG_BYTES:])))
    raise Damaged(f"{place} cannot be decrypted: the key is wrong, or the object was altered")


def _as_typed(key: bytes) -> bytes:
    """A key of ASCII text, in whichever encoding an editor has saved it. Any other key stays as it is."""
    text = as_utf8(key).rstrip(b"\r\n")
    return text if text.isascii() else key


def _through(context: "CipherContext", content: memoryview) -> list[bytes]:
    return [context.update(content[at : at + CIPHER_BYTES]) for at in range(0, len(content), CIPHER_BYTES)]


def _checksum(head: bytes, label: str, body: bytes) -> bytes:
    checksum = xxh3_128(head + label.encode())
    checksum.update(body)
    return checksum.digest()


def _cipher(key: bytes, salt: bytes) -> "Cipher[GCM]":
    from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
    from cryptography.hazmat.primitives.hashes import SHA256
    from cryptography.hazmat.primitives.kdf.hkdf import HKDF

    return Cipher(algorithms.AES(HKDF(SHA256(), 32, salt, MAGIC).derive(key)), modes.GCM(_NONCE))
