# SPDX-License-Identifier: Apache-2.0
"""The entry point through which Apache Flink calls the Python functions of a stream job.

Only Flink imports this module. It asks for the attribute scalar_NAME or table_NAME to get the job's
function NAME. The parameters of the job carry that function and the program that runs it, so this
module need not have the same version as the stream worker.
"""
import base64
import json
from typing import Any, Dict, Iterator, Optional, Tuple

from pyflink.table.udf import ScalarFunction, TableFunction, udf, udtf  # type: ignore


class _Shipped:
    def __init__(self, name: str) -> None:
        self.name = name

    def open(self, context: Any) -> None:
        def parameter(name: str) -> bytes:
            return base64.b64decode(context.get_job_parameter(f"quorate.{name}", None))

        program: Dict[str, Any] = {"__name__": "quorate_program"}
        exec(parameter("program"), program)
        self.call = program["FlinkFunction"](json.loads(parameter(f"function.{self.name}")),
                                             context.get_metric_group().counter("skipped").inc)

    def is_deterministic(self) -> bool:
        return False


class _Scalar(_Shipped, ScalarFunction):  # type: ignore[misc]
    def eval(self, arguments: Optional[str]) -> Any:
        return self.call(arguments)


class _Table(_Shipped, TableFunction):  # type: ignore[misc]
    def eval(self, arguments: Optional[str]) -> Iterator[Tuple[Any]]:
        yield (self.call(arguments),)


def __getattr__(attribute: str) -> Any:
    kind, _, name = attribute.partition("_")
    if kind == "scalar":
        return udf(_Scalar(name), result_type="STRING", name=name)
    if kind == "table":
        return udtf(_Table(name), result_types=["STRING"], name=name)
    raise AttributeError(attribute)
