"""Keeps modules that are imported on first use out of the data's account. The first search index loads numpy."""

import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from importlib.abc import Loader, MetaPathFinder
from importlib.machinery import ModuleSpec, PathFinder
from types import ModuleType

from makoredis.server.memory.meter import MemoryMeter


class LateImports(MetaPathFinder):
    """Stands before `PathFinder`, and measures each outermost import of a file."""

    def __init__(self, meter: MemoryMeter) -> None:
        self._meter = meter
        self._is_measuring = False

    def install(self) -> None:
        """For a node that has the process to itself."""
        sys.meta_path.insert(next(at for at, each in enumerate(sys.meta_path) if each is PathFinder), self)

    def find_spec(self, name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        spec = None if self._is_measuring else PathFinder.find_spec(name, path, target)
        if spec is not None and spec.loader is not None:
            spec.loader = _MeasuredLoader(self, spec, spec.loader)
        return spec

    @contextmanager
    def measuring(self) -> Iterator[None]:
        self._is_measuring, before = True, self._meter.used()
        try:
            yield
        finally:
            self._is_measuring = False
            self._meter.leave_out_since(before)


class _MeasuredLoader(Loader):
    """The module itself sees only its real loader."""

    def __init__(self, imports: LateImports, spec: ModuleSpec, loader: Loader) -> None:
        self._imports = imports
        self._spec = spec
        self._loader = loader

    def create_module(self, spec: ModuleSpec) -> ModuleType | None:
        return self._loader.create_module(spec)

    def exec_module(self, module: ModuleType) -> None:
        self._spec.loader = module.__loader__ = self._loader
        with self._imports.measuring():
            self._loader.exec_module(module)
