# SPDX-License-Identifier: Apache-2.0
"""The table and the verdict of ./dev verify hosts."""

import collections

from verify_report import replace_section

BEGIN = "<!-- ./dev verify hosts --publish writes this -->\n\n"
HUNG_DISK, HUNG_DISK_BOUND = "hung-disk", 15


class Report:
    """The plan maps each row to its title and its bound, and each fault to its title."""

    def __init__(self, plan, events):
        self.plan, self.events = plan, collections.defaultdict(list)
        for event in events:
            self.events[event["kind"]].append(event)

    def pause(self, row, fault):
        """Returns the longest pause in seconds, or None unless it is known for all victims."""
        pauses = [
            event["pauses"][row]
            for event in self.events["pauses"]
            if event["fault"] == fault and row in event["pauses"]
        ]
        return max(pauses) if len(pauses) == len(self.plan["victims"]) else None

    def bound(self, row, fault):
        return HUNG_DISK_BOUND if fault == HUNG_DISK else self.plan["rows"][row]["bound"]

    def failures(self):
        failures = [event["text"] for event in self.events["failure"]]
        if not self.events["finished"]:
            failures.append("the run did not finish")
        for row in self.plan["rows"]:
            for fault, title in self.plan["faults"].items():
                pause, bound = self.pause(row, fault), self.bound(row, fault)
                if pause is not None and pause > bound:
                    failures.append(f"{row}, {title}: a pause of {pause} s exceeds {bound} s")
        return failures

    def verdict(self):
        if failures := self.failures():
            return "**The run failed:**\n" + "".join(f"\n- {failure}" for failure in failures)
        return (
            f"**In {len(self.events['pauses'])} faults, every pause stayed within its bound, and "
            "no acknowledged write was lost.**"
        )

    def text(self):
        plan = self.plan
        remarks = [event["remark"] for event in self.events["checked"] if event["remark"]]
        lines = [
            " ".join([self.verdict(), *remarks]) if not self.failures() else self.verdict(),
            "",
            f"| longest pause in seconds | bound | {' | '.join(plan['faults'].values())} |",
            "|---|" + "--:|" * (1 + len(plan["faults"])),
            *map(self._line, plan["rows"]),
            "",
            f"- Command: `{plan['command']}`, on {plan['date']}",
            f"- Server: {plan['server']}",
            f"- Host: {plan['machine']}",
        ]
        return "\n".join(lines) + "\n\n"

    def publish(self, docs):
        replace_section(docs / "reports/verify.md", BEGIN, self.text())

    def _line(self, row):
        cells = [self._cell(row, fault) for fault in self.plan["faults"]]
        kind = self.plan["rows"][row]
        return f"| {kind['title']} | {kind['bound']} | {' | '.join(cells)} |"

    def _cell(self, row, fault):
        if (pause := self.pause(row, fault)) is None:
            return "**failed**"
        return f"{pause:.1f}" if pause <= self.bound(row, fault) else f"**{pause:.1f}**"
