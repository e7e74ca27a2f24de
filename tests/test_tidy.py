"""The rules of the house that a program can check: layers, purity, sizes, and that nothing is left undocumented."""

import ast
import re
from collections.abc import Iterator
from functools import cache
from itertools import accumulate
from pathlib import Path

import pytest

from makoredis.server.lookup.routes import Routes
from setup import hot_files

ROOT = Path(__file__).resolve().parent.parent

LAYERS = {
    "version": 0,
    "base": 0,
    "data": 1,
    "consensus": 1,
    "fastpath": 1,
    "placement": 1,
    "search": 2,
    "commands": 3,
    "txn": 3,
    "storage": 3,
    "upgrade": 4,
    "cluster": 5,
    "server": 6,
    "client": 7,
    "health": 8,
    "copying": 9,
    "web": 10,
    "boot": 11,
    "admin": 12,
    "command_line": 13,
    "__main__": 14,
    "library": 14,
    "pytest_plugin": 15,
}
"""Imports point to lower numbers, or stay within the package. Packages of one number never import each other."""

PROGRAMS = ("client", "health", "copying", "web", "boot", "admin")
PURE = ("data", "consensus", "fastpath", "placement", "search", "txn", "commands")
IMPURE_MODULES = {
    "asyncio",
    "datetime",
    "logging",
    "multiprocessing",
    "os",
    "pathlib",
    "plyvel",
    "secrets",
    "select",
    "socket",
    "subprocess",
    "tempfile",
    "threading",
    "time",
    "trio",
    "uuid",
}
"""What a pure package does not import: clocks, disks, sockets, threads, chance."""

BUILDER_TYPES = {
    "makoredis.server.info": "makoredis.server.server",
    "makoredis.cluster.verify": "makoredis.cluster.node",
}
"""Folders that name the type of the object that builds them. That object is a file beside the folders."""
CYCLE_FILES_MAX = 5
FOLDER_FILES_MAX = 20
FILE_LINES_MAX = 800
FUNCTION_LINES_MAX = 70
LONG_FUNCTIONS = {
    "makoredis/consensus/state.py:__init__": "declares every field of a replica's state, each with what it means",
}
"""Functions that may be longer, each with its reason."""

SET_LATER = {
    "bounds": "the bounds of one run",
    "handler": "a decorator of the FUNCTION commands",
    "rounds": "the rounds that one group commit is in",
    "on_event": "the handler of one socket",
    "hold": "set only while values may be on disk, so that other requests pay one test for None",
    "throttle": "set only while there are search indexes, for the same reason",
    "poll": "the library's wait releases its lock; the start-up that builds the reactor knows no library",
}
"""Attributes that may be given a callback from outside their object, each with its reason."""

_LEFT_UNDONE = re.compile(r"\b(TODO|FIXME|XXX)\b")

CODE = ("makoredis", "makobench", "resp")
EVERYTHING = ("makoredis", "makobench", "resp", "tests", "tools")


def _files(*folders: str) -> list[Path]:
    return sorted(path for folder in folders for path in (ROOT / folder).rglob("*.py"))


def _name(path: Path) -> str:
    return path.relative_to(ROOT).as_posix()


@cache
def _tree(path: Path) -> ast.Module:
    return ast.parse(path.read_text(encoding="utf-8"))


@pytest.fixture(scope="module", autouse=True)
def _forget_trees() -> Iterator[None]:
    """They would slow down the garbage collector for all later tests of the process."""
    yield
    _tree.cache_clear()


def _imports(path: Path) -> Iterator[tuple[int, str, str]]:
    """Line, module and name of each import, those within functions and for the type checker too."""
    for node in ast.walk(_tree(path)):
        if isinstance(node, ast.Import):
            for alias in node.names:
                yield node.lineno, alias.name, ""
        elif isinstance(node, ast.ImportFrom):
            assert node.level == 0, f"{_name(path)}:{node.lineno}: relative import"
            for alias in node.names:
                yield node.lineno, node.module or "", alias.name


