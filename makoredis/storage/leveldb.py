"""The LevelDB binding of this process: plyvel, or its fork plyvel-next where only that has a wheel.

LevelDB keeps one compaction thread and one table of locks per process, in static variables. A forked child inherits
the variables but not the thread, so its first full write buffer would wait for ever. If an ancestor has used LevelDB,
a child therefore loads a private copy of the binding and the library, with new variables (docs/adr/0091).
"""

import ctypes
import os
import secrets
from contextlib import ExitStack
from importlib import import_module
from importlib.machinery import ExtensionFileLoader, ModuleSpec
from importlib.util import find_spec, module_from_spec
from itertools import count
from pathlib import Path
from types import ModuleType

from makoredis.base.errors import StorageError

_INSTALLED = import_module("plyvel._plyvel" if find_spec("plyvel") else "plyvel_next._plyvel")
_DEFAULT_ENV = "_ZN7leveldb3Env7DefaultEv"
"""`leveldb::Env::Default()`, which owns those variables."""
_MFD_CLOEXEC = 1

_used: list[ModuleType] = []
"""By this process and its ancestors. They stay referenced, so that no inherited database is ever destroyed."""
_own: list[ModuleType] = []
"""The first is this process's."""
_serial = count()
os.register_at_fork(after_in_child=_own.clear)


def binding() -> ModuleType:
    """The module with `DB` and the errors. Raises: StorageError."""
    if not _own:
        try:
            _own.append(_private_copy() if _used else _INSTALLED)
        except (OSError, ImportError, AttributeError) as error:
            advice = "start this process with multiprocessing's 'spawn' method"
            raise StorageError(f"LevelDB cannot be loaded again after fork() ({error}); {advice}") from error
        _used.append(_own[0])
    return _own[0]


def _private_copy() -> ModuleType:
    extension = Path(str(_INSTALLED.__file__))
    library, image = _library_of(extension), extension.read_bytes()
    with ExitStack() as files:
        if not library.samefile(extension):
            # The dynamic loader shares libraries by name. A new name of the same length moves nothing in either file.
            name = os.fsencode(library.name)
            new_name = secrets.token_hex(len(name)).encode()[: len(name)]
            if name not in image:
                raise ImportError(f"{extension} does not name {library}")
            image = image.replace(name, new_name)
            ctypes.CDLL(_in_memory(files, library.read_bytes().replace(name, new_name)))
        loader = ExtensionFileLoader(_INSTALLED.__name__, _in_memory(files, image))
        module = module_from_spec(ModuleSpec(loader.name, loader, origin=loader.path))
        loader.exec_module(module)
    return module


def _library_of(extension: Path) -> Path:
    """The file with LevelDB's code; the extension itself if it is linked statically."""
    info = (ctypes.c_char_p * 4)()  # Dl_info, which begins with the file's name
    if not ctypes.CDLL(None).dladdr(ctypes.CDLL(str(extension))[_DEFAULT_ENV], info):
        raise ImportError("the LevelDB library was not found")
    return Path(os.fsdecode(info[0] or b""))


def _in_memory(files: ExitStack, content: bytes) -> str:
    """The path of a file with this content. Each differs, or the loader would take the file for an earlier one."""
    descriptor = ctypes.CDLL(None, use_errno=True).memfd_create(b"leveldb", _MFD_CLOEXEC)  # conda's `os` lacks it
    if descriptor < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    file = files.enter_context(open(descriptor, "wb"))  # noqa: SIM115 - the stack closes it
    file.write(content)
    file.flush()
    return f"/proc/self/{'./' * next(_serial)}fd/{file.fileno()}"
