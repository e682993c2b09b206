# SPDX-License-Identifier: Apache-2.0
"""Finds references to files and names that do not exist, and functions that are never used."""

import collections
import re

from tidy import cpp

FILE_NAME = re.compile(r"(?<![\w/.*<-])(\w[\w/]*\.(?:h|cc|md))\b(?![.>]\w)")
WORD = re.compile(r"\w+")
# The declaration or definition of a function, at the start of a line of a header.
FUNCTION = re.compile(
    r"^ *(?:\[\[nodiscard\]\] )?(?!return\b|else\b|co_|new\b)"
    r"[\w:<>, ]*[\w>][*&]* ([a-z]\w*)\(",
    re.M,
)
# Prose quotes an identifier in backquotes, or writes it as only code is written.
BACKQUOTED = re.compile(r"`([^`]+)`")
IDENTIFIER = re.compile(r"(?<![\w*<>{}%$\\-])[A-Za-z]\w*(?![\w*{-])")  # but no part of a pattern
AS_CODE = re.compile(
    r"""(?<![\w*])(?:
    [A-Za-z]\w*(?=::\w|->\w) | (?<=\w::)\w+    # Type::member, pointer->member
  | k[A-Z]\w+ | [a-z]\w+_\b(?![*<]|\.\.)       # kConstant, member_
  | (?:[A-Z][a-z]+){2,}\b                      # TypeName
)""",
    re.X,
)
QUOTED_CALL = re.compile(r"(?<![\w*])([A-Za-z]\w*)(?:<\w+>)?\(\)")
CALL = re.compile(r"\b(\w+)(?:<[\w:<>, ]*>)?[({]")
OTHER_CODE = {".cmake", ".go", ".java", ".json", ".plan", ".ts", ".tsx"}
# Names from other projects, which our code does not use.
FOREIGN = set(
    """
    AddressSanitizer BitOp CheckQuorum ImportStates ImportStates() JavaScript MemoryMax ReadIndex
    ZigZag assert() lrand48() luaL_loadbuffer() lua_close() rd_kafka_query_watermark_offsets()
    sample9 sched_yield()
""".split()
)


def check_identifiers(files):
    """An identifier that a C++ comment or a page of docs/internals quotes must be in the code, and
    name() must be a function. Strings and paths count as code: they name options and programs."""
    code, quoted = [], []
    for file in files:
        code.append(file.path)
        prose = []
        if file.is_cpp:
            text, prose = cpp.split_comments(file.text)
            code.append(text)
        elif file.path.startswith("docs/internals/"):
            prose = enumerate(file.lines, 1)
        elif _is_other_code(file):
            code.append(file.text)
        quoted += [(file, line, name) for line, text in prose for name in _quoted_names(text)]
    text = "\n".join(code)
    known = FOREIGN | set(WORD.findall(text)) | {f"{name}()" for name in set(CALL.findall(text))}
    for file, line, name in quoted:
        is_plural = name[0].isupper() and name.removesuffix("s") in known
        if name not in known and not is_plural:
            yield file.finding(line, "references", f"{name} is nowhere in the code")


def _quoted_names(text):
    backquoted = QUOTED_CALL.sub("", " ".join(BACKQUOTED.findall(text)))
    calls = [f"{name}()" for name in QUOTED_CALL.findall(text)]
    return IDENTIFIER.findall(backquoted) + calls + AS_CODE.findall(text)


def _is_other_code(file):
    if file.path in ("tools/tidy_test.py", "tools/tidy/references.py"):
        return False  # their examples must not make a name exist
    return (
        file.suffix in OTHER_CODE
        or file.name in ("CMakeLists.txt", "Containerfile")
        or file.is_python
        or file.is_shell
    )


def check_file_names(files):
    """A file that a C++ comment names must exist. Any suffix of its path is accepted."""
    ends = {
        "/".join(file.path.split("/")[at:])
        for file in files
        for at in range(file.path.count("/") + 1)
    }
    for file in files:
        for number, line in enumerate(file.lines if file.is_cpp else (), 1):
            comment = line.partition("// ")[2]
            for name in FILE_NAME.findall(comment):
                if name not in ends:
                    yield file.finding(number, "references", f"there is no file {name}")


def check_unused(files):
    """A function that a header declares must be used somewhere besides its definition."""
    code = {file: cpp.without_comments(file.text) for file in files if file.is_cpp}
    uses = collections.Counter(word for text in code.values() for word in WORD.findall(text))
    defined = collections.Counter(
        name
        for file, text in code.items()
        if not file.is_header
        for name in re.findall(r"^\S[^(=\n]*[ :]([a-z]\w*)\(", text, re.M)
    )
    for file, text in code.items():
        if not file.is_header or file.path.startswith("clients/include/"):
            continue  # the users of the public headers are elsewhere
        for match in FUNCTION.finditer(text):
            if uses[match.group(1)] - defined[match.group(1)] == 1:
                yield file.finding(
                    text.count("\n", 0, match.start(1)) + 1,
                    "references",
                    f"nothing uses {match.group(1)}",
                )
