# SPDX-License-Identifier: Apache-2.0
"""Draws the plots of docs/reports/originals-details.md from the rows of its tables."""

import collections

from matplotlib import ticker
from matplotlib.figure import Figure

from page import figures_of, row_of
from published import TABLES
from recording import distinct, machine_of
from results import add_titles, save_plot

Image = collections.namedtuple("Image", "title load panels")
# `start` is the start of a row of the table.
Panel = collections.namedtuple("Panel", "title table start unit")
IMAGES = {
    "concord": Image(
        "Writes against the number of nodes: Quorate and Concord",
        "Quorate is embedded in C++, with all nodes in one process, and syncs every write. It has "
        "one caller for the latency, and 4,096 calls in flight for the rate. Concord's rates "
        "appear to be a unit error",
        [
            Panel("Latency of a put (lower is better)", "concord-writes", "put,", "µs"),
            Panel("Rate of puts (higher is better)", "concord-writes", "puts a", "puts a second"),
        ],
    ),
    "locust": Image(
        "Response times under Locust: Quorate and the Locust report",
        "50 users, who pause for 0.5 to 1 s, send to the leader of three nodes for 30 s",
        [
            Panel("Mean by route (lower is better)", "locust-routes", "mean", "ms"),
            Panel("Percentiles (lower is better)", "locust-percentiles", "all routes", "ms"),
        ],
    ),
    "coordinator": Image(
        "Tasks against the number of nodes: Quorate and the coordinator",
        "The coordinator had four vCPUs for each node. Quorate has 50 HTTP clients, and a replica "
        "on each node; its query returns one task",
        [
            Panel("Submissions (higher is better)", "coordinator-rate", "submit", "tasks a second"),
            Panel("Queries (higher is better)", "coordinator-rate", "query", "queries a second"),
            Panel(
                "Leader killed (lower is better)", "coordinator-failover", "failover: the l", "s"
            ),
        ],
    ),
    "streams": Image(
        "Latency of map and filter, exactly once: Quorate and the stream platform's example",
        "One worker and three nodes pass 10,000 records a second from Kafka to Kafka, with a "
        "checkpoint every 200 ms. The consumer does not wait for commits",
        [
            Panel("Default sink (lower is better)", "streams-latency", "map and filter", "ms"),
            Panel("Eager sink (lower is better)", "streams-latency", "the same with", "ms"),
        ],
    ),
}


def draw_panel(axes, figures, panel):
    table = TABLES[panel.table]
    columns, ours, theirs = zip(*table.cells(row_of(table, panel.start), figures))
    places = range(len(columns))
    axes.bar([at - 0.2 for at in places], theirs, 0.4, color="grey", label="published")
    axes.bar([at + 0.2 for at in places], ours, 0.4, color="C0", label="Quorate")
    labels = [table.columns[column].replace("/queue", "").replace(" /", "\n") for column in columns]
    axes.set_xticks(places, labels, size="small")
    axes.set_title(panel.title, size="medium")
    axes.set_ylabel(panel.unit)
    axes.yaxis.set_major_formatter(ticker.StrMethodFormatter("{x:,.10g}"))
    axes.grid(axis="y", alpha=0.3)


def draw_all(results, folder):
    steps = results.values()
    host = (
        f"All of Quorate's nodes and the load share {machine_of(steps)}, so more nodes add no CPU "
        f"(commit {distinct(steps, 'commit')})"
    )
    for name, (title, load, panels) in IMAGES.items():
        image = Figure((10, 4.5), layout="constrained")
        for axes, panel in zip(image.subplots(1, len(panels)), panels):
            draw_panel(axes, figures_of(results), panel)
        image.legend(*axes.get_legend_handles_labels(), loc="outside right center", frameon=False)
        add_titles(image, title, f"{load}. {host}")
        save_plot(image, folder / f"originals-{name}.svg")
