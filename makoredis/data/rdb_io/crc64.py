"""The checksum of RDB files and DUMP payloads: CRC-64 by Jones' polynomial, reflected, without inversions."""

import anycrc

_JONES = anycrc.CRC(width=64, poly=0xAD93D23594C935A9, init=0, refin=True, refout=True, xorout=0)


def crc64(data: bytes | bytearray, crc: int = 0) -> int:
    """The checksum of `data`, or of what had the checksum `crc` with `data` behind it."""
    checksum: int = _JONES.calc(data, crc)
    return checksum
