# SPDX-License-Identifier: Apache-2.0
"""Converts functions, and everything that they refer to, into source code for another Python.

Unlike pickled code, source does not depend on the Python version, and tracebacks can show it.
"""

from __future__ import annotations

import ast
import copy
import copyreg
import datetime
import dis
import enum
import fractions
import hashlib
import inspect
import linecache
import pathlib
import pickle
import pickletools
import re
import sys
import types
from collections.abc import Iterator, Mapping
from typing import Any

Definition = ast.FunctionDef | ast.Lambda

# Evaluates the result of source_of(). Each statement of a function gets its original file, line and
# text back, so that a traceback points into the user's program.
LOADER = """\
def _step_load(name, *lines):
    import ast, linecache
    def define(source, file, places):
        tree = ast.parse(source)
        shown = linecache.cache.setdefault(file, (0, None, [], file))[2]
        statements = [node for node in ast.walk(tree) if isinstance(node, ast.stmt)]
        for statement, (line, text) in zip(statements, places):
            shown += [""] * (line - len(shown))
            shown[line - 1] = text
            for node in ast.walk(statement):
                if hasattr(node, "lineno"):
                    node.lineno = node.end_lineno = line
                    node.col_offset = node.end_col_offset = -1
        exec(compile(tree, file, "exec"), space)
    space = {"__name__": __name__, "_step_define": define}
    exec("\\n".join(lines), space)
    return space[name]
"""


def source_of(function: Any) -> tuple[str, str, str]:
    """Returns an expression that evaluates to a copy of the function, in a module with LOADER, and
    two fingerprints of its code and its values. Only the second covers the order of each dict that
    is used for more than lookups. Checkpoints store the fingerprints, so they must not depend on
    the version of Python, nor on the function's name, layout or place."""
    is_named = isinstance(function, types.FunctionType) and function.__name__.isidentifier()
    name = function.__name__ if is_named else "_function"
    module = Module()
    module.add(name, function)
    source = f"_step_load({name!r},\n" + "".join(f"    {line!r},\n" for line in module.lines) + ")"
    own = module.contents.pop(name)
    values = dict(sorted(module.contents.items()))
    for one, value in values.items():
        # A dict that was built from a set has another order in each run of the same program.
        if type(value) is dict and one not in module.used_in_order:
            values[one] = {key: value[key] for key in sorted(value, key=_unordered_text)}
    contents = (own, values)
    unordered, ordered = (
        hashlib.sha256(_canonical(contents, keeps_order).encode()).hexdigest()[:12]
        for keeps_order in (False, True)
    )
    return source, unordered, ordered


def modifies_row(function: Any) -> bool:
    """Returns True if the function's own code changes an item of its first argument."""
    if not isinstance(function, types.FunctionType) or not function.__code__.co_argcount:
        return False
    changed = [
        node.value
        for node in ast.walk(_definition_of(function))
        if (isinstance(node, ast.Subscript) and not isinstance(node.ctx, ast.Load))
        or (isinstance(node, ast.Attribute) and node.attr in ("pop", "setdefault", "update"))
    ]
    row = function.__code__.co_varnames[0]
    return any(ast.unparse(one).partition("[")[0] == row for one in changed)


def _unordered_text(value: Any) -> str:
    return _canonical(value, False)


def _canonical(value: Any, keeps_order: bool, parents: tuple[int, ...] = ()) -> str:
    """Returns a text for a value or a syntax tree. Unlike those of pickle and ast.dump(), it is the
    same in every process and version of Python."""

    def each(items: Any) -> list[str]:
        return [_canonical(one, keeps_order, (*parents, id(value))) for one in items]

    if value is None or value is ... or type(value) in (str, bytes, int, bool, float, complex):
        return ascii(value)
    if id(value) in parents:
        return "cycle"
    if isinstance(value, (types.MethodType, types.BuiltinMethodType)) and not isinstance(
        value.__self__, (type(None), types.ModuleType)
    ):
        parts = [value.__name__, *each([value.__self__])]  # such as the search() of a pattern
    elif isinstance(value, (type, types.FunctionType, types.BuiltinFunctionType, types.ModuleType)):
        # In some versions, a function such as os.path.normpath has the name of its C version.
        return re.sub("^_path_", "", value.__name__)
    elif isinstance(value, enum.Enum):  # pickle reduces this and the next types by version
        parts = each([type(value), value.value])
    elif isinstance(value, (pathlib.PurePath, fractions.Fraction)):
        parts = [str(value)]
    elif isinstance(value, datetime.timezone):
        parts = each([value.utcoffset(None), value.tzname(None)])
    elif isinstance(value, ast.AST):
        parts = [value.__class__.__name__, *each(_fields_of(value))]
    elif isinstance(value, Mapping):
        parts = each(value.items()) if keeps_order else sorted(each(value.items()))
    elif isinstance(value, (set, frozenset)):
        parts = sorted(each(value))
    elif isinstance(value, (list, tuple)):
        parts = each(value)
    else:
        reduce = copyreg.dispatch_table.get(type(value), lambda one: one.__reduce_ex__(2))
        reduced = reduce(value)  # its fourth and fifth items are iterators
        if isinstance(reduced, str):  # a global name, such as that of a cached function
            return reduced
        parts = each([*reduced[:3], *(list(one or ()) for one in reduced[3:5])])
    return f"({','.join(parts)})"


