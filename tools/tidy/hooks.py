# SPDX-License-Identifier: Apache-2.0
"""Fails the build if a verb has a method that it neither lists as a hook nor calls.

Usage: python3 -m tidy.hooks HEADER...

The compiler compares Verb::hooks with the methods that it can probe for (verb/hooks.h). C++20
cannot enumerate methods, so it misses a misspelled hook that is not listed either.
"""

import pathlib
import re
import sys

from tidy import cpp

STRUCT = re.compile(r"^struct (\w+)[^;{]*\{\n(.*?)^\};", re.M | re.S)
METHOD = re.compile(r"^  (?! )[^=\n(]*[ &*](\w+)\(", re.M)


def unknown_methods(text):
    """Yields the line and a message for each such method."""
    code = cpp.without_comments(text)
    for struct in STRUCT.finditer(code):
        name, body = struct.groups()
        if "Verb kVerb" not in body:
            continue
        known = {"fields", *re.findall(r"\.(\w+) = true\b", body)}
        for method in METHOD.finditer(body):
            if method[1] not in known and len(re.findall(rf"\b{method[1]}\(", body)) == 1:
                yield (
                    code.count("\n", 0, struct.start(2) + method.start()) + 1,
                    f"{name}::{method[1]}() is not in Verb::hooks, and {name} does not call it",
                )


def main():
    texts = {path: pathlib.Path(path).read_text() for path in sys.argv[1:]}
    return (
        "\n".join(
            f"{path}:{line}: error: {message}"
            for path, text in texts.items()
            if "Verb kVerb" in text
            for line, message in unknown_methods(text)
        )
        or None
    )


if __name__ == "__main__":
    sys.exit(main())
