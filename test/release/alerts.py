# SPDX-License-Identifier: Apache-2.0
"""The location of the alerting rules."""

import pathlib

RULES = pathlib.Path(__file__).resolve().parents[2] / "deploy/prometheus/alerts.yaml"