def _package(module: str, name: str) -> str | None:
    """The package of makoredis that an import means; None for anything else."""
    parts = module.split(".")
    if parts[0] != "makoredis":
        return None
    return parts[1] if len(parts) > 1 else name


def test_every_package_has_its_layer() -> None:
    packages = {path.relative_to(ROOT / "makoredis").parts[0].removesuffix(".py") for path in _files("makoredis")}
    assert packages - {"__init__"} == set(LAYERS)


def test_imports_point_down() -> None:
    wrong = []
    for path in _files("makoredis"):
        own = path.relative_to(ROOT / "makoredis").parts[0].removesuffix(".py")
        for line, module, name in _imports(path):
            other = _package(module, name)
            if own != "__init__" and other is not None and other != own and LAYERS[other] >= LAYERS[own]:
                wrong.append(f"{_name(path)}:{line}: {own} imports {other}")
    assert not wrong, "\n".join(wrong)


def _modules(package: str) -> dict[str, Path]:
    return {_name(path)[:-3].replace("/", ".").removesuffix(".__init__"): path for path in _files(package)}


def _import_graph(package: str) -> dict[str, set[str]]:
    """By module of a package, the modules of the same package that it imports."""
    paths = _modules(package)
    return {
        own: {f"{module}.{name}" if f"{module}.{name}" in paths else module for _, module, name in _imports(path)}
        & paths.keys()
        for own, path in paths.items()
    }


def _cycles(graph: dict[str, set[str]]) -> set[frozenset[str]]:
    """The strongly connected components that have a cycle."""
    reached: dict[str, set[str]] = {}
    for start in graph:
        reached[start], frontier = set(), graph[start]
        while frontier:
            reached[start] |= frontier
            frontier = {other for module in frontier for other in graph[module]} - reached[start]
    return {frozenset(other for other in reached[start] if start in reached[other]) for start in graph} - {frozenset()}


def test_cycles_are_found() -> None:
    graph = {"a": {"b"}, "b": {"c"}, "c": {"a", "d"}, "d": {"e"}, "e": {"d"}, "f": {"a"}}
    assert _cycles(graph) == {frozenset("abc"), frozenset("de")}


def _folder_cycles(graph: dict[str, set[str]]) -> set[frozenset[str]]:
    """The circles among the folders and files of one parent, at any depth, that have a folder in them."""
    siblings: dict[str, set[str]] = {}
    for own, others in graph.items():
        for other in others:
            pairs = zip(accumulate(own.split("."), "{}.{}".format), accumulate(other.split("."), "{}.{}".format))
            if differing := next((pair for pair in pairs if pair[0] != pair[1]), None):
                siblings.setdefault(differing[0], set()).add(differing[1])
                siblings.setdefault(differing[1], set())
    folders = {module.rpartition(".")[0] for module in graph}
    return {cycle for cycle in _cycles(siblings) if cycle & folders}


def test_circles_of_folders_are_found() -> None:
    graph = {"p.a.x": {"p.b.c.y"}, "p.b.z": {"p.a.w"}, "p.b.c.y": {"p.b.z"}, "p.a.w": {"p.a.v"}, "p.a.v": {"p.a.w"}}
    assert _folder_cycles(graph) == {frozenset({"p.a", "p.b"})}
    assert _folder_cycles({"p.a.x": {"p.file"}, "p.file": {"p.a.y"}}) == {frozenset({"p.a", "p.file"})}


def test_folders_import_one_way_at_every_depth() -> None:
    """Imports inside functions and for the type checker count too."""
    graph = _import_graph("makoredis")
    for folder, builder in BUILDER_TYPES.items():
        for module in graph:
            if module.startswith(f"{folder}."):
                graph[module].discard(builder)
    assert not _folder_cycles(graph)


