# SPDX-License-Identifier: Apache-2.0
"""Draws the plots of docs/reports/originals-details.md from the rows of its tables."""

from matplotlib import ticker
from matplotlib.figure import Figure

from published import HIGHER, LOWER, TABLES
from results import save_plot

TITLES = {LOWER: "lower is better", HIGHER: "higher is better", None: "the loads differ"}
# The panels of each image: the table, the numbers of its rows, and the label of the x axis.
IMAGES = {
    "concord": [("concord-latency", (0, 3, 6), "nodes"), ("concord-rate", (0, 1), "nodes")],
    "locust": [
        ("locust-percentiles", (0,), "percentile"),
        ("locust-time", (0,), "seconds since the start"),
    ],
    "coordinator": [
        ("coordinator-latency", (1, 3), "nodes"),
        ("coordinator-rate", (1, 3), "nodes"),
        ("coordinator-failover", (0, 1), "nodes"),
    ],
    "streams": [("streams-latency", (0, 1, 2), "percentile")],
}


def finish(axes, x_label, y_label):
    axes.set(xlabel=x_label, ylabel=y_label)
    axes.set_ylim(0, axes.get_ylim()[1] * 1.05)
    axes.yaxis.set_major_formatter(ticker.StrMethodFormatter("{x:,.10g}"))
    axes.grid(alpha=0.3)
    axes.legend(loc="upper center", bbox_to_anchor=(0.5, -0.2), frameon=False)


def draw_curves(axes, figures, name, numbers, x_label):
    table = TABLES[name]
    rows = [table.rows[number] for number in numbers]
    has_one_original = len({row.published for row in rows if row.published}) == 1
    for at, row in enumerate(rows):
        columns, ours, theirs = zip(*table.cells(row, figures))
        if x_label == "percentile":
            columns = list(table.columns.values())  # evenly spaced, so that the tail is visible
        axes.plot(columns, ours, f"C{at}o-", label=f"measured: {row.label}")
        if row.published and not has_one_original:
            axes.plot(columns, theirs, f"C{at}x--", label=f"published: {row.label}")
        elif row.published and at == 0:
            axes.plot(columns, theirs, "kx--", label="published")
    axes.set_xticks(columns)
    subject = f"{rows[0].what}: " if len(rows) == 1 else ""
    axes.set_title(subject + TITLES[rows[0].better], size="medium")
    finish(axes, x_label, table.title)


def draw_hit_rates(axes, figures):
    table = TABLES["mesi-hits"]
    for row, style in zip(table.rows, ("o-", "x:", "x:", "+:")):  # three of the curves coincide
        skews, ours, _ = zip(*table.cells(row, figures))
        axes.plot([skew / 100 for skew in skews], ours, style, markersize=9, label=row.label)
    axes.axhline(85, color="black", linestyle="--", label="published, for an unknown distribution")
    finish(axes, "skew of the keys (Zipf exponent; 0 is uniform)", table.title)


def draw_routes(axes, figures):
    table = TABLES["locust-routes"]
    _, ours, theirs = zip(*table.cells(table.rows[0], figures))
    for shift, values, label, colour in (
        (-0.2, theirs, "published", "grey"),
        (0.2, ours, "measured", "C0"),
    ):
        if None in values:
            continue
        axes.bar_label(
            axes.bar(
                [at + shift for at in range(len(values))], values, 0.4, label=label, color=colour
            ),
            fmt="%.2g",
        )
    axes.set_xticks(range(len(ours)), [name.replace(" ", "\n") for name in table.columns.values()])
    finish(axes, "route", "mean latency, ms")


def draw_all(figures, folder):
    for name, panels in IMAGES.items():
        image = Figure((10, 4.5), layout="constrained")
        for axes, panel in zip(image.subplots(1, len(panels), squeeze=False)[0], panels):
            draw_curves(axes, figures, *panel)
        save_plot(image, folder / f"originals-{name}.svg")
    for name, draw in (("mesi-hits", draw_hit_rates), ("locust-routes", draw_routes)):
        image = Figure((10, 4.2), layout="constrained")
        draw(image.subplots(), figures)
        save_plot(image, folder / f"originals-{name}.svg")