def _fields_of(node: ast.AST) -> Iterator[tuple[str, Any]]:
    """Later versions add fields that are empty, and some add empty texts to an f-string."""
    for name, value in ast.iter_fields(node):
        if isinstance(node, ast.JoinedStr):
            value = [one for one in value if getattr(one, "value", None) != ""]
        if value is not None and value != [] and name not in ("kind", "ctx"):
            yield name, value


def _codes(code: types.CodeType) -> Iterator[types.CodeType]:
    yield code
    for constant in code.co_consts:
        if isinstance(constant, types.CodeType):
            yield from _codes(constant)


def _globals_of(code: types.CodeType) -> list[str]:
    return [
        one.argval
        for each in _codes(code)
        for one in dis.get_instructions(each)
        if one.opname in ("LOAD_GLOBAL", "LOAD_NAME")
    ]


def _names_used_in_order(definition: Definition) -> set[str]:
    """Returns the names that occur other than in `name[key]`, `name.get` or `key in name`."""
    looked_up: set[ast.AST] = set()
    for node in ast.walk(definition):
        if (
            isinstance(node, ast.Subscript)
            or isinstance(node, ast.Attribute)
            and node.attr == "get"
        ):
            looked_up.add(node.value)
        elif isinstance(node, ast.Compare) and isinstance(node.ops[-1], (ast.In, ast.NotIn)):
            looked_up.add(node.comparators[-1])
    names = (node for node in ast.walk(definition) if isinstance(node, ast.Name))
    return {node.id for node in names if node not in looked_up}


def _resolved(value: Any) -> Any:
    """A name from `lazy import` holds a placeholder until the program first uses it."""
    return value.resolve() if type(value) is getattr(types, "LazyImportType", None) else value


def _mark_of(code: types.CodeType) -> tuple[Any, ...]:
    """Returns a fingerprint of a lambda that does not depend on the scope it was compiled in."""
    codes = list(_codes(code))
    return (
        code.co_varnames[: code.co_argcount],
        {name for each in codes for name in each.co_names + each.co_freevars},
        {
            repr(one)
            for each in codes
            for one in each.co_consts
            if not isinstance(one, types.CodeType) and "<locals>" not in repr(one)
        },
    )


def _compiled(node: Definition) -> types.CodeType:
    return list(_codes(compile(ast.unparse(node), "<function>", "exec")))[1]


def _definition_of(function: types.FunctionType) -> Definition:
    """Returns the syntax tree of a function, without the annotations and defaults, which were
    evaluated in another scope."""
    code = function.__code__
    tree = ast.parse("".join(linecache.getlines(code.co_filename, function.__globals__)))
    found: dict[str, Definition] = {}
    for node in ast.walk(tree):
        if not isinstance(node, (ast.FunctionDef, ast.Lambda)):
            continue
        first = min(one.lineno for one in [node, *getattr(node, "decorator_list", [])])
        if (first, getattr(node, "name", "<lambda>")) == (code.co_firstlineno, code.co_name):
            node = copy.deepcopy(node)
            node.args.defaults, node.args.kw_defaults = [], [None] * len(node.args.kwonlyargs)
            for argument in ast.walk(node.args):
                if isinstance(argument, ast.arg):
                    argument.annotation = None
            found[ast.dump(node)] = node
    nodes = list(found.values())
    if len(nodes) > 1:
        nodes = [node for node in nodes if _mark_of(_compiled(node)) == _mark_of(code)]
    if len(nodes) != 1:
        raise ValueError(
            f"{code.co_filename}:{code.co_firstlineno}: "
            + (
                "the lambdas of this line cannot be told apart; give each its own line"
                if found
                else f"the source of {code.co_name} is not available; define it in a file"
            )
        )
    return nodes[0]