def test_no_module_only_passes_names_on() -> None:
    def is_empty(path: Path) -> bool:
        return all(isinstance(node, ast.Expr | ast.Import | ast.ImportFrom) for node in _tree(path).body)

    assert [_name(path) for path in _files(*CODE) if not path.name.startswith("__") and is_empty(path)] == []


def test_transactions_have_no_import_cycle() -> None:
    assert not _cycles(_import_graph("makoredis/txn"))


@pytest.mark.parametrize("package", ["server", "cluster"])
def test_import_cycles_stay_small(package: str) -> None:
    """Imports for the type checker count too."""
    large = [sorted(each) for each in _cycles(_import_graph(f"makoredis/{package}")) if len(each) > CYCLE_FILES_MAX]
    assert not large


@pytest.mark.parametrize("package", ["resp", "makobench"])
def test_other_packages_know_nothing_of_makoredis(package: str) -> None:
    wrong = [
        f"{_name(path)}:{line}"
        for path in _files(package)
        for line, module, _ in _imports(path)
        if module.split(".")[0] == "makoredis"
    ]
    assert not wrong, "\n".join(wrong)


@pytest.mark.parametrize("package", PURE)
def test_pure_packages_know_no_clock_disk_network_or_chance(package: str) -> None:
    wrong = []
    for path in _files(f"makoredis/{package}"):
        for line, module, name in _imports(path):
            top = module.split(".")[0]
            if top in IMPURE_MODULES or (top == "random" and name != "Random"):
                wrong.append(f"{_name(path)}:{line}: {module}")
    assert not wrong, "\n".join(wrong)


def test_deadlines_use_clocks_that_a_program_cannot_freeze() -> None:
    """They come from `base/uptime.py`."""
    clock = re.compile(r"\btime\.(monotonic|perf_counter)|^from time import .*(monotonic|perf_counter)", re.MULTILINE)
    users = {_name(path) for path in _files("makoredis") if clock.search(path.read_text(encoding="utf-8"))}
    assert users <= {"makoredis/base/uptime.py"}


def test_only_the_engine_knows_leveldb() -> None:
    users = {_name(path) for path in _files("makoredis") for _, module, _ in _imports(path) if module == "plyvel"}
    assert users == {"makoredis/storage/engine.py"}


@pytest.mark.parametrize(
    ("file", "owner"),
    [
        (r"IDENTITY_FILE|identity\.(json|new)", "makoredis/storage/directory.py"),
        (r"Intent\.\w+\.value|intent_files|-unfinished", "makoredis/storage/directory.py"),
        (r"MEMBER_FILE|member\.json", "makoredis/boot/setup/member.py"),
    ],
)
def test_the_files_of_a_start_have_one_writer(file: str, owner: str) -> None:
    change = re.compile(r"\b(replace_file|_write_synced|write_text|write_bytes|open|touch|rename|unlink|copyfile)\(")
    lines = ((path, line) for path in _files("makoredis") for line in path.read_text(encoding="utf-8").splitlines())
    assert {_name(path) for path, line in lines if change.search(line) and re.search(file, line)} == {owner}


def test_only_the_store_replaces_the_identity_of_its_directory() -> None:
    users = {_name(path) for path in _files("makoredis") if "change_identity(" in path.read_text(encoding="utf-8")}
    assert users == {"makoredis/storage/directory.py", "makoredis/storage/store.py"}


def test_files_stay_small() -> None:
    long = []
    for path in _files(*EVERYTHING):
        lines = path.read_text(encoding="utf-8").count("\n")
        if lines >= FILE_LINES_MAX:
            long.append(f"{_name(path)}: {lines} lines")
    assert not long, "\n".join(long)


def _long_functions() -> Iterator[tuple[str, int]]:
    for path in _files(*CODE):
        for node in ast.walk(_tree(path)):
            if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
                assert node.end_lineno is not None
                lines = node.end_lineno - node.lineno + 1
                if lines > FUNCTION_LINES_MAX:
                    yield f"{_name(path)}:{node.name}", lines


