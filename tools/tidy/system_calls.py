# SPDX-License-Identifier: Apache-2.0
"""Rejects new copies of the mechanisms in programs/system, of the parsers and text functions in
base, and of the source of tokens."""

import re

# Each row has a pattern, what to use instead, and the places that implement the mechanism.
# The server cannot include programs/system: it has its own I/O layer, whose threads block all
# signals, and it rotates its audit log.
RULES = [
    (
        r"(?<![\w.>])(?<!\w::)(v?fork|posix_spawnp?|exec[lv]p?e?|popen)\((?!\) \{)|\bstd::system\(",
        "system::Subprocess",
        ("programs/system/",),
    ),
    (
        r"\b(sigprocmask|pthread_sigmask|sigaction|signalfd|sig(timed)?wait(info)?|std::signal)\(",
        "system::StopSignal",
        ("programs/system/", "src/os/", "src/env/thread.h"),
    ),
    (
        r"(?<![\w:])(std::|fs::|std::filesystem::|::)rename(at2?)?\(",
        "system::AtomicFileWriter",
        ("programs/system/", "src/os/", "src/server/access/audit.cc", "src/testing/"),
    ),
    (
        r'(?i)(==|\{|ends_with\() ?"[kmg]i?b"',
        "parse_size()",
        ("src/base/parse.cc", "src/resp/commands/administration.cc"),
    ),
    (r"\bstd::(v?format(_to(_n)?)?|print(ln)?)\(", "str_format()", ("src/base/format.",)),
    (r"\b(strftime|gmtime(_r)?|put_time)\(", "format_utc()", ("src/base/time.cc",)),
    (r'(?i)"0123456789abcdef"[;[]', "hex() or hex_digit()", ("src/base/text.h",)),
    (r'\{"ms", \d', "parse_duration()", ("src/base/parse.cc",)),
    (r"\b(address|node|host)\w*\.rfind\(':'\)", "parse_address()", ("src/base/parse.cc",)),
    (
        r"\btoken_floor\b|\b(Token|Sequence|DeliveryNumber)[({][^;]*\b(index|term)(\b|_)",
        "state::TokenSource",
        ("src/state/",),
    ),
]


def check_file(file):
    if not file.is_cpp or file.is_test:
        return
    for number, line in enumerate(file.lines, 1):
        code = line.partition("// ")[0]
        for pattern, replacement, places in RULES:
            if re.search(pattern, code) and not file.path.startswith(places):
                yield file.finding(number, "system", f"use {replacement}")
