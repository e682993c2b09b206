# SPDX-License-Identifier: Apache-2.0
"""The project's linter. It checks layers, sizes, banned constructs and names on every test run.

Each module checks one kind of rule and yields Findings. The layer table is read from
docs/internals/layers.md, so that the page and the check cannot disagree. There is no list of
exceptions, but generated files in a folder named gen/ are skipped.
"""