def test_functions_stay_small() -> None:
    long = dict(_long_functions())
    unexpected = [f"{name}: {lines} lines" for name, lines in long.items() if name not in LONG_FUNCTIONS]
    assert not unexpected, "\n".join(unexpected)
    assert set(LONG_FUNCTIONS) <= set(long), "an exception that is not needed any more"


def _classes(path: Path) -> Iterator[tuple[str, set[str]]]:
    """Names of classes, and of what they derive from."""
    for node in ast.walk(_tree(path)):
        if isinstance(node, ast.ClassDef):
            yield node.name, {word for base in node.bases for word in re.findall(r"\w+", ast.unparse(base))}


def test_classes_are_compiled_with_those_that_they_derive_from() -> None:
    """mypyc refuses anything else, at run time."""
    hot = hot_files()
    classes = [(path, name, bases) for path in _files(*CODE) for name, bases in _classes(path)]
    compiled = {name for path, name, _ in classes if path in hot}
    interpreted = {name for path, name, _ in classes if path not in hot} - compiled
    assert {"Session", "Reactor"} <= compiled
    wrong = [
        f"{_name(path)}: {name}" for path, name, bases in classes if bases & (interpreted if path in hot else compiled)
    ]
    assert not wrong, f"compile these too, or neither: {wrong}"


def test_compiled_modules_declare_nothing_that_is_decoded() -> None:
    """Compiled annotations say `list` where the source says `list[Goal]`, so msgspec would decode something else."""
    wire = {f"{_name(path)}: {name}" for path in hot_files() for name, bases in _classes(path) if "Wire" in bases}
    assert not wire


def _used(statements: list[ast.stmt], context: type) -> set[str]:
    found = (node for each in statements for node in ast.walk(each) if isinstance(node, ast.Name | ast.Attribute))
    return {ast.unparse(node) for node in found if isinstance(node.ctx, context)}


def test_compiled_finally_reads_only_flags_of_its_try() -> None:
    """There mypyc expects the type that a variable has at the end of the `try`, also after an exception."""
    for path in hot_files():
        for node in ast.walk(_tree(path)):
            if isinstance(node, ast.Try):
                names = _used(node.body, ast.Store) & _used(node.finalbody, ast.Load)
                assert all(name.startswith("is_") for name in names), f"{_name(path)}:{node.lineno}: {names}"


def test_nothing_is_left_to_do() -> None:
    wrong = []
    for path in _files(*EVERYTHING):
        if path == Path(__file__):
            continue
        for number, line in enumerate(path.read_text(encoding="utf-8").splitlines(), 1):
            if _LEFT_UNDONE.search(line):
                wrong.append(f"{_name(path)}:{number}: {line.strip()}")
    assert not wrong, "\n".join(wrong)


def test_every_module_says_what_it_is_for() -> None:
    silent = [_name(path) for path in _files(*CODE, "tools") if not ast.get_docstring(_tree(path))]
    assert not silent, "\n".join(silent)


def test_every_implemented_command_has_a_summary() -> None:
    silent = [name for name, route in Routes().by_name.items() if not route.summary.strip()]
    assert not silent, silent


def _anchors(page: Path) -> set[str]:
    """The anchors that GitHub derives from a page's headings."""
    prose = re.sub(r"(?ms)^```.*?^```", "", page.read_text(encoding="utf-8"))
    return {re.sub(r"[^\w -]", "", title).lower().replace(" ", "-") for title in re.findall(r"(?m)^#+ (.*)", prose)}


def test_links_between_documents_lead_somewhere() -> None:
    pages = {page: page.parent for page in [*ROOT.glob("*.md"), *(ROOT / "docs").rglob("*.md")]}
    pages[ROOT / "tools/performance.template"] = ROOT / "docs"
    broken = []
    for page, folder in pages.items():
        for link in re.findall(r"\]\(([^)\s]+)", page.read_text(encoding="utf-8")):
            name, _, anchor = link.partition("#")
            target = folder / name if name else page
            if "://" not in link and (not target.exists() or (anchor and anchor not in _anchors(target))):
                broken.append(f"{_name(page)}: {link}")
    assert not broken, "\n".join(broken)


