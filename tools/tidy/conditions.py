# SPDX-License-Identifier: Apache-2.0
"""Rejects the forms of `?:` that hide a branch in an expression."""

import re

from tidy import cpp

SELF_ASSIGNMENT = re.compile(r"(.+) = .+ \? (?:\1 : .+|.+ : \1)")


def check_file(file):
    if not file.is_cpp or file.is_test:
        return
    for callee, tokens in _expressions(cpp.tokens_of(file.text)):
        marks = [token for token in tokens if token.text == "?"]
        if not marks:
            continue
        if len(marks) > 1:
            purpose = "for more than two cases"
        elif callee == "RETURN_IF_ERROR":
            purpose = "in RETURN_IF_ERROR"
        elif SELF_ASSIGNMENT.fullmatch(" ".join(token.text for token in tokens)):
            purpose = "to assign only in one case"
        else:
            continue
        yield file.finding(marks[0].line, "conditions", f"use if, not ?:, {purpose}")


def _expressions(tokens):
    """Yields the tokens of each statement or argument, with the word before its enclosing bracket.

    A nested pair of brackets is one token. A block ends the statement before it.
    """
    stack = [(0, [])]  # for each open bracket, its position and the current expression
    for at, token in enumerate(tokens):
        opening, current = stack[-1]
        if token.text in cpp.OPEN:
            stack.append((at, []))
        elif token.text in (",", ";"):
            yield tokens[opening - 1].text, current
            stack[-1] = (opening, [])
        elif token.text in cpp.OPEN.values() and len(stack) > 1:
            yield tokens[opening - 1].text, current
            stack.pop()
            _, outer = stack[-1]
            if token.text == "}" and not current and at > opening + 1:
                outer.clear()
            else:
                text = "".join(each.text for each in tokens[opening : at + 1])
                outer.append(cpp.Token(text, token.line))
        else:
            current.append(token)
