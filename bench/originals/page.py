# SPDX-License-Identifier: Apache-2.0
"""Writes the tables of docs/reports/originals-details.md, each between <!-- NAME --> and
<!-- end -->, and the summary of these results in the README."""

import math
import pathlib
import re
import textwrap

from published import HEADLINES, README_LOSSES, README_ROWS, TABLES

RESULTS = pathlib.Path(__file__).resolve().with_name("results.json")
PAGE = RESULTS.parents[2] / "docs/reports/originals-details.md"
BLOCK = re.compile(r"<!-- ([\w-]+) -->\n.*?<!-- end -->", re.S)
README = RESULTS.parents[2] / "README.md"
SUMMARY = re.compile(r"(?<=<!-- \./dev bench originals writes this -->\n).*?(?=<!-- end -->)", re.S)
BUSY_PERCENT = 10  # kernel threads take a few per cent for the bench's own I/O
UNEXPLAINED = "the cause is not known"


def figures_of(results):
    return {name: value for step in results.values() for name, value in step["figures"].items()}


def shown(value):
    """Rounds to three significant digits."""
    digits = 2 - math.floor(math.log10(abs(value))) if value else 0
    return f"{round(value, digits):,.12g}"


def verdicts_of(table, row, figures):
    """Returns, for each column that is compared, whether Quorate's figure is at least as good."""
    return {
        column: row.better(ours, theirs)
        for column, ours, theirs in table.cells(row, figures)
        if row.better and ours is not None and theirs is not None
    }


def cell_of(ours, theirs):
    published = "" if theirs is None else f" ({theirs:,})"
    return ("-" if ours is None else f"**{shown(ours)}**") + published


def line_of(table, row, figures, busy=()):
    """`busy` has the names of the figures that were measured on a busy machine."""
    cells = [cell_of(ours, theirs) for _, ours, theirs in table.cells(row, figures)]
    verdicts = verdicts_of(table, row, figures)
    missed = [column for column, is_met in verdicts.items() if not is_met]
    where = f" ({', '.join(map(table.columns.get, missed))})" if len(missed) < len(verdicts) else ""
    was_busy = any(name in busy for column in missed for name in row.sources(column))
    cause = "; ".join(filter(None, [row.cause, "busy host" * was_busy])) or UNEXPLAINED
    verdict = f"**no**{where}: {cause}" if missed else "yes" if verdicts else ""
    is_complete = all(ours is not None for _, ours, _ in table.cells(row, figures))
    return [row.label, *cells, verdict if is_complete or missed else "not measured"]


def markdown(head, lines):
    return "".join(
        f"| {' | '.join(map(str, line))} |\n" for line in (head, ["---"] * len(head), *lines)
    )


def row_of(table, start):
    return next(row for row in table.rows if row.what.startswith(start))


def headline_of(table, start, column, figures):
    row = row_of(table, start)
    cells = {each: cell_of(ours, theirs) for each, ours, theirs in table.cells(row, figures)}
    is_met = verdicts_of(table, row, figures).get(column, True)
    if row.value(figures, column) is None:
        return "not measured"
    return cells[column] + ("" if is_met else ": worse")


def headlines_of(system, figures):
    return markdown(
        HEADLINES[system],
        [
            [
                headline_of(TABLES[name], start, column, figures)
                for name, start, column in HEADLINES[system].values()
            ]
        ],
    )


def runs_of(results):
    lines = []
    for system in HEADLINES:
        steps = [step for name, step in results.items() if name.startswith(system)]
        if not steps:
            lines.append([system, "not measured", *[""] * 5])
            continue
        others = max(step["other_load_percent"] for step in steps)
        lines.append(
            [
                system,
                *(
                    ", ".join(sorted({str(step[fact]) for step in steps}))
                    for fact in ("machine", "size", "runs", "commit")
                ),
                f"{sum(step['seconds'] for step in steps)} s",
                f"{others} %" + ": **busy**" * (others > BUSY_PERCENT),
            ]
        )
    return markdown(
        ["system", "host", "mode", "runs", "commit", "took", "other load, in the worst step"], lines
    )


def blocks_of(results):
    """Returns all tables, by name."""
    figures = figures_of(results)
    busy = figures_of(
        {name: step for name, step in results.items() if step["other_load_percent"] > BUSY_PERCENT}
    )
    blocks = {
        name: markdown(
            [table.title, *table.columns.values(), "beaten"],
            [line_of(table, row, figures, busy) for row in table.rows],
        )
        for name, table in TABLES.items()
    } | {"runs": runs_of(results)}
    return blocks | {system: headlines_of(system, figures) for system in HEADLINES}


def tables_of(results):
    """Returns the tables that have any of these results, without the text of the page."""
    return "\n".join(table for table in blocks_of(results).values() if re.search(r"\*\*\d", table))


def text_of(results):
    """Returns the page with these results in its tables."""
    blocks = blocks_of(results)
    text = BLOCK.sub(
        lambda found: f"<!-- {found[1]} -->\n\n{blocks.pop(found[1])}\n<!-- end -->",
        PAGE.read_text(),
    )
    assert not blocks, f"{PAGE.name} has no place for {list(blocks)}"
    return text


def pair_of(figures, name, start, column):
    """Returns our figure and the published one of a cell, as text."""
    table = TABLES[name]
    [(ours, theirs)] = [
        cell[1:] for cell in table.cells(row_of(table, start), figures) if cell[0] == column
    ]
    return {"ours": shown(ours), "theirs": theirs and f"{theirs:,}"}


def readme_of(results):
    """Returns the README with these results in its comparison of the five systems."""
    figures = figures_of(results)
    lines = ["", "| System | Measurement | Published | Quorate |", "|---|---|--:|--:|"]
    for system, what, unit, cell in README_ROWS:
        pair = pair_of(figures, *cell)
        lines.append(f"| {system} | {what} | {pair['theirs']}{unit} | {pair['ours']}{unit} |")
    lines += ["", "These are the main figures that Quorate does not reach:", ""]
    lines += [
        textwrap.fill(
            text.format(**pair_of(figures, *cell)),
            110,
            initial_indent="- ",
            subsequent_indent="  ",
            break_on_hyphens=False,
        )
        for text, cell in README_LOSSES
    ]
    text, count = SUMMARY.subn(lambda _: "\n".join([*lines, "", ""]), README.read_text(), 1)
    assert count == 1, "the README has no place for the comparison"
    return text