def test_the_source_cites_only_records_that_exist() -> None:
    records = {int(path.name[:4]) for path in (ROOT / "docs/adr").glob("0*.md")}
    cited = re.compile(r"(?:adr/|ADR )(\d+)(?:(?:,| and) (0\d{3}))?")
    dead = [
        f"{_name(path)}: {number}"
        for path in [*_files(*EVERYTHING), ROOT / "setup.py", ROOT / "pyproject.toml"]
        for numbers in cited.findall(path.read_text(encoding="utf-8"))
        for number in numbers
        if number and int(number) not in records
    ]
    assert not dead, "\n".join(dead)


def test_what_the_architecture_names_is_there() -> None:
    text = (ROOT / "docs/internals/architecture.md").read_text(encoding="utf-8")
    methods = {
        f"{node.name}.{each.name}"
        for path in _files(*CODE)
        for node in ast.walk(_tree(path))
        if isinstance(node, ast.ClassDef)
        for each in node.body
        if isinstance(each, ast.FunctionDef | ast.AsyncFunctionDef)
    }
    missing = set(re.findall(r"\b[A-Z]\w+\.[a-z_]\w+", text)) - methods
    for name in re.findall(r"\b\w+(?:/\w+)+\.py\b", text):
        if not (ROOT / name).exists() and not (ROOT / "makoredis" / name).exists():
            missing.add(name)
    assert not missing, sorted(missing)


@pytest.mark.parametrize("package", ["server", "cluster", "txn", *PROGRAMS])
def test_folders_stay_small_and_name_all_their_files(package: str) -> None:
    for index in (ROOT / "makoredis" / package).rglob("__init__.py"):
        folder = index.parent
        names = {path.stem for path in folder.glob("[a-z]*.py")} | {
            path.parent.name for path in folder.glob("*/__init__.py")
        }
        assert len(names) <= FOLDER_FILES_MAX, _name(folder)
        if folder.name != "commands":  # one file per family of commands
            assert not names - set(re.findall(r"`(\w+)`", ast.get_docstring(_tree(index)) or "")), _name(index)


def test_the_folders_of_the_server_import_one_way() -> None:
    """In the order of their list. A handler's first parameter, the `Server`, is imported for the type checker alone."""
    server = ROOT / "makoredis/server"
    listed = (ast.get_docstring(_tree(server / "__init__.py")) or "").partition("* ")[2]
    order = ["server", *re.findall(r"`(\w+)`", listed)]
    wrong = []
    for path in server.glob("*/*.py"):
        for node in ast.walk(_tree(path)):
            if isinstance(node, ast.ImportFrom) and (node.module or "").startswith("makoredis.server."):
                folder = node.module.split(".")[2]
                is_for_types = folder == "server" and node not in _tree(path).body
                if order.index(folder) < order.index(path.parent.name) and not is_for_types:
                    wrong.append(f"{_name(path)}: {node.module}")
    assert not wrong, "\n".join(wrong)


def _alternatives(value: ast.expr) -> list[ast.expr]:
    """The expressions that a conditional, an `and` or an `or` may evaluate to."""
    if isinstance(value, ast.IfExp):
        return [*_alternatives(value.body), *_alternatives(value.orelse)]
    if isinstance(value, ast.BoolOp):
        return [each for operand in value.values for each in _alternatives(operand)]
    return [value]


