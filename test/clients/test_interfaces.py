# SPDX-License-Identifier: Apache-2.0
"""The public names and signatures of the C++ and Python clients must equal the recorded lists.

Programs depend on these interfaces, so a release may only add to them. After an addition, run
`python3 test/clients/test_interfaces.py`, which records the lists again, and review the diff.
"""

import dataclasses
import inspect
import pathlib
import re
import sys
import typing

HERE = pathlib.Path(__file__).resolve().parent
CLIENTS = HERE.parents[1] / "clients"
sys.path.insert(0, str(CLIENTS / "python"))

import quorate.aio  # noqa: E402
import quorate.streams  # noqa: E402

SCOPE = re.compile(
    r"(?:template <[^>]*> )?(namespace|class|struct|enum class) (?:\[\[\w+\]\] )?([\w:]+)"
)


def cpp_declarations(text):
    """Yields the public declarations of a header, each after the name of its scope."""
    code = re.sub(r"(?m)//.*|^#.*", "", text)
    scopes, statement, skipped_depth = [], "", 0  # a scope is [name, kind, is_public]

    def declaration(words):
        if words and all(public and name != "internal" for name, _, public in scopes):
            yield f"{'::'.join(name for name, _, _ in scopes[1:])}: {words}".removeprefix(": ")

    for token in re.findall(
        r"(?:public|private|protected):|(?:= )?\{[^{};]*\}(?=[,;)])|.|\n", code
    ):
        words = " ".join(statement.split()).replace("( ", "(")
        if skipped_depth:
            skipped_depth += token.count("{") - token.count("}")
        elif token.endswith(":") and len(token) > 1:
            scopes[-1][2] = token == "public:"
        elif token == "{" and (scope := SCOPE.match(words)):
            scopes.append([scope[2], scope[1], scope[1] != "class"])
            statement = ""
        elif token in ";{}":
            # The body of a function and the initializers of a constructor are left out.
            yield from declaration(re.sub(r" : \w+_\(.*", "", words))
            statement, skipped_depth = "", int(token == "{")
            if token == "}":
                scopes.pop()
        else:
            statement += token


def cpp_interface():
    for header in sorted((CLIENTS / "include/quorate").glob("*.h")):
        yield f"# quorate/{header.name}"
        for declaration in cpp_declarations(header.read_text()):
            # Each enumerator gets its own line, so that a new one is an addition.
            scope, _, items = declaration.rpartition(": ")
            if found := re.fullmatch(r"(.*enum class \w+) : \w+ \{(.*)\}", declaration):
                scope, items = found.groups()
                yield from (f"{scope}: {item.strip()}" for item in items.split(",") if item.strip())
            else:
                yield declaration


def without_modules(text):
    return re.sub(r"\b(?:quorate|collections|typing|datetime)(?:\.[a-z_]+)*\.(?=\w)", "", text)


def python_members(name, value, referenced):
    """Yields the lines for one object, and adds the types of its signatures to `referenced`."""
    if isinstance(value, typing.TypeAliasType):
        yield f"type {name} = {value.__value__!r}"
        referenced.append(value.__value__)
    elif inspect.isfunction(value):
        yield f"{'async ' * inspect.iscoroutinefunction(value)}def {name}{inspect.signature(value)}"
        referenced.extend(typing.get_type_hints(value).values())
    elif isinstance(value, property):
        yield f"{name}: {inspect.formatannotation(value.fget.__annotations__['return'])}"
    elif inspect.isclass(value):
        bases = [base.__name__ for base in value.__bases__ if issubclass(base, Exception)]
        yield f"class {name}{f'({bases[0]})' if bases else ''}"
        if dataclasses.is_dataclass(value) or typing.is_typeddict(value):
            for field, hint in sorted(typing.get_type_hints(value).items()):
                if not field.startswith("_"):
                    yield f"{name}.{field}: {inspect.formatannotation(hint)}"
                    referenced.append(hint)
        for member, each in inspect.getmembers(value):
            if is_public_member(value, member):
                yield from python_members(
                    f"{name}.{member}", getattr(each, "__func__", each), referenced
                )


def is_public_member(kind, name):
    if name == "__init__":  # a constructor that takes internal objects is not public
        made_by_users = (
            "Client",
            "Queue",
            "Cache",
            "Tasks",
            "Task",
            "LockSession",
            "Barrier",
            "Election",
            "Semaphore",
            "ReadWriteLock",
            "Job",
            "SubmittedJob",
        )
        return kind.__name__ in made_by_users
    return not name.startswith("_") or name in ("__enter__", "__aenter__")


def python_interface():
    """The lists include the types that signatures refer to, such as the options of a method."""
    lines, referenced, seen = [], [], set()
    for module in (quorate, quorate.aio, quorate.streams):
        prefix = module.__name__.removeprefix("quorate").removeprefix(".")
        for name in sorted(module.__all__):
            seen.add(value := getattr(module, name))
            lines += python_members(f"{prefix}.{name}".removeprefix("."), value, referenced)
    for hint in referenced:  # it grows meanwhile
        referenced += typing.get_args(hint) if not isinstance(hint, list) else hint
        is_named = typing.is_typeddict(hint) or isinstance(hint, typing.TypeAliasType)
        if is_named and hint not in seen:
            seen.add(hint)
            lines += python_members(hint.__name__, hint, referenced)
    return map(without_modules, lines)


INTERFACES = {"cpp": cpp_interface, "python": python_interface}


def recording_of(language):
    return HERE / f"interface_{language}.list"


def test_the_public_names_and_signatures_are_the_recorded_ones():
    for language, interface in INTERFACES.items():
        assert list(interface()) == recording_of(language).read_text().splitlines()


def test_the_python_package_has_no_other_public_modules():
    package = CLIENTS / "python/quorate"
    modules = [path.relative_to(package).as_posix() for path in package.rglob("[a-z]*.py")]
    assert modules == ["streams.py"]


if __name__ == "__main__":
    for language, interface in INTERFACES.items():
        recording_of(language).write_text("".join(f"{line}\n" for line in interface()))
