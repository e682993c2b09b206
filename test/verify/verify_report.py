# SPDX-License-Identifier: Apache-2.0
"""Writes the report of ./dev verify, and its plot, from the results of all sessions."""

import collections
import itertools

UNSYNCED = "storage.sync = never"
OMISSIONS = {
    "ext4": "power cuts on ext4",
    "xfs": "power cuts on XFS",
    "uring": "the engine `uring`",
    "network": "partitions, and the control with Valkey",
    "valkey": "the control with Valkey",
}
WORKLOADS = {
    "lists": "transactions on three lists, in `MULTI` and Lua",
    "large": "values of 64 KiB",
    "pops": "`RPUSH` and `BLPOP`",
    "queue": "a queue",
    "lock": "locks",
}
ACTIVITIES = ("writing a snapshot", "receiving a snapshot", "recovering its log", "catching up")
FILES = ("newest segment", "older segment", "snapshot", "identity", "other")
OUTCOMES = {
    "repaired": "found and repaired",
    "refused": "start refused; wiped and rebuilt",
    "unreported": "not reported; replicas equal",
    "defect": "not repaired",
}
BEGIN, END = "<!-- ./dev verify --publish writes this -->\n", "<!-- end -->\n"


def omissions(missing):
    lines = [f"{OMISSIONS[name]}: {why}" for name, why in missing.items()]
    if "ext4" in missing and "xfs" in missing:
        lines.append("both controls, which need power cuts")
    return lines


def problem_of(session):
    lost = sum(each.get("lost", 0) for each in session["rounds"])
    verdicts = collections.Counter(session["not_passed"].values())
    parts = [f"{lost} writes lost"] if lost else []
    parts += [f"{count} histories {name}" for name, count in verdicts.items()]
    return "; ".join(parts + ([session["defect"][:200]] if session["defect"] else []))


def table(head, rows):
    def line(cells):
        return "| " + " | ".join(f"{c:,}" if isinstance(c, int) else c for c in cells) + " |\n"

    return line(head) + "|---" * len(head) + "|\n" + "".join(map(line, rows))


def replace_section(page, begin, text):
    """Replaces the text between the marker `begin` and the next END."""
    before, rest = page.read_text().split(begin)
    page.write_text(before + begin + text + rest[rest.index(END) :])


def new_figure(width, height):
    # The gate tests the reports without their plots, and does not install matplotlib.
    import matplotlib
    from matplotlib.figure import Figure

    matplotlib.rcParams.update(
        {
            "svg.fonttype": "none",
            "svg.hashsalt": "verify",
            "axes.spines.top": False,
            "axes.spines.right": False,
        }
    )
    return Figure(figsize=(width, height), layout="constrained")


class Totals:
    """The results of several sessions, added up."""

    def __init__(self, sessions):
        self.sessions = sessions
        self.defects = [each for each in sessions if each["defect"]]
        self.rounds = [each for session in sessions for each in session["rounds"]]
        self.cuts = [cut for each in self.rounds for cut in each["cuts"]]
        self.damages = [each["damage"] for each in self.rounds if "damage" in each]
        self.lost = sum(each.get("lost", 0) for each in self.rounds)
        self.workloads = collections.defaultdict(collections.Counter)
        for session in sessions:
            for name, counts in session["workloads"].items():
                self.workloads[name].update(counts)
        self.counts = sum(self.workloads.values(), collections.Counter())

    def row(self):
        return [
            len(self.rounds),
            len(self.cuts),
            len(self.damages),
            self.counts["answered"],
            f"**{self.lost:,}**",
            " / ".join(f"{self.counts[n]:,}" for n in ("passed", "violated", "undecided")),
            f"{len(self.defects)} of {len(self.sessions)}",
        ]

    def of_fault(self, fault):
        return [each for each in self.rounds if each["fault"].split(",")[0] == fault]

    def faults(self):
        return sorted({each["fault"].split(",")[0] for each in self.rounds})


