"""Finds reads of an attribute whose narrowed type a call may have made untrue: `python -m tools.narrowing`.

After `if session.reason is not None: continue`, mypy takes `session.reason` for None to the end of the block, whatever
is called meanwhile. Interpreted code does not care. Code compiled by mypyc checks the narrowed type at each read and
raises TypeError, or RuntimeError in a branch that mypy took for unreachable.

A read is reported if a call between the narrowing and the read may assign that attribute, of any object, a value of
another type. A call of a variable may run any callback, so the search errs on the side of reporting. The fix is a local
variable where the old value is meant, and another function where the present one is.
"""

import ast
import os
import sys
from collections import defaultdict
from collections.abc import Iterable, Iterator
from pathlib import Path

from mypy import build, nodes, types
from mypy.main import process_options
from mypy.server.subexpr import get_subexpressions
from mypy.subtypes import is_subtype

from setup import hot_files

ROOT = Path(__file__).resolve().parent.parent
Span = tuple[int, int, int | None, int | None]
"""First line and column, last line and column."""
Function = ast.FunctionDef | ast.AsyncFunctionDef
CALLBACK = "<callback>"
"""In the call graph: any function that is used as a value."""
HARMLESS = {
    "node.py:self.transport": "it becomes None only when the server closes, outside of any turn",
    "outbox.py:self.transport": "likewise",
    "forwarding.py:node.transport": "likewise",
    "transport.py:link.sock": "the callbacks in between are the clock and `unwatch`",
    "replica.py:self.participant": "only `perform` changes the role",
    "shards.py:replica.participant": "likewise",
    "scripting.py:self.run_of_now": "a sign of life runs no script",
    "joint_requests.py:self.places": "it never becomes None again",
    "engine.py:self._is_closing": "a bool is not checked, and mypy takes no branch there for unreachable",
    "waiting.py:session.tracking": "`asks` does not turn tracking off",
}
"""Reports that were examined, by file and expression, each with the reason why the type stays true."""


class Analysis:
    """Types from mypy, and a call graph that says which function may assign which attribute."""

    def __init__(self, files: Iterable[Path]) -> None:
        self.trees = {path: ast.parse(path.read_text(encoding="utf-8")) for path in files}
        sources, options = process_options(["--config-file=", "--ignore-missing-imports", *map(str, self.trees)])
        options.preserve_asts = options.export_types = True
        options.incremental, options.cache_dir = False, os.devnull
        result = build.build(sources, options)
        self.types = result.types
        self.expressions: dict[tuple[Path, Span], nodes.Expression] = {}
        self.assignments: dict[object, list[tuple[str, types.Type | None]]] = defaultdict(list)
        """By attribute, the functions that assign it, each with the type of the value if it is known."""
        self.callers: dict[str, set[str]] = defaultdict(set)
        modules = {Path(source.path or ""): source.module for source in sources}
        for path, module in modules.items():
            self.expressions |= {(path, _span(node)): node for node in get_subexpressions(result.files[module])}
        classes = [node for tree in self.trees.values() for node in ast.walk(tree) if isinstance(node, ast.ClassDef)]
        self.bases = {ast.unparse(base) for node in classes for base in node.bases}
        for path, module in modules.items():
            for statement in self.trees[path].body:
                is_class = isinstance(statement, ast.ClassDef)
                prefix = f"{module}.{statement.name}" if is_class else module
                for function in statement.body if is_class else [statement]:
                    self._note(path, function, f"{prefix}.{getattr(function, 'name', '')}")

    def _symbol(self, path: Path, node: ast.expr) -> nodes.SymbolNode | None:
        """The declaration of what a name or an attribute means."""
        found = self.expressions.get((path, _ast_span(node)))
        if isinstance(found, nodes.MemberExpr):
            owner = types.get_proper_type(self.types.get(found.expr))
            if isinstance(owner, types.Instance) and (symbol := owner.type.get(found.name)):
                return symbol.node
        return getattr(found, "node", None)

    def _type(self, path: Path, node: ast.expr) -> types.Type | None:
        return self.types.get(self.expressions.get((path, _ast_span(node))))

    def _callee(self, path: Path, node: ast.expr) -> str:
        """The name in the call graph; `*.name` stands for all methods of that name."""
        symbol = self._symbol(path, node)
        if symbol is None:
            return f"*.{node.attr}" if isinstance(node, ast.Attribute) else CALLBACK
        if isinstance(symbol, nodes.Var):
            return CALLBACK
        owner = getattr(symbol, "info", None)
        if owner and (owner.is_protocol or owner.name in self.bases):
            return f"*.{symbol.name}"
        return f"{symbol.fullname}.__init__" if isinstance(symbol, nodes.TypeInfo) else symbol.fullname

    def _note(self, path: Path, function: ast.stmt, name: str) -> None:
        self.callers[name].add(f"*.{name.rpartition('.')[2]}")
        if getattr(function, "decorator_list", None):
            self.callers[name].add(CALLBACK)
        parts = list(ast.walk(function))
        called = {node.func for node in parts if isinstance(node, ast.Call)}
        inner = [node for node in parts[1:] if isinstance(node, ast.Lambda | Function)]
        in_closure = {each for node in inner for each in ast.walk(node)}
        values = {target: node.value for node in parts if isinstance(node, ast.Assign) for target in node.targets}
        for node in parts:
            holders = {name, CALLBACK} if node in in_closure else {name}
            if node in called:
                self.callers[self._callee(path, node)] |= holders
            elif isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store):
                if not (name.endswith(".__init__") and ast.unparse(node.value) == "self"):
                    value = self._type(path, values[node]) if node in values else None
                    self.assignments[self._symbol(path, node)] += [(holder, value) for holder in holders]
            elif isinstance(node, ast.Attribute | ast.Name) and isinstance(self._symbol(path, node), nodes.FuncDef):
                self.callers[self._callee(path, node)].add(CALLBACK)

    def _is_narrowed(self, path: Path, node: ast.Attribute) -> bool:
        symbol, seen = self._symbol(path, node), self._type(path, node)
        if not isinstance(node.ctx, ast.Load) or not isinstance(symbol, nodes.Var) or not symbol.type or not seen:
            return False
        return not isinstance(symbol.type, types.TypeVarType) and not is_subtype(symbol.type, seen)

    def _falsifiers(self, path: Path, read: ast.Attribute) -> set[str]:
        """The functions that may assign what the narrowed type excludes, directly or not."""
        seen, assignments = self._type(path, read), self.assignments[self._symbol(path, read)]
        found = {name for name, value in assignments if value is None or not is_subtype(value, seen)}
        pending = list(found)
        for name in pending:
            pending += self.callers[name] - found
            found |= self.callers[name]
        return found

    def hazards(self, path: Path) -> Iterator[str]:
        """One line for each endangered read of a module."""
        for function in (node for node in ast.walk(self.trees[path]) if isinstance(node, Function)):
            attributes = [node for node in ast.walk(function) if isinstance(node, ast.Attribute)]
            narrowed, conditions = [node for node in attributes if self._is_narrowed(path, node)], _conditions(function)
            for read in narrowed:
                if isinstance(self._type(path, read), types.LiteralType) and read not in conditions:
                    continue  # a literal is not checked, and decides nothing here
                text, falsifiers = ast.unparse(read), self._falsifiers(path, read)
                if f"{path.name}:{text}" in HARMLESS:
                    continue
                fresh = [node for node in attributes if node not in narrowed and ast.unparse(node) == text]
                for call in _calls_since(function, fresh, read):
                    if self._callee(path, call.func) in falsifiers:
                        yield f"{path}:{read.lineno}: {ast.unparse(call.func)}() may have changed {text}"
                        break


