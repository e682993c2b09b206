# SPDX-License-Identifier: Apache-2.0
"""Judges the journal of ./dev verify endurance, and writes the report and its plot."""

import collections
import itertools
import math

from verify_report import new_figure, replace_section, table

GROWTH_PERCENT_MAX = 20
BEGIN = "<!-- ./dev verify endurance --publish writes this -->\n"
NODES = ("node 1", "node 2", "node 3")
# Each resource has a label, and the size of the label's unit.
RESOURCES = {
    "memory": ("memory, MiB", 1 << 20),
    "disk": ("disk, MiB", 1 << 20),
    "descriptors": ("descriptors", 1),
}
# Each row has a name, programs, resources and a percentile. Clients and leaderships move between
# the nodes, so they are judged together. That must not hide a leak in a process that never
# restarts. The peak of a single process is a matter of chance: a password check takes a third of a
# node's memory for seconds, and two attempts of a stream job may overlap.
JUDGED = [
    ("largest node, peak", NODES, ["memory", "disk"], 100),
    ("all nodes, peak", NODES, ["descriptors"], 100),
    ("node 1, p90", ["node 1"], ["memory"], 90),
    ("archiver, p90", ["archiver"], RESOURCES, 90),
    ("stream worker, p90", ["stream worker"], RESOURCES, 90),
]
PLOT_POINTS = 270


def percentile(values, percent):
    return sorted(values)[math.ceil(len(values) * percent / 100) - 1] if values else 0


def usage(samples, programs, resource, percent=100):
    # Each node has all data, but the nodes share the connections, which a fault may move to one.
    combine = sum if resource == "descriptors" else max
    return percentile(
        [combine(each["usage"][name].get(resource, 0) for name in programs) for each in samples],
        percent,
    )


def latencies(samples, workload=None):
    """Returns the median, the 99th percentile and the maximum, or None if nothing was written."""
    values = [
        value
        for each in samples
        for name, values in each["latencies"].items()
        if workload in (None, name)
        for value in values
    ]
    return [percentile(values, percent) for percent in (50, 99, 100)] if values else None


def progress(samples, workload):
    return samples[-1]["counts"][workload] - samples[0]["counts"][workload] if samples else 0


