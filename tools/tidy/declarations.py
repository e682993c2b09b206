# SPDX-License-Identifier: Apache-2.0
"""Compares the layers that the CMake files declare with docs/internals/layers.md.

Usage: python3 -m tidy.declarations BUILD/layers.txt

CMake writes that file (cmake/layers.cmake). It has one line for each layer: its name, and KEY=LIST
for each option of quorate_layer(), separated by tabs. In a release, the compiler's commands must
also have the optimization level that each layer declares.
"""

import fnmatch
import json
import pathlib
import posixpath
import re
import sys

from tidy import layers, tree

ROOT = pathlib.Path(__file__).resolve().parents[2]
KINDS = ("PURE", "WARM", "COLD", "THROWS")
# Each of these folders has a build of its own.
NOT_LAYERS = ("clients/cpp/examples",)


def parse(text):
    """Returns {layer: {option: [values]}}."""
    declared = {}
    for line in text.splitlines():
        layer, *options = line.split("\t")
        pairs = (option.partition("=") for option in options)
        declared[layer] = {key: values.split(";") if values else [] for key, _, values in pairs}
    return declared


def differences(declared, table, folders):
    """Yields a message for each difference. `folders` are those that contain C++ files."""
    built = set(NOT_LAYERS)
    for layer, options in declared.items():
        for subfolder in [".", *options["SUBFOLDERS"], *options["PARTS"]]:
            folder = posixpath.normpath(f"{layer}/{subfolder}")
            built.add(folder)
            if table.unit_of(folder) != layer:
                yield f"{folder} belongs to {layer} in CMake, but not in the table"
        if table.find(layer)[0] == layer:
            yield from _compare_row(layer, options, table, declared)
    for folder in sorted(folders - built):
        yield f"no quorate_layer() names the folder {folder}, so it is not built"
    for name in table.rows:
        if not fnmatch.filter(built, name):
            yield f"the table has a row for {name}, which CMake does not declare"


def _compare_row(layer, options, table, declared):
    _, row = table.find(layer)
    kinds = [kind.lower() for kind in KINDS if options[kind] == ["TRUE"]]
    cells = [
        (layer, "may include", options["DEPENDS"], _expand(row.may_include, layer, declared)),
        (layer, "tests also", options["TEST_DEPENDS"], _expand(row.tests_also, layer, declared)),
        (layer, "libraries", options["LIBRARIES"], row.libraries),
        (layer, "kind", kinds, row.kinds),
    ]
    parts = [f"{layer}/{part}" for part in options["PARTS"]]
    for number, part in enumerate(parts):
        cells += [
            (part, "may include", parts[:number], table.find(part)[1].may_include),
            (part, "kind", ["part"], table.find(part)[1].kinds),
        ]
    for folder, column, in_cmake, in_table in cells:
        for name in sorted(set(in_cmake) ^ set(in_table)):
            where = "CMake" if name in in_cmake else "the table"
            yield f'{folder}, column "{column}": only {where} has {name}'


def _expand(names, layer, declared):
    parent = layer.rpartition("/")[0]
    names = [parent if name == ".." else name for name in names]
    return [name for name in names if "*" not in name] + [
        other for other in declared if layers.pattern_of(other) in names
    ]


def wrong_levels(declared, commands, settings):
    """Yields a message for each target that is compiled with another level than it declares.
    `settings` is the text of CMakeCache.txt."""
    if not re.search(r"^CMAKE_BUILD_TYPE:\w+=(Release)?$", settings, re.M):
        return
    has_profile = re.search(r"^QUORATE_PROFILE:\w+=.", settings, re.M)
    hot = level_of(re.search(r"^CMAKE_CXX_FLAGS_RELEASE:\w+=(.*)", settings, re.M)[1])
    expected = {}
    for layer, options in declared.items():
        target = layer.replace("/", "_")
        expected[target] = hot
        if options["COLD"] == ["TRUE"]:
            expected[target] = "-Og"
        elif options["WARM"] == ["TRUE"] and not has_profile:
            expected[target] = "-O1"
        expected[f"{target}_cases"] = "-Og"
    found = {
        (re.search(r" -o \S*CMakeFiles/([^/]+)\.dir/", command)[1], level_of(command))
        for command in commands
    }
    for target, level in sorted(found):
        if level != expected.get(target, level):
            yield f"{target} is compiled with {level} instead of {expected[target]}"


def level_of(flags):
    """The compiler obeys the last -O."""
    return re.findall(r" (-O\w*)", f" -O0 {flags}")[-1]


def main():
    path = pathlib.Path(sys.argv[1])
    declared = parse(path.read_text())
    table = layers.Table((ROOT / layers.TABLE_FILE).read_text())
    folders = {file.folder for file in tree.all_files(ROOT) if layers.is_layered(file)}
    commands = [
        entry["command"]
        for entry in json.loads(path.with_name("compile_commands.json").read_text())
    ]
    findings = [
        *differences(declared, table, folders),
        *wrong_levels(declared, commands, path.with_name("CMakeCache.txt").read_text()),
    ]
    return "\n".join(f"{layers.TABLE_FILE}: {text}" for text in findings) or None


if __name__ == "__main__":
    sys.exit(main())
