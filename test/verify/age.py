# SPDX-License-Identifier: Apache-2.0
"""./dev verify age: the costs of a cluster must depend on its live data, and not on its history.

docs/reports/verify.md explains the method. The exit code is 1 if a cost has grown.
"""

import argparse
import dataclasses
import json
import pathlib
import sys
import tempfile
import time

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1] / "support"))

from age_kinds import KINDS
from age_run import FULL, RATIO_MAX, SHORT, Comparison, compare_all, runs_of
from cluster import BINARY
from verify import describe_machine, output_of
from verify_report import new_figure, replace_section, table

ROOT = pathlib.Path(__file__).resolve().parents[2]
BEGIN = "<!-- ./dev verify age --publish writes this -->\n"
FIGURES = {
    "idle": "idle, % of a core",
    "request": "request, µs",
    "memory": "memory, MiB",
    "disk": "disk, MiB",
    "descriptors": "descriptors",
    "restart": "restart, s",
}


def describe(comparison):
    digits = {"idle": 1, "restart": 2}.get(comparison.figure, 0)
    return f"{comparison.young:,.{digits}f} → {comparison.old:,.{digits}f}"


def verdict(comparisons):
    if failures := [
        f"{each.kind}, {each.mode}: {FIGURES[each.figure]}: {describe(each)}"
        for each in comparisons
        if each.fails
    ]:
        return "\n- ".join(["**FAILED**", *failures])
    return (
        f"**Passed: with 16 times the objects, each cost stayed within {RATIO_MAX} times, or "
        "within the allowed difference.**"
    )


def table_of(comparisons):
    rows = {}
    for each in comparisons:
        text = f"**{describe(each)}**" if each.fails else describe(each)
        rows.setdefault((each.kind, each.mode), {})[each.figure] = text
    return table(
        ["kind", "objects", *FIGURES.values()],
        [[*row, *(cells.get(figure, "") for figure in FIGURES)] for row, cells in rows.items()],
    )


def plot(comparisons, path):
    judged = [each for each in comparisons if each.is_judged]
    kinds = list(dict.fromkeys(each.kind for each in judged))
    figure = new_figure(11, 1.5 + len(kinds) / 4)
    panels = figure.subplots(1, len(FIGURES), sharey=True)
    for panel, (name, label) in zip(panels, FIGURES.items()):
        for mode, marker in (("retired", "o"), ("idle", "x")):
            points = [each for each in judged if (each.figure, each.mode) == (name, mode)]
            panel.scatter(
                [each.ratio for each in points],
                [kinds.index(each.kind) for each in points],
                marker=marker,
                c=["C3" if each.fails else "C0" for each in points],
            )
        panel.axvline(RATIO_MAX, color="0.3", linestyle=":", lw=1)
        panel.set(title=label.split(",")[0], xlim=(0, None))
    panels[0].set_yticks(range(len(kinds)), kinds)
    panels[0].set_ylim(len(kinds) - 0.5, -0.5)
    figure.supxlabel(
        "cost after 16 N objects, divided by that after N; dots: retired; "
        "crosses: idle; red: failed",
        size="medium",
    )
    figure.savefig(path, metadata={"Date": None})


def report_text(comparisons, commands, image):
    return "\n".join(
        [
            verdict(comparisons) + "\n",
            *(f"- Command: {command}" for command in commands),
            f"- Server: {output_of(BINARY, 'version')}",
            f"- Host: {describe_machine()}\n",
            f"![The growth of each cost with the number of objects]({image})\n",
            table_of(comparisons),
        ]
    )


def parse_arguments():
    parser = argparse.ArgumentParser(prog="./dev verify age", description=__doc__)
    parser.add_argument(
        "kinds", nargs="*", metavar="KIND", help=", ".join(kind.name for kind in KINDS)
    )
    parser.add_argument("--short", action="store_true", help="fewer objects, all in one cluster")
    parser.add_argument(
        "--merge",
        type=pathlib.Path,
        metavar="DIRECTORY",
        default=[],
        action="append",
        help="take the results of the other kinds from earlier runs",
    )
    parser.add_argument(
        "--publish", action="store_true", help="also write into docs/reports/verify.md"
    )
    arguments = parser.parse_args()
    if unknown := set(arguments.kinds) - {kind.name for kind in KINDS}:
        parser.error(f"unknown kinds: {', '.join(sorted(unknown))}")
    return arguments


def measure(arguments, results):
    """Saves the results after each run, so that --merge can complete an interrupted command."""
    saved = {"commands": [], "comparisons": []}
    for earlier in arguments.merge:
        for name, values in json.loads((earlier / "results.json").read_text()).items():
            saved[name] += values
    kinds = [kind for kind in KINDS if kind.name in arguments.kinds or not arguments.kinds]
    form, begun = SHORT if arguments.short else FULL, time.monotonic()
    command = " ".join(["./dev verify age", *["--short"] * arguments.short, *arguments.kinds])
    by_key = {(each["kind"], each["mode"], each["figure"]): each for each in saved["comparisons"]}
    with tempfile.TemporaryDirectory(prefix="quorate-age-") as directory:
        for found in compare_all(directory, runs_of(kinds, form), form):
            minutes = (time.monotonic() - begun) / 60
            failures = ", ".join(each.figure for each in found if each.fails)
            print(
                f"age: {minutes:4.1f} min: {found[0].kind}, {found[0].mode}:",
                f"FAILED: {failures}" if failures else "passed",
                flush=True,
            )
            by_key |= {
                (each.kind, each.mode, each.figure): dataclasses.asdict(each) for each in found
            }
            commands = [
                *saved["commands"],
                f"`{command}`, on {time.strftime('%Y-%m-%d')}, in {minutes:.1f} minutes",
            ]
            (results / "results.json").write_text(
                json.dumps({"commands": commands, "comparisons": list(by_key.values())})
            )
    return [Comparison(**each) for each in by_key.values()], commands


def main():
    arguments = parse_arguments()
    results = ROOT / "build/verify" / time.strftime("age-%Y%m%d-%H%M%S")
    results.mkdir(parents=True)
    comparisons, commands = measure(arguments, results)
    text = report_text(comparisons, commands, "age.svg")
    (results / "report.md").write_text("# Report of ./dev verify age\n\n" + text)
    print(f"{text}\nage: the report is in {results}")
    plot(comparisons, results / "age.svg")
    if arguments.publish:
        plot(comparisons, ROOT / "docs/images/age.svg")
        replace_section(
            ROOT / "docs/reports/verify.md",
            BEGIN,
            report_text(comparisons, commands, "../images/age.svg"),
        )
    return int(any(each.fails for each in comparisons))


if __name__ == "__main__":
    sys.exit(main())
