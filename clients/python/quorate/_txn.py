# SPDX-License-Identifier: Apache-2.0
"""The parts of a transaction, and its result."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, Literal, Unpack

from ._errors import Error, error_of
from ._types import (
    Condition,
    Duration,
    Item,
    Text,
    condition_fields,
    expiry,
    flag,
    integer,
    item_of,
    not_empty,
    positive_duration,
    put_bytes,
)

type Relation = Literal["=", "!=", "<", ">"]
type OpResult = Item | int | bool | Error | None
type _Row = dict[str, Any]


class Compare:
    """A condition of a transaction. The numbers of a key that does not exist are 0.

    Compare.exists("seat", False)
    Compare.modified("stock", "=", item.modified)
    """

    def __init__(self, key: Text, fields: _Row) -> None:
        self._row = put_bytes(fields, "key", not_empty(key, "the key"))

    @classmethod
    def exists(cls, key: Text, exists: bool = True) -> Compare:
        return cls(key, {"exists": flag(exists, "exists")})

    @classmethod
    def value(cls, key: Text, relation: Relation, value: Text) -> Compare:
        return cls(key, put_bytes({"is": relation}, "value", value))

    @classmethod
    def version(cls, key: Text, relation: Relation, version: int) -> Compare:
        return cls(key, {"is": relation, "version": integer(version, "version")})

    @classmethod
    def created(cls, key: Text, relation: Relation, revision: int) -> Compare:
        return cls(key, {"is": relation, "created": integer(revision, "revision")})

    @classmethod
    def modified(cls, key: Text, relation: Relation, revision: int) -> Compare:
        return cls(key, {"is": relation, "modified": integer(revision, "revision")})


class Op:
    """An operation of a transaction. Each has the arguments and the result of the method of Client
    with the same name, except that the fence belongs to the whole transaction."""

    def __init__(
        self, name: str, key: Text, fields: _Row, read: Callable[[_Row], OpResult]
    ) -> None:
        self._row = put_bytes({"op": name, **fields}, "key", not_empty(key, "the key"))
        self._read = read

    @classmethod
    def get(cls, key: Text) -> Op:
        return cls("get", key, {}, lambda row: item_of(put_bytes(row, "key", key)))

    @classmethod
    def put(
        cls,
        key: Text,
        value: Text,
        *,
        ttl: Duration | None = None,
        keep_ttl: bool = False,
        **condition: Unpack[Condition],
    ) -> Op:
        fields = put_bytes(expiry(ttl, keep_ttl) | _unfenced(condition), "value", value)
        return cls("put", key, fields, lambda row: int(row["version"]))

    @classmethod
    def delete(cls, key: Text, **condition: Unpack[Condition]) -> Op:
        return cls("delete", key, _unfenced(condition), _has_count)

    @classmethod
    def touch(cls, key: Text, ttl: Duration) -> Op:
        return cls("touch", key, {"ttl": positive_duration(ttl, "ttl")}, _has_count)

    @classmethod
    def persist(cls, key: Text) -> Op:
        return cls("touch", key, {"persist": True}, _has_count)

    @classmethod
    def increment(cls, key: Text, by: int = 1, *, ttl: Duration | None = None) -> Op:
        fields = {"by": integer(by, "by"), **expiry(ttl)}
        return cls("increment", key, fields, lambda row: int(row["value"]))

    @classmethod
    def append(cls, key: Text, value: Text) -> Op:
        return cls("append", key, put_bytes({}, "value", value), _length)

    @classmethod
    def set_range(cls, key: Text, offset: int, value: Text) -> Op:
        fields = put_bytes({"offset": integer(offset, "offset")}, "value", value)
        return cls("set_range", key, fields, _length)

    def _result(self, row: _Row) -> OpResult:
        if "error" not in row:
            return self._read(row)
        error = error_of(row["error"]["code"], row["error"]["message"])
        error.reason = row["error"].get("reason")
        if error.reason == "no_such_key" and self._row["op"] in ("get", "touch"):
            return None if self._row["op"] == "get" else False
        return error


@dataclass(frozen=True, kw_only=True)
class TxnResult:
    held: bool  # the comparisons held, so `then` was executed
    revision: int
    # One for each operation that was executed. An operation that fails has its Error here, and the
    # others still take effect.
    answers: list[OpResult]


def txn_body(compare: list[Compare], then: list[Op], otherwise: list[Op]) -> _Row:
    if not all(isinstance(each, Compare) for each in compare):
        raise TypeError("compare must be a list of quorate.Compare")
    if not all(isinstance(each, Op) for each in then + otherwise):
        raise TypeError("then and otherwise must be lists of quorate.Op")
    return {
        "compare": [each._row for each in compare],
        "then": [each._row for each in then],
        "else": [each._row for each in otherwise],
    }


def txn_result(row: Mapping[str, Any], then: list[Op], otherwise: list[Op]) -> TxnResult:
    executed = zip(then if row["held"] else otherwise, row["answers"], strict=True)
    answers = [op._result(answer) for op, answer in executed]
    return TxnResult(held=row["held"], revision=row["revision"], answers=answers)


def _unfenced(condition: Condition) -> _Row:
    if "fence" in condition:
        raise TypeError("pass the fence to txn(), not to one of its operations")
    return condition_fields(condition)


def _has_count(row: _Row) -> bool:
    return bool(row["count"])


def _length(row: _Row) -> int:
    return int(row["bytes"])
