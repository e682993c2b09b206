# SPDX-License-Identifier: Apache-2.0
"""Compares the layers that the CMake files declare with the layer table of ARCHITECTURE.md.

Usage: python3 -m tidy.declarations BUILD/layers.txt

CMake writes that file (cmake/layers.cmake). It has one line for each layer: its name, and KEY=LIST
for each option of quorate_layer(), separated by tabs.
"""
import fnmatch
import pathlib
import posixpath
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
    cells = [(layer, "may include", options["DEPENDS"], _expand(row.may_include, layer, declared)),
             (layer, "tests also", options["TEST_DEPENDS"],
              _expand(row.tests_also, layer, declared)),
             (layer, "libraries", options["LIBRARIES"], row.libraries),
             (layer, "kind", kinds, row.kinds)]
    parts = [f"{layer}/{part}" for part in options["PARTS"]]
    for number, part in enumerate(parts):
        cells += [(part, "may include", parts[:number], table.find(part)[1].may_include),
                  (part, "kind", ["part"], table.find(part)[1].kinds)]
    for folder, column, in_cmake, in_table in cells:
        for name in sorted(set(in_cmake) ^ set(in_table)):
            where = "CMake" if name in in_cmake else "the table"
            yield f'{folder}, column "{column}": only {where} has {name}'


def _expand(names, layer, declared):
    parent = layer.rpartition("/")[0]
    names = [parent if name == ".." else name for name in names]
    return ([name for name in names if "*" not in name]
            + [other for other in declared if layers.pattern_of(other) in names])


def main():
    declared = parse(pathlib.Path(sys.argv[1]).read_text())
    table = layers.Table((ROOT / layers.TABLE_FILE).read_text())
    folders = {file.folder for file in tree.all_files(ROOT) if layers.is_layered(file)}
    return "\n".join(f"{layers.TABLE_FILE}: {text}"
                     for text in differences(declared, table, folders)) or None


if __name__ == "__main__":
    sys.exit(main())
