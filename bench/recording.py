# SPDX-License-Identifier: Apache-2.0
"""Records under which conditions the published figures were measured, and refuses to mix them.

A step is a part of a benchmark that can be repeated alone. Its record has its figures, the commit,
the CPU's model number, and a calibration. The calibration is needed because virtual machines with
the same CPU differ in speed, and because one machine has slow phases.
"""

import collections
import datetime
import hashlib
import json
import os
import pathlib
import platform
import re
import statistics
import subprocess
import sys
import tempfile
import time
import traceback

ROOT = pathlib.Path(__file__).resolve().parent.parent
BINARY = os.environ.get("QUORATE_BINARY") or ROOT / "build/release/quorate"
# The README shows the figures of both files side by side.
ORIGINALS, COMPARISONS = ROOT / "bench/originals/results.json", ROOT / "bench/results.json"
# These files do not affect a measurement: pages, results, tests, and the code of tables and plots.
NOT_CODE = ["docs", "*.md", "bench/*.json", "*/test_*.py", "*/published.py", "*/plots.py"]
CODE = ["--", ".", *(f":!{pattern}" for pattern in NOT_CODE)]
MODEL_FIELDS = "vendor_id|cpu family|model|stepping|CPU implementer|CPU part|CPU revision"
MHZ_MAX_FILE = pathlib.Path("/sys/devices/system/cpu/cpu0/cpufreq/cpuinfo_max_freq")

EQUAL_FACTS = ("commit", "cpu", "machine", "size", "build")
# The largest ratio between the calibrations of two steps. Two of our hosts with the same CPU name
# differed by more than 2 in speed, and a slow phase can halve the speed of one host. The factor for
# the loop rejects both, and is well above the scatter of the medians. Syncs scatter more.
CALIBRATION_FACTORS = {"loop_ms": 1.5, "sync_us": 2}
LOOP_SAMPLES, LOOP_ITERATIONS, SYNC_SAMPLES = 25, 200_000, 300


# ---- the conditions of a step -------------------------------------------------------------------


def current_commit(root=ROOT):
    """Returns the last commit that changed the code, with a hash of any uncommitted changes."""
    git = ["git", "-C", root]
    commit = subprocess.check_output([*git, "log", "-1", "--format=%H", *CODE], text=True)[:9]
    changes = subprocess.check_output([*git, "diff", "HEAD", *CODE])
    return f"{commit}+{hashlib.sha256(changes).hexdigest()[:4]}" if changes else commit


def describe_cpu():
    """The model name alone, such as "AMD EPYC", is the same on many generations of a CPU."""
    first = pathlib.Path("/proc/cpuinfo").read_text().partition("\n\n")[0]
    fields = dict(re.findall(r"^(.*?)\s*: (.*)", first, re.M))
    model = "/".join(value for name, value in fields.items() if re.fullmatch(MODEL_FIELDS, name))
    # A CPU that scales its frequency reports the current one in /proc/cpuinfo.
    mhz = int(MHZ_MAX_FILE.read_text()) / 1000 if MHZ_MAX_FILE.exists() else fields.get("cpu MHz")
    return {
        "machine": f"{os.cpu_count()} cores of {fields.get('model name', platform.machine())}",
        "cpu": f"{model} at {round(float(mhz), -1):,.0f} MHz" if mhz else model,
    }


def seconds_of(function):
    begin = time.perf_counter()
    function()
    return time.perf_counter() - begin


def run_fixed_loop():
    counts = {}
    for number in range(LOOP_ITERATIONS):
        key = number * 7919 % 10_007
        counts[key] = counts.get(key, 0) + 1


class Conditions:
    """Create it before a step, and call calibrate() after each run. The calibration is the median
    of all samples, so a short stall does not change it."""

    def __init__(self, directory, quick):
        self.directory, self.loops, self.syncs = directory, [], []
        self.facts = {
            "date": str(datetime.date.today()),
            "commit": current_commit(),
            **describe_cpu(),
            "size": "quick" if quick else "full",
            "build": "optimized" if pathlib.Path(BINARY).parent.name == "optimized" else "default",
        }
        self.calibrate()

    def calibrate(self):
        os.sync()  # the data of the last run would delay the syncs
        self.loops += [seconds_of(run_fixed_loop) for _ in range(LOOP_SAMPLES)]
        with tempfile.TemporaryFile(dir=self.directory) as file:

            def sync_block():
                os.pwrite(file.fileno(), b"x" * 4096, 0)
                os.fdatasync(file.fileno())

            self.syncs += [seconds_of(sync_block) for _ in range(SYNC_SAMPLES)]

    def describe(self):
        calibration = {
            "loop_ms": round(1e3 * statistics.median(self.loops), 1),
            "sync_us": round(1e6 * statistics.median(self.syncs), 1),
        }
        return self.facts | {"calibration": calibration}


def distinct(steps, fact):
    return " and ".join(sorted({step[fact] for step in steps}))


def machine_of(steps):
    return re.sub(r"\(R\)| Processor", "", distinct(steps, "machine"))


