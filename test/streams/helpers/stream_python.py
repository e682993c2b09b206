# SPDX-License-Identifier: Apache-2.0
"""Parts of scripts that call Python functions."""

import datetime

NUMBERS = "CREATE TABLE t (n BIGINT) WITH (connector = 'generator', values = 'n', rows = {});\n"
BEGIN = datetime.datetime(2026, 1, 1)


def function(head, body, options=""):
    name = head.split("(")[0]
    return (
        f"CREATE FUNCTION {head} LANGUAGE python {options and f'WITH ({options})'} AS $$\n"
        f"import os, sys, time\ndef {name}(x):\n    {body}\n$$;\n"
    )
