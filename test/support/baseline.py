# SPDX-License-Identifier: Apache-2.0
"""The baseline: the commit at which the formats were frozen. See docs/formats/README.md."""
import pathlib

COMMIT = (pathlib.Path(__file__).resolve().parents[1] / "verify/baseline").read_text().strip()
EXISTS = COMMIT != "none"
SKIP_REASON = "the formats are not frozen yet: test/verify/baseline names no commit"