def _conditions(function: Function) -> set[ast.AST]:
    """All parts of the expressions that decide which code runs."""
    tests = [node if isinstance(node, ast.BoolOp) else getattr(node, "test", None) for node in ast.walk(function)]
    return {part for test in tests if test is not None for part in ast.walk(test)}


def _span(node: nodes.Expression) -> Span:
    return node.line, node.column, node.end_line, node.end_column


def _ast_span(node: ast.expr) -> Span:
    return node.lineno, node.col_offset, node.end_lineno, node.end_col_offset


def _start(node: ast.expr | ast.stmt) -> tuple[int, int]:
    return node.lineno, node.col_offset


def _end(node: ast.expr | ast.stmt) -> tuple[int, int]:
    return node.end_lineno or 0, node.end_col_offset or 0


def _calls_since(function: Function, fresh: list[ast.Attribute], read: ast.Attribute) -> Iterator[ast.Call]:
    """The calls that may run between a narrowing and a read.

    Args:
        fresh: where the attribute is assigned, or read with its declared type. The last one before the read narrows it.
    """
    since = max((_start(node) for node in fresh if _start(node) < _start(read)), default=_start(function))
    until = _start(read)
    skipped: set[ast.AST] = set()
    for node in ast.walk(function):
        if isinstance(node, ast.For | ast.While) and since < _start(node) <= _start(read) < _end(node):
            until = max(until, _end(node))
        elif isinstance(node, ast.Assign | ast.AnnAssign) and _start(node) <= since < _end(node):
            is_target = any(_start(each) == since and isinstance(each.ctx, ast.Store) for each in fresh)
            skipped.update(ast.walk(node) if is_target else ())  # its value is computed first
        elif isinstance(node, ast.If) and _end(node.body[-1]) < _start(read):
            is_elsewhere = isinstance(node.body[-1], ast.Return | ast.Raise) or _start(read) < _end(node)
            skipped.update(each for statement in node.body if is_elsewhere for each in ast.walk(statement))
    for node in ast.walk(function):
        if isinstance(node, ast.Call) and node not in skipped and since < _end(node) <= until:
            yield node


def main() -> int:
    analysis = Analysis(sorted(path for package in ("makoredis", "resp") for path in (ROOT / package).rglob("*.py")))
    hazards = [line for path in hot_files() for line in analysis.hazards(path)]
    print("\n".join(hazards) or "no narrowed type is endangered")
    return 1 if hazards else 0


if __name__ == "__main__":
    sys.exit(main())
