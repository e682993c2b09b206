# SPDX-License-Identifier: Apache-2.0
"""Turns the results of scaling.py into tables, the generated parts of two pages, and a plot."""

import json
import pathlib
import re
import statistics
import textwrap

from published import MESI_RATES
from recording import ROOT, host_of
from results import save_plot

RESULTS = pathlib.Path(__file__).resolve().with_name("scaling.json")
REPORT, GUIDE = ROOT / "docs/reports/capacity.md", ROOT / "docs/guide/growing.md"
PLOT = ROOT / "docs/images/scaling.svg"
BLOCK = re.compile(r"(?<=<!-- \./dev bench scaling writes this -->\n).*?(?=<!-- end -->)", re.S)

SIZES = (3, 5, 7, 9)
RECIPE_GROUPS = 36
# Three times the nodes give the control three times the rate, if the emulation is faithful.
CONTROL_GAIN_MIN, CONTROL_GAIN_IDEAL = 2.3, 3
LOADS = {"locks": "locks", "queues": "queues", "cache": "cache", "set": "`SET`"}
# The rates that the MESI report has published for 3, 5, 7 and 9 nodes.
PUBLISHED = {
    load: MESI_RATES[load.replace("queues", "queue")][1:] for load in LOADS if load != "set"
}
CONTROL = "control: `SET` in Valkey Cluster"
LABELS = {
    **{f"default_{load}": f"{name}, default settings" for load, name in LOADS.items()},
    "direct_queues": "queues, default settings, clients at the leaders",
    **{f"recipe_{load}": f"{name}, by the recipe" for load, name in LOADS.items()},
    **{f"crowded_{load}": f"{name}, by the recipe for 9 nodes" for load, name in LOADS.items()},
    "control": CONTROL,
}


def median(results, row, nodes, figure="per_second"):
    """Returns None if the row was not measured."""
    runs = results["rows"].get(row, {}).get(str(nodes))
    return statistics.median(run[figure] for run in runs) if runs and figure in runs[0] else None


def ratio(value, base):
    return None if value is None or base is None else value / base


def gain(results, row, nodes=9):
    """The base is the same load on three nodes with default settings."""
    base = row if row == "control" else "default_" + row.partition("_")[2]
    return ratio(median(results, row, nodes), median(results, base, 3))


def is_void(results):
    return (gain(results, "control") or CONTROL_GAIN_MIN) < CONTROL_GAIN_MIN


# ---- tables -------------------------------------------------------------------------------------


def shown(value, form):
    return "-" if value is None else form.format(value)


def table(head, lines):
    rule = "|---|" + "--:|" * (len(head) - 1)
    return "\n".join(
        [f"| {' | '.join(head)} |", rule, *(f"| {' | '.join(row)} |" for row in lines)]
    )


def rates_table(results):
    return table(
        ["emulated, thousands a second", *(f"{size} nodes" for size in SIZES), "gain"],
        [
            [
                label,
                *(shown(ratio(median(results, row, size), 1000), "{:.1f}") for size in SIZES),
                shown(gain(results, row, 3 if row.startswith("crowded") else 9), "**{:.1f}**"),
            ]
            for row, label in LABELS.items()
            if row in results["rows"]
        ],
    )


def costs_table(results):
    def cell(row, figure):
        return "; ".join(shown(median(results, row, size, figure), "{:.2f}") for size in (3, 9))

    return table(
        ["for each operation, on 3 and 9 nodes", "forwards", "log entries", "syncs"],
        [
            [label, *(cell(row, figure) for figure in ("forwards", "entries", "syncs"))]
            for row, label in LABELS.items()
            if row in results["rows"] and row.startswith(("default", "direct", "recipe"))
        ],
    )


def others_table(results):
    work = "nodes' worth of work on the query of one task, with five replicas"
    direct = [median(results, "direct_queues", size) for size in (9, 3)]
    figures = {
        "gain of default queues, with clients at the leaders at both sizes": ratio(*direct),
        f"{work}: `bounded` reads": median(results, "bounded_reads", 5, "busy_nodes"),
        "the same with `follower` reads, which are never stale": median(
            results, "follower_reads", 5, "busy_nodes"
        ),
        "replicated commands for each message, at a low rate": median(
            results, "low_rate", 3, "commands"
        ),
        "CPU time of a list of 1,000 tasks, relative to the previous release": median(
            results, "lists", 1, "ratio"
        ),
        "locks in all groups of three nodes, relative to one domain": gain(
            results, "spread_locks", 3
        ),
    }
    lines = [[label, f"{value:.2f}"] for label, value in figures.items() if value is not None]
    return table(["other figures", "median"], lines)