class Report:
    def __init__(self, plan, journal):
        self.plan, self.events = plan, collections.defaultdict(list)
        for event in journal:
            self.events[event["kind"]].append(event)
        self.samples = self.events["sample"]
        self.counts = self.samples[-1]["counts"] if self.samples else {}
        thirds = self._samples_by_period(plan["minutes"] * 60 / 3)
        self.middle, self.last = thirds[1], thirds[2]

    def failures(self):
        found = [f"minute {each['at'] / 60:.1f}: {each['text']}" for each in self.events["failure"]]
        if not self.events["finished"]:
            return found or ["the run did not finish"]
        found += [
            f"{name}: the use of {resource} has grown from {middle:,} to {last:,}"
            for name, resource, middle, last in self._thirds()
            if 100 * last > (100 + GROWTH_PERCENT_MAX) * middle
        ]
        # Level peaks prove nothing if the load has faded.
        return found + [
            f"{name} did at most half as much in the last third as in the middle third"
            for name in self.counts
            if 2 * progress(self.last, name) <= progress(self.middle, name)
        ]

    def verdict(self):
        if failures := self.failures():
            return "\n- ".join(["**FAILED**", *failures])
        return (
            f"**Passed: nothing acknowledged was lost in {self.plan['minutes']:g} minutes with "
            f"{len(self.events['fault'])} faults, and the nodes' peaks grew by "
            f"at most {GROWTH_PERCENT_MAX} %.**"
        )

    def slowest_write_between_faults(self):
        """Leaves out the writes that may have overlapped a fault or the recovery from it. A write
        has ended between its sample and the previous one."""
        outages = self._outages()
        return max(
            (
                millis
                for previous, sample in itertools.pairwise(self.samples)
                for values in sample["latencies"].values()
                for millis in values
                if not any(
                    begin <= sample["at"] and previous["at"] - millis / 1000 <= end
                    for _, begin, end in outages
                )
            ),
            default=0,
        )

    def write(self, directory):
        text = "# Report of ./dev verify endurance\n\n" + self.text("endurance.svg")
        (directory / "report.md").write_text(text)
        self.plot(directory / "endurance.svg")

    def publish(self, docs):
        self.plot(docs / "images/endurance.svg")
        replace_section(docs / "reports/verify.md", BEGIN, self.text("../images/endurance.svg"))

    def text(self, image):
        plan = self.plan
        return "\n".join(
            [
                self.verdict() + "\n",
                f"- Command: `./dev verify endurance --minutes {plan['minutes']:g}`, on "
                f"{plan['date']}",
                f"- Server: {plan['server']}",
                f"- Host: {plan['machine']}",
                f"- Slowest write between faults: {self.slowest_write_between_faults():,.0f} ms",
                f"- Checked: {'; '.join(each['text'] for each in self.events['checked']) or '-'}\n",
                f"![Latency, memory, disk and descriptors over time]({image})\n",
                self._resources(),
                self._workloads(),
                self._faults(),
            ]
        )

    def _samples_by_period(self, seconds):
        periods = collections.defaultdict(list)
        for each in self.samples:
            periods[int(each["at"] // seconds)].append(each)
        return periods

    def _thirds(self):
        return [
            (
                name,
                resource,
                usage(self.middle, programs, resource, percent),
                usage(self.last, programs, resource, percent),
            )
            for name, programs, resources, percent in JUDGED
            for resource in resources
        ]

    def _outages(self):
        return [
            (fault["text"], fault["at"], recovered["at"])
            for fault, recovered in zip(self.events["fault"], self.events["recovered"])
        ]

    def _resources(self):
        def row(name, resource, middle, last):
            label, unit = RESOURCES[resource]
            return [
                name,
                label,
                round(middle / unit),
                round(last / unit),
                f"{round(100 * (last / middle - 1)):+} %" if middle else "-",
            ]

        return table(
            ["process", "resource", "middle third", "last third", "change"],
            [row(*each) for each in self._thirds()],
        )

    def _workloads(self):
        def cell(values):
            return " / ".join(f"{value:,.1f}" for value in values) if values else "-"

        return table(
            ["workload", "steps or jobs", "a write in ms: median / p99 / slowest"],
            [
                [name, count, cell(latencies(self.samples, name))]
                for name, count in self.counts.items()
            ],
        )

    def _faults(self):
        seconds = collections.defaultdict(list)
        for name, begin, end in self._outages():
            seconds[name].append(end - begin)
        return table(
            ["fault", "times", "longest time from its start until all replicas caught up"],
            [[name, len(each), f"{max(each):.0f} s"] for name, each in seconds.items()],
        )

    def plot(self, path):
        minutes, figure = self.plan["minutes"], new_figure(11, 9)
        periods = self._samples_by_period(max(2, minutes * 60 / PLOT_POINTS)).values()
        times = [each[-1]["at"] / 60 for each in periods]
        latency, *others = panels = figure.subplots(4, sharex=True)
        points = [latencies(each) or [math.nan] * 3 for each in periods]
        for index, label, color in ((2, "slowest", "0.6"), (1, "p99", "C9"), (0, "median", "0")):
            latency.plot(times, [each[index] for each in points], color=color, label=label, lw=1)
        latency.set(yscale="log", ylabel="latency of writes, ms")
        latency.yaxis.set_major_formatter("{x:,g}")
        for panel, (resource, (label, unit)) in zip(others, RESOURCES.items()):
            for name in (*NODES, "archiver", "stream worker"):
                panel.plot(
                    times,
                    [usage(each, [name], resource) / unit for each in periods],
                    label=name,
                    lw=1,
                )
            panel.set(ylabel=label, ylim=(0, None))
        for panel in panels:
            for _, begin, end in self._outages():
                panel.axvspan(begin / 60, end / 60, color="0.93", lw=0)
            for third in (1, 2, 3):
                panel.axvline(minutes * third / 3, color="0.3", linestyle=":", lw=1)
            panel.legend(loc="upper left", bbox_to_anchor=(1, 1), frameon=False)
        panels[-1].set(
            xlim=(0, None),
            xlabel="minutes; shaded: a fault and the recovery from it; "
            "dotted: the end of each third",
        )
        figure.savefig(path, metadata={"Date": None})
