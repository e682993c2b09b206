# SPDX-License-Identifier: Apache-2.0
"""Rejects Python code that imports a test file."""

import ast


def check(files):
    sources = [file for file in files if file.suffix == ".py"]
    tests = {file.stem for file in sources if file.is_test}
    for file in sources:
        if not any(test in file.text for test in tests):  # most files need no parsing
            continue
        for node in ast.walk(ast.parse(file.text, file.path)):
            for module in tests.intersection(_imported_names(node)):
                yield file.finding(
                    node.lineno,
                    "imports",
                    f"{module} is a test file: move the shared code into a module",
                )


def _imported_names(node):
    if isinstance(node, ast.Import):
        return [alias.name for alias in node.names]
    return [node.module] if isinstance(node, ast.ImportFrom) else []
