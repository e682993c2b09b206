# SPDX-License-Identifier: Apache-2.0
"""The base class of the blocking clients. The asyncio version is aio/connected.py."""

from typing import TYPE_CHECKING, TypeVar
from collections.abc import Iterator

from .calls import Settings
from .keys import Keys, Options, Pages, split
from .nodes import Nodes
from .transport import Transport

if TYPE_CHECKING:
    from typing import Self

T = TypeVar("T")


class Connected:
    """A client that owns its connections until close() or the end of a `with` block."""

    def __init__(self, nodes: Nodes, options: Options) -> None:
        reading, connecting = split(options)
        self._keys = Keys(reading)
        self._settings = Settings(nodes, connecting)
        self._transport = Transport(self._settings)

    def close(self) -> None:
        self._transport.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _pages(self, pages: Pages[T]) -> Iterator[T]:
        while (call := pages.next_call()) is not None:
            yield from self._transport.ask(call)
