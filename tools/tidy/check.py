# SPDX-License-Identifier: Apache-2.0
"""Runs all rules on a source tree."""

from tidy import (
    comments,
    conditions,
    cpp,
    formatting,
    imports,
    joined,
    layers,
    names,
    purity,
    references,
    services,
    sizes,
    system_calls,
    words,
)
from tidy.tree import all_files


def inspect(root):
    """Returns the sorted findings, and the number of files checked."""
    everything = all_files(root)
    files = [file for file in everything if _is_ours(file)]
    table = layers.Table(_text_of(files, layers.TABLE_FILE))
    findings = list(table.findings)
    findings += layers.check_own_headers(files)
    findings += formatting.check(files, root)
    findings += imports.check(files)
    findings += joined.check(files, table)
    findings += references.check_file_names(files)
    findings += references.check_identifiers(everything)
    findings += references.check_unused(files)
    findings += names.check_indexes(files)
    findings += names.check_mutants(files)
    findings += names.check_twins(files)
    findings += services.check(files)
    pairs = _pairs(files)
    for file in files:
        findings += layers.check_file(file, table)
        findings += purity.check_file(file, table, pairs.get(_pair_key(file), ""))
        findings += sizes.check_file(file)
        findings += names.check_file(file, root)
        findings += comments.check_file(file)
        findings += conditions.check_file(file)
        findings += system_calls.check_file(file)
        findings += words.check_file(file)
    return sorted(set(findings)), len(files)


def _is_ours(file):
    return (
        file.is_cpp
        or file.is_transcript
        or file.suffix in (".md", ".py", ".sh")
        or file.name == "CMakeLists.txt"
        or file.path in ("dev", ".ci/run", "tools/pending", "tools/toolchain")
    )


def _text_of(files, path):
    return next((file.text for file in files if file.path == path), "")


def _pair_key(file):
    return file.path[: len(file.path) - len(file.suffix)]


def _pairs(files):
    pairs = {}
    for file in files:
        if file.is_cpp:
            key = _pair_key(file)
            pairs[key] = pairs.get(key, "") + cpp.without_comments(file.text) + "\n"
    return pairs