class Module:
    """Builds the source of one module. Functions from the same module as an added function are
    copied, and those of other modules are imported. Other values are copied with their current
    contents."""

    def __init__(self) -> None:
        self.lines: list[str] = []
        self.contents: dict[str, Any] = {}  # the value of each name, or the code of a function
        self.used_in_order: set[str] = set()  # the names that are used for more than lookups
        self._values: dict[str, Any] = {}
        self._homes: set[str] = {"__main__"}

    def add(self, name: str, function: Any) -> None:
        if isinstance(function, types.FunctionType):
            self._homes.add(function.__module__)
        self._bind(name, function)

    def _bind(self, name: str, value: Any) -> None:
        if name in self._values:
            if self._values[name] is not value:
                raise ValueError(
                    f"the functions of a step use the name {name} for different "
                    "values; rename one of them"
                )
            return
        self._values[name] = self.contents[name] = value
        if isinstance(value, types.ModuleType):
            self.lines.append(f"import {value.__name__} as {name}")
        elif isinstance(value, types.FunctionType) and (
            value.__globals__.get("__name__") in self._homes or "<" in value.__qualname__
        ):
            self._define(name, value)
        else:
            self.lines.append(f"{name} = {self._expression(name, value)}")

    def _define(self, name: str, function: types.FunctionType) -> None:
        node, code = _definition_of(function), function.__code__
        if (
            getattr(node, "decorator_list", None)
            or hasattr(function, "__wrapped__")
            or any(
                isinstance(one, ast.Nonlocal) and set(one.names) & set(code.co_freevars)
                for one in ast.walk(node)
            )
        ):
            raise ValueError(
                f"{function.__name__} has a decorator or changes a nonlocal variable; "
                "call it from a module that the workers have"
            )
        used = {
            one: _resolved(function.__globals__[one])
            for one in _globals_of(code)
            if one in function.__globals__
        }
        cells = zip(code.co_freevars, function.__closure__ or ())
        used.update({one: cell.cell_contents for one, cell in cells})
        for one, value in used.items():
            self._bind(one, value)
        self._import_parts(node, used)
        self.used_in_order |= _names_used_in_order(node) & used.keys()
        body = node.body
        if isinstance(node, ast.FunctionDef) and ast.get_docstring(node) is not None:
            body = node.body[1:]
        self.contents[name] = (node.args, body, function.__defaults__, function.__kwdefaults__)
        if isinstance(node, ast.FunctionDef):
            node.name, node.returns = name, None
        source = ("" if isinstance(node, ast.FunctionDef) else f"{name} = ") + ast.unparse(node)
        numbers = [one.lineno for one in ast.walk(node) if isinstance(one, ast.stmt)]
        places = [
            (line, linecache.getline(code.co_filename, line)) for line in numbers or [node.lineno]
        ]
        self.lines.append(f"_step_define({source!r}, {code.co_filename!r}, {places!r})")
        for defaults in ("__defaults__", "__kwdefaults__"):
            if value := getattr(function, defaults):
                self.lines.append(f"{name}.{defaults} = {self._expression(name, value)}")

    def _import_parts(self, node: Definition, used: dict[str, Any]) -> None:
        """Imports the submodules that the function uses, because importing a package such as urllib
        does not import urllib.parse."""
        for part in ast.walk(node):
            if isinstance(part, ast.Attribute):
                first, _, rest = ast.unparse(part).partition(".")
                if inspect.ismodule(used.get(first)):
                    module = f"{used[first].__name__}.{rest}"
                    if module in sys.modules:
                        self.lines.append(f"__import__({module!r})")

    def _expression(self, name: str, value: Any) -> str:
        try:
            if type(value) in (str, bytes, int, bool, type(None)):
                return repr(value)
            pickled = pickle.dumps(value, protocol=2, fix_imports=False)
        except Exception as error:
            raise ValueError(f"the value of {name} cannot be copied into a job: {error}") from error
        for operation, argument, _ in pickletools.genops(pickled):
            if operation.name == "GLOBAL" and str(argument).split()[0] in self._homes:
                raise ValueError(
                    f"{name} needs {argument!s}, which cannot be copied into a job; "
                    "move it to a module that the workers have"
                )
        return f"__import__('pickle').loads({pickled!r})"