class Report:
    def __init__(self, sessions):
        def by_name(is_control):
            names = sorted({each["name"] for each in sessions if each["is_control"] == is_control})
            return {name: Totals([s for s in sessions if s["name"] == name]) for name in names}

        self.runs = [each["run"] for each in sessions]
        self.tested, self.controls = by_name(False), by_name(True)
        self.total = Totals([each for each in sessions if not each["is_control"]])

    def failures(self):
        found = [
            f"{each['name']}, {each['directory']}: {problem_of(each)}"
            for each in self.total.sessions
            if problem_of(each)
        ]
        # A workload without a single success would pass every model. "drained" counts as one.
        found += [
            f"nothing was tested with {about}"
            for name, about in WORKLOADS.items()
            if self.total.workloads[name]["answered"] <= len(self.total.sessions)
        ]
        control = self.controls.get(UNSYNCED, Totals([]))
        if self.total.cuts and not (control.lost and control.counts["violated"]):
            found.append(f"`{UNSYNCED}` showed no loss, so the power cuts prove nothing")
        return found

    def verdict(self):
        omitted = dict.fromkeys(line for run in self.runs for line in omissions(run["missing"]))
        word = "FAILED" if self.failures() else "Incomplete" if omitted else "Passed"
        return "\n".join(
            [
                f"**{word}: {self.total.lost:,} acknowledged writes lost in "
                f"{len(self.total.cuts):,} power cuts and {len(self.total.damages):,} damaged "
                "files.**",
                *(f"- {line}" for line in self.failures()),
                *(f"- Not tested: {line}" for line in omitted),
            ]
        )

    def write(self, directory):
        self.plot(directory / "verify.svg")
        text = "# Report of ./dev verify\n\n" + self.text("verify.svg")
        (directory / "report.md").write_text(text)

    def publish(self, docs):
        self.plot(docs / "images/verify.svg")
        replace_section(docs / "reports/verify.md", BEGIN, self.text("../images/verify.svg"))

    def text(self, image):
        return "\n".join(
            [
                self.verdict() + "\n",
                self._conditions(),
                self._overview(),
                f"![Lost writes, and the time to recover from each fault]({image})\n",
                self._faults(),
                self._cuts(),
                self._damages(),
                self._workloads(),
            ]
        )

    def _conditions(self):
        def values(key, form="{}"):
            return "; ".join(map(form.format, dict.fromkeys(run[key] for run in self.runs)))

        return (
            f"- Command: {values('command', '`{}`')}, on {values('date')}\n"
            f"- Server: {values('server')}\n- Host: {values('machine')}\n"
        )

    def _overview(self):
        rows = [[name, *totals.row()] for name, totals in self.tested.items()]
        rows.append(["**Quorate in total**", *self.total.row()])
        rows += [[f"control: {name}", *totals.row()] for name, totals in self.controls.items()]
        return table(
            [
                "cluster",
                "rounds",
                "power cuts",
                "damaged files",
                "operations",
                "lost writes",
                "histories passed / violated / undecided",
                "sessions stuck or crashed",
            ],
            rows,
        )

    def _faults(self):
        def cell(rounds):
            lost = sum(each.get("lost", 0) for each in rounds)
            return f"{len(rounds):,} / {lost:,}" if rounds else "-"

        columns = {"Quorate": self.total, **self.controls}
        return table(
            ["rounds / writes of these rounds that were lost", *columns],
            [
                [fault, *(cell(totals.of_fault(fault)) for totals in columns.values())]
                for fault in self.total.faults()
            ],
        )

    def _cuts(self):
        def row(name, cuts):
            return [name, sum(c["nodes"] == 1 for c in cuts), sum(c["nodes"] > 1 for c in cuts)]

        return table(
            ["power cuts", "of one node", "of all nodes"],
            [
                row("all", self.total.cuts),
                *(
                    row(
                        f"while a node was {name}",
                        [c for c in self.total.cuts if name in c["during"]],
                    )
                    for name in ACTIVITIES
                ),
            ],
        )

    def _damages(self):
        counts = collections.Counter((each["kind"], each["outcome"]) for each in self.total.damages)
        return table(
            ["damaged file", *OUTCOMES.values()],
            [[kind, *(counts[kind, outcome] for outcome in OUTCOMES)] for kind in FILES],
        )

    def _workloads(self):
        names = ("answered", "unknown", "duplicates", "passed")
        return table(
            [
                "workload",
                "operations",
                "with unknown outcome",
                "delivered again",
                "histories passed",
            ],
            [
                [about, *(self.total.workloads[workload][name] for name in names)]
                for workload, about in WORKLOADS.items()
            ],
        )

    def plot(self, path):
        figure = new_figure(11, 4.2)
        losses, times = figure.subplots(1, 2)
        controls = {f"control: {name}": totals for name, totals in self.controls.items()}
        for name, totals in {"Quorate": self.total, **controls}.items():
            sums = list(itertools.accumulate(each.get("lost", 0) for each in totals.rounds))
            if sums:
                losses.step(
                    range(1, len(sums) + 1),
                    sums,
                    where="post",
                    linewidth=2,
                    label=f"{name}: {totals.lost:,} lost",
                )
        losses.set(
            xscale="log",
            xlabel="rounds, each with one fault",
            ylabel="acknowledged writes lost, cumulative",
            title="Lost writes",
        )
        losses.set_yscale("symlog", linthresh=1, linscale=0.5)
        losses.set_ylim(-0.4, 30 * max(1, self.total.lost, *(t.lost for t in controls.values())))
        losses.legend(loc="upper left", frameon=False)
        faults = self.total.faults()
        if faults:
            times.boxplot(
                [
                    [
                        max(0.01, each["seconds_to_recover"])
                        for each in self.total.of_fault(fault)
                        if "seconds_to_recover" in each
                    ]
                    for fault in faults
                ],
                tick_labels=faults,
                orientation="horizontal",
                whis=(0, 100),
                label="median; box: quartiles; line: whole range",
            )
            times.legend(loc="upper center", bbox_to_anchor=(0.45, -0.15), frameon=False)
        times.set(
            xscale="log",
            title="Recovery of Quorate",
            xlabel="seconds until all replicas have caught up",
        )
        times.xaxis.get_major_locator().set_params(subs=(1, 2, 5))
        for axis in (losses.xaxis, losses.yaxis, times.xaxis):
            axis.set_major_formatter("{x:,g}")
            axis.set_minor_formatter("")  # on a short logarithmic axis, these labels overlap
        figure.savefig(path, metadata={"Date": None})