def host_of(steps):
    """Returns a phrase that names the host of these records."""
    machine = machine_of(steps)
    if not all("calibration" in step for step in steps):
        return f"{machine} (its model number and calibration were not recorded)"
    loop, sync = (
        statistics.median(step["calibration"][name] for step in steps)
        for name in CALIBRATION_FACTORS
    )
    return (
        f"{machine} ({distinct(steps, 'cpu')}; {loop:.0f} ms for the calibration loop, and "
        f"{sync:,.0f} µs for a sync)"
    )


# ---- mixtures -----------------------------------------------------------------------------------


def calibration_outliers(steps, figure, factor):
    """Returns the reason for each step outside the largest group that is within the factor."""
    values = {name: step["calibration"][figure] for name, step in steps.items()}
    groups = [
        [value for value in values.values() if low <= value <= low * factor]
        for low in sorted(values.values())
    ]
    usual = max(groups, key=len, default=[])
    return {
        name: f"{figure} is {value}, but {min(usual)} to {max(usual)} in the other steps "
        f"(the limit is a factor of {factor})"
        for name, value in values.items()
        if value not in usual
    }


def deviations(steps, facts=EQUAL_FACTS):
    """Returns the reason for each step that does not belong with most of the others."""
    reasons = {name: "it has no calibration" for name in steps if "calibration" not in steps[name]}

    def remaining():
        return {name: step for name, step in steps.items() if name not in reasons}

    for fact in facts:
        counts = collections.Counter(step[fact] for step in remaining().values())
        usual = max(counts, key=counts.get, default=None)
        reasons |= {
            name: f"{fact} is {step[fact]}, but {usual} in the other steps"
            for name, step in remaining().items()
            if step[fact] != usual
        }
    for figure, factor in CALIBRATION_FACTORS.items():
        reasons |= calibration_outliers(remaining(), figure, factor)
    return reasons


def listed(reasons):
    return "".join(f"\n  {name}: {reason}" for name, reason in reasons.items())


def read_steps(path):
    return json.loads(path.read_text()) if path.exists() else {}


def write_steps(path, steps):
    temporary = path.with_suffix(".new")
    temporary.write_text(json.dumps(steps, indent=1) + "\n")
    temporary.replace(path)


def readme_deviations():
    """Each file is written by its own command, so only a test can refuse this mixture. The two
    have different loads, so one may be quick and the other full."""
    facts = [fact for fact in EQUAL_FACTS if fact != "size"]
    return deviations(read_steps(ORIGINALS) | read_steps(COMPARISONS), facts)


def warn_if_readme_is_mixed():
    if reasons := readme_deviations():
        print(
            "The README's two tables are not yet from one host and one commit. Measure these steps "
            f"with `./dev bench originals` or `./dev bench results`:{listed(reasons)}"
        )


class Recording:
    """The steps of a benchmark. A step is saved in an untracked file when it completes, and reaches
    the tracked file only together with steps of the same conditions."""

    def __init__(self, tracked, saved, names):
        self.tracked, self.saved, self.names = tracked, saved, list(names)
        self.commit = current_commit()

    def current_steps(self):
        """Returns the steps that have been measured with the current code."""
        steps = read_steps(self.tracked) | read_steps(self.saved)
        return {
            name: steps[name]
            for name in self.names
            if steps.get(name, {}).get("commit") == self.commit
        }

    def unfinished(self, names):
        """Returns those of the steps that are missing or deviate."""
        steps = self.current_steps()
        return [name for name in names if name not in steps or name in deviations(steps)]

    def measure(self, names, measure_step):
        """Returns the steps that have failed."""
        begin, failed = time.monotonic(), []
        for number, name in enumerate(names, 1):
            elapsed = datetime.timedelta(seconds=round(time.monotonic() - begin))
            print(f"\n==== step {number} of {len(names)}: {name} ({elapsed} so far)", flush=True)
            try:
                step = measure_step(name)
            except Exception:  # the other steps can still run
                traceback.print_exc()
                failed.append(name)
                continue
            write_steps(self.saved, read_steps(self.saved) | {name: step})
            print(f"==== {name}: {step['calibration']}", flush=True)
        return failed

    def store(self):
        """Writes the tracked file, or exits if a step is missing or deviates."""
        steps = self.current_steps()
        reason = f"it has not been measured at commit {self.commit}"
        reasons = {name: reason for name in self.names if name not in steps} | deviations(steps)
        if reasons:
            sys.exit(
                f"bench: no tracked file was changed, because of these steps:{listed(reasons)}\n"
                f"All figures are kept in {self.saved}. Add --resume to measure only these steps."
            )
        write_steps(self.tracked, steps)


def read_unmixed(tracked):
    """Returns the steps of a tracked file, or exits if they are a mixture."""
    steps = read_steps(tracked)
    if reasons := deviations(steps):
        sys.exit(f"bench: {tracked} mixes hosts or commits:{listed(reasons)}")
    return steps