def conditions_of(results):
    runs = "one run" if results["runs"] == 1 else f"the medians of {results['runs']} runs"
    return (
        f"These figures are emulated: each node had one core, slowed down {results['slowdown']} "
        f"times, on a host with {host_of([results])}, without a network delay or TLS. They are "
        f"{runs} of commit {results['commit']}."
    )


def verdict_of(results):
    control = gain(results, "control")
    if control is None:
        return "The control was not measured."
    text = f"The control, Valkey Cluster, gained a factor of {control:.1f}"
    if control > CONTROL_GAIN_IDEAL:
        excess = 100 * (control / CONTROL_GAIN_IDEAL - 1)
        return f"{text}, so the emulation flatters nine nodes by about {excess:.0f} %."
    return f"{text}, where {CONTROL_GAIN_IDEAL} would be ideal."


def note_of(results):
    return textwrap.fill(f"{conditions_of(results)} {verdict_of(results)}", 120)


def report_of(results, plot=None):
    parts = [rates_table(results), note_of(results), plot, costs_table(results)]
    return "\n\n".join(filter(None, [*parts, others_table(results)]))


def summary_of(results):
    """Returns the guide's short table."""
    columns = (("default", 9), ("recipe", 9), ("crowded", 3))
    lines = [
        [name, *(shown(gain(results, f"{kind}_{load}", size), "{:.1f}") for kind, size in columns)]
        for load, name in LOADS.items()
    ]
    head = ["", "9 nodes, nothing else changed", "9 nodes, all steps", "3 nodes, all other steps"]
    return f"{table(head, lines)}\n\n{note_of(results)}"


def pages_of(results):
    """Returns the text of each page, with these results in its generated section."""
    plot = f"![Emulated gains against the number of nodes](../images/{PLOT.name})"
    return {
        path: BLOCK.sub(lambda _, text=text: f"\n{text}\n\n", path.read_text(), 1)
        for path, text in ((REPORT, report_of(results, plot)), (GUIDE, summary_of(results)))
    }


def json_of(results):
    """Each run takes one line."""
    text = json.dumps(results, indent=1)
    return re.sub(r"\{[^{}]*\}", lambda run: json.dumps(json.loads(run[0])), text) + "\n"


# ---- the plot -----------------------------------------------------------------------------------


def draw_load(axes, results, load):
    curves = [
        (f"recipe_{load}", "C0o-", "by the recipe"),
        (f"direct_{load}", "C2o-", "default settings, clients at the leaders"),
        (f"default_{load}", "C1o-", "default settings"),
        (f"crowded_{load}", "C0D", "three nodes with the clients of nine"),
        ("control", "ks:", "control: SET in Valkey Cluster"),
    ]
    for row, style, label in curves:
        if sizes := [*map(int, results["rows"].get(row, ()))]:
            axes.plot(sizes, [gain(results, row, size) for size in sizes], style, label=label)
    if rates := PUBLISHED.get(load):
        gains = [rate / rates[0] for rate in rates]
        axes.plot(SIZES, gains, "x--", color="grey", label="published in the MESI report")
    axes.set(title=LOADS[load].strip("`") + ", emulated", xlabel="nodes", xticks=SIZES)
    axes.grid(alpha=0.3)


def draw_plot(results):
    from matplotlib.figure import Figure  # the gate does not install it

    image = Figure((11, 5.5), layout="constrained")
    panels = dict(zip(LOADS, image.subplots(1, len(LOADS), sharey=True)))
    for load, axes in panels.items():
        draw_load(axes, results, load)
    panels["locks"].set(ylabel="rate, relative to three nodes with default settings")
    panels["locks"].set_ylim(bottom=0)
    image.legend(
        *panels["queues"].get_legend_handles_labels(),
        loc="outside lower center",
        ncols=3,
        frameon=False,
    )
    title = "The gain in throughput from 3 to 9 nodes, under the MESI report's loads and SET"
    image.suptitle(f"{title}\n\n{note_of(results)}", size="medium")
    save_plot(image, PLOT)


def publish(results):
    RESULTS.write_text(json_of(results))
    for path, text in pages_of(results).items():
        path.write_text(text)
    draw_plot(results)
