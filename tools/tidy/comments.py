# SPDX-License-Identifier: Apache-2.0
"""A comment block must begin with its subject, not with a word such as "Of" or "Who"."""

import re

HEADLESS = re.compile(
    r"(?:Likewise|Of|Or|What|Whatever|Where|Whether|Which|Who|Whoever|Whom|Whose)\b"
    r"|As\b(?![^.]*,)"
)  # but "As in Redis, the key is kept" is a sentence
COMMENT = re.compile(r"\s*//\s?(.*)")


def check_file(file):
    """Trailing comments are exempt: they may be fragments, such as "of the last poll"."""
    if not file.is_cpp:
        return
    before = None
    for number, line in enumerate(file.lines, 1):
        match = COMMENT.fullmatch(line)
        text = match.group(1) if match else None
        if text and not before and HEADLESS.match(text):
            yield file.finding(
                number, "comments", f'"{" ".join(text.split()[:4])} ...": name the subject first'
            )
        before = None if number == 1 else text  # the first line has the licence
