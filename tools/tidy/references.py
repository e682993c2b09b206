# SPDX-License-Identifier: Apache-2.0
"""Finds references to files that do not exist, and functions that are never used."""
import collections
import re

from tidy import cpp

FILE_NAME = re.compile(r"(?<![\w/.*<-])(\w[\w/]*\.(?:h|cc|md))\b(?![.>]\w)")
WORD = re.compile(r"\w+")
# The declaration or definition of a function, at the start of a line of a header.
FUNCTION = re.compile(r"^ *(?:\[\[nodiscard\]\] )?(?!return\b|else\b|co_|new\b)"
                      r"[\w:<>, ]*[\w>][*&]* ([a-z]\w*)\(", re.M)


def check_file_names(files):
    """A file that a C++ comment names must exist. Any suffix of its path is accepted."""
    ends = {"/".join(file.path.split("/")[at:])
            for file in files for at in range(file.path.count("/") + 1)}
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
        name for file, text in code.items() if not file.is_header
        for name in re.findall(r"^\S[^(=\n]*[ :]([a-z]\w*)\(", text, re.M))
    for file, text in code.items():
        if not file.is_header or file.path.startswith("clients/include/"):
            continue  # the users of the public headers are elsewhere
        for match in FUNCTION.finditer(text):
            if uses[match.group(1)] - defined[match.group(1)] == 1:
                yield file.finding(text.count("\n", 0, match.start(1)) + 1, "references",
                                   f"nothing uses {match.group(1)}")