def _callbacks_set_later(path: Path) -> Iterator[tuple[int, str]]:
    """Line and attribute wherever another object is given `self`, a function of this file, a lambda or a partial."""
    nodes = list(ast.walk(_tree(path)))
    methods = {each for node in nodes if isinstance(node, ast.ClassDef) for each in node.body}
    functions = [node for node in nodes if isinstance(node, ast.FunctionDef) and not node.decorator_list]
    own = {"self", *(f"self.{each.name}" if each in methods else each.name for each in functions)}
    for node in nodes:
        for target in node.targets if isinstance(node, ast.Assign) else ():
            for slot, value in zip(getattr(target, "elts", [target]), getattr(node.value, "elts", [node.value])):
                if isinstance(slot, ast.Attribute) and ast.unparse(slot.value) != "self":
                    texts = map(ast.unparse, _alternatives(value))
                    if any(text in own or text.startswith(("lambda", "partial(")) for text in texts):
                        yield node.lineno, slot.attr


def test_collaborators_arrive_through_constructors() -> None:
    paths = _files(*(f"makoredis/{package}" for package in ("cluster", "server", *PROGRAMS, "library")))
    found = [(f"{_name(path)}:{line}", name) for path in paths for line, name in _callbacks_set_later(path)]
    assert [each for each in found if each[1] not in SET_LATER] == []
    assert set(SET_LATER) <= {name for _, name in found}, "an exception that is not needed any more"


SESSION_PARTS = {
    **dict.fromkeys(("Client", "Session", "session", "client", "victim", "target"), ("client", "session")),
    **dict.fromkeys(("Request", "ClientRequest", "request", "inquiry"), ("steps", "request", "client_request")),
    **dict.fromkeys(("Connection", "connection"), ("connection",)),
    **dict.fromkeys(("WaitEntry", "wait"), ("wait",)),
    **dict.fromkeys(("multi", "subscriptions"), ("modes",)),
    **dict.fromkeys(("Tracking", "tracking", "wanted"), ("caching",)),
    "unsent": ("unsent",),
    "backlog": ("backlog",),
}
"""The classes of a session's parts and the usual names of instances, with the modules that declare their fields."""


def _fields_of(modules: tuple[str, ...]) -> set[str]:
    nodes = [node for name in modules for node in ast.walk(_tree(ROOT / f"makoredis/server/sessions/{name}.py"))]
    return {node.attr for node in nodes if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store)}


def _foreign_assignments(tree: ast.AST, module: str) -> Iterator[str]:
    """Assignments to a field of a part, which is known by its name, its annotation, or where a variable has it from."""
    for function in (node for node in ast.walk(tree) if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)):
        aliases: dict[str, str] = {}
        for node in ast.walk(function):
            if isinstance(node, ast.arg) and node.annotation is not None:
                aliases[node.arg] = ast.unparse(node.annotation).strip("'").removesuffix(" | None")
            elif isinstance(node, ast.Assign):
                names = getattr(node.targets[0], "elts", node.targets)
                for name, value in zip(names, getattr(node.value, "elts", [node.value])):
                    aliases[ast.unparse(name)] = ast.unparse(getattr(value, "func", value)).rpartition(".")[2]
        for node in ast.walk(function):
            if isinstance(node, ast.Attribute) and not isinstance(node.ctx, ast.Load):
                holder = ast.unparse(node.value)
                by_name = SESSION_PARTS.get(holder.rpartition(".")[2].lstrip("_"))
                owners = by_name or SESSION_PARTS.get(aliases.get(holder, ""))
                if owners is not None and module not in owners and node.attr in _fields_of(owners):
                    yield f"{node.lineno}: {ast.unparse(node)}"


def test_foreign_assignments_are_found() -> None:
    source = "def f(a: Session):\n a.name = 1\n b, c = a.request, 2\n b.path += 1\n a.wait.since, c.x = 0, 1\n"
    assert len(list(_foreign_assignments(ast.parse(source), "router"))) == 3


def test_the_fields_of_a_session_are_assigned_only_by_their_own_modules() -> None:
    users = [path for path in _files("makoredis") if "makoredis.server.s" in path.read_text(encoding="utf-8")]
    own = {path: path.stem if path.parent.name == "sessions" else "" for path in users}
    wrong = [f"{_name(path)}:{each}" for path in users for each in _foreign_assignments(_tree(path), own[path])]
    assert not wrong, "\n".join(wrong)
