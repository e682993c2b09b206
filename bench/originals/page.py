# SPDX-License-Identifier: Apache-2.0
"""Writes the tables of docs/reports/originals-details.md, each between <!-- NAME --> and
<!-- end -->, and the summary of these results in the README."""

import math
import re
import textwrap

from published import README_MISSES, README_ROWS, TABLES
from recording import ROOT, distinct, host_of

PAGE = ROOT / "docs/reports/originals-details.md"
BLOCK = re.compile(r"<!-- ([\w-]+) -->\n.*?<!-- end -->", re.S)
README = ROOT / "README.md"
SUMMARY = re.compile(r"(?<=<!-- \./dev bench originals writes this -->\n).*?(?=<!-- end -->)", re.S)
BUSY_PERCENT = 10  # kernel threads take a few per cent for the bench's own I/O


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
        if row.better and ours is not None
    }


def cell_of(ours, theirs):
    return ("-" if ours is None else f"**{shown(ours)}**") + f" ({theirs:,})"


def line_of(table, row, figures, busy=()):
    """`busy` has the names of the figures that were measured on a busy machine."""
    cells = {column: cell_of(ours, theirs) for column, ours, theirs in table.cells(row, figures)}
    verdicts = verdicts_of(table, row, figures)
    missed = [column for column, is_met in verdicts.items() if not is_met]
    where = f" ({', '.join(map(table.columns.get, missed))})" if len(missed) < len(verdicts) else ""
    was_busy = any(name in busy for column in missed for name in row.sources(column))
    cause = "; ".join(filter(None, [row.cause, "busy host" * was_busy]))
    verdict = f"**no**{where}{': ' * bool(cause)}{cause}" if missed else "yes" if verdicts else ""
    is_complete = all(ours is not None for _, ours, _ in table.cells(row, figures))
    verdict = verdict if is_complete or missed else "not measured"
    return [row.label, *(cells.get(column, "") for column in table.columns), verdict]


def markdown(head, lines):
    return "".join(
        f"| {' | '.join(map(str, line))} |\n" for line in (head, ["---"] * len(head), *lines)
    )


def row_of(table, start):
    return next(row for row in table.rows if row.what.startswith(start))


def conditions_of(results):
    steps = results.values()
    single = [f"`{name}`" for name, step in results.items() if step["runs"] == 1]
    runs = max(step["runs"] for step in steps)
    exceptions = f", except in the steps {', '.join(single)}, which ran once"
    text = (
        f"The figures are from the {distinct(steps, 'size')} loads and the "
        f"{distinct(steps, 'build')} build of commit {distinct(steps, 'commit')}, on "
        f"{host_of(steps)}. Each is the median of {runs} runs{exceptions * bool(single)}. Other "
        f"programs used at most {max(step['other_load_percent'] for step in steps)} % of the CPUs."
    )
    return textwrap.fill(text, 120, break_on_hyphens=False) + "\n"


def blocks_of(results):
    """Returns all tables, by name."""
    figures = figures_of(results)
    busy = figures_of(
        {name: step for name, step in results.items() if step["other_load_percent"] > BUSY_PERCENT}
    )
    return {
        name: markdown(
            [table.title, *table.columns.values(), "reached"],
            [line_of(table, row, figures, busy) for row in table.rows],
        )
        for name, table in TABLES.items()
    }


def tables_of(results):
    """Returns the tables that have any of these results, without the text of the page."""
    return "\n".join(table for table in blocks_of(results).values() if re.search(r"\*\*\d", table))


def text_of(results):
    """Returns the page with these results in its tables."""
    blocks = blocks_of(results) | {"conditions": conditions_of(results)}
    text = BLOCK.sub(
        lambda found: f"<!-- {found[1]} -->\n\n{blocks.pop(found[1])}\n<!-- end -->",
        PAGE.read_text(),
    )
    assert not blocks, f"{PAGE.name} has no place for {list(blocks)}"
    return text


def readme_line_of(figures, line):
    system, what, unit, (name, start, column), difference = line
    table = TABLES[name]
    [(ours, theirs)] = [
        found[1:] for found in table.cells(row_of(table, start), figures) if found[0] == column
    ]
    measured = "not measured" if ours is None else shown(ours) + unit
    return f"| {system} | {what} | {theirs:,}{unit} | {measured} | {difference} |"


def misses_of(figures):
    """Returns the README's sentence on the published figures that Quorate misses."""
    missed = [
        phrase
        for phrase, name, start in README_MISSES
        if False in verdicts_of(TABLES[name], row_of(TABLES[name], start), figures).values()
    ]
    phrases = ", ".join(missed[:-1]) + ", and " * (len(missed) > 1) + missed[-1]
    return (
        f"Quorate misses [some of the published figures]({PAGE.relative_to(ROOT)}), such as "
        f"{phrases}."
    )


def readme_of(results):
    """Returns the README with these results in its comparison of the five systems."""
    figures = figures_of(results)
    lines = [
        "",
        "| System | Measurement | Document | Quorate | How our measurement differs |",
        "|---|---|--:|--:|---|",
        *(readme_line_of(figures, line) for line in README_ROWS),
        "",
        textwrap.fill(misses_of(figures), 110, break_on_hyphens=False),
    ]
    text, count = SUMMARY.subn(lambda _: "\n".join([*lines, "", ""]), README.read_text(), 1)
    assert count == 1, "the README has no place for the comparison"
    return text
