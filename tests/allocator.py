"""Measures what this process has allocated, as the reference for counts. It needs CPython and glibc 2.33."""

import ctypes
import re

_LIBC = ctypes.CDLL(None)
_FIELDS = ("arena", "ordblks", "smblks", "hblks", "hblkhd", "usmblks", "fsmblks", "uordblks", "fordblks", "keepcost")


class _MallInfo(ctypes.Structure):
    _fields_ = tuple((name, ctypes.c_size_t) for name in _FIELDS)


def allocated_bytes():
    """Returns what malloc has in use, plus CPython's small objects from the report of `sys._debugmallocstats`."""
    _LIBC.mallinfo2.restype, _LIBC.fmemopen.restype = _MallInfo, ctypes.c_void_p
    heap, report = _LIBC.mallinfo2(), ctypes.create_string_buffer(1 << 14)
    file = ctypes.c_void_p(_LIBC.fmemopen(report, ctypes.c_size_t(len(report)), b"w"))
    ctypes.pythonapi._PyObject_DebugMallocStats(file)
    _LIBC.fclose(file)
    small = re.search(rb"# bytes in allocated blocks *= *([\d,]+)", report.value)[1]
    return heap.uordblks + heap.hblkhd + int(small.replace(b",", b""))
