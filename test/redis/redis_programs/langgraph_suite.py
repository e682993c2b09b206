# SPDX-License-Identifier: Apache-2.0
"""Runs LangGraph's conformance suite on its checkpointer for Valkey, and reads back a long chat."""

import asyncio
import operator
from typing import Annotated, TypedDict

import pytest
from langgraph.checkpoint.conformance.spec.test_delete_thread import ALL_DELETE_THREAD_TESTS
from langgraph.checkpoint.conformance.spec.test_get_tuple import ALL_GET_TUPLE_TESTS
from langgraph.checkpoint.conformance.spec.test_list import ALL_LIST_TESTS
from langgraph.checkpoint.conformance.spec.test_put import ALL_PUT_TESTS
from langgraph.checkpoint.conformance.spec.test_put_writes import ALL_PUT_WRITES_TESTS
from langgraph.graph import START, StateGraph
from langgraph_checkpoint_aws import AsyncValkeySaver, ValkeySaver

URL = "valkey://127.0.0.1:6379"


# The rest of the suite is for optional methods that this checkpointer does not have.
@pytest.mark.parametrize(
    "check",
    [
        *ALL_PUT_TESTS,
        *ALL_PUT_WRITES_TESTS,
        *ALL_GET_TUPLE_TESTS,
        *ALL_LIST_TESTS,
        *ALL_DELETE_THREAD_TESTS,
    ],
)
def test_the_checkpointer_conforms(check):
    async def run():
        async with AsyncValkeySaver.from_conn_string(URL) as saver:
            await saver.client.flushdb()
            await check(saver)

    asyncio.run(run())


class Chat(TypedDict):
    messages: Annotated[list, operator.add]


def test_the_history_of_a_large_chat_can_be_read():
    """Each checkpoint repeats the whole chat, and one MULTI reads them all: more than 20 MB."""
    turns, question, answer = 60, "q" * 2_000, "a" * 2_000
    graph = StateGraph(Chat).add_node("reply", lambda _: {"messages": [answer]})
    thread = {"configurable": {"thread_id": "chat"}}
    with ValkeySaver.from_conn_string(URL) as saver:
        chat = graph.add_edge(START, "reply").compile(checkpointer=saver)
        for _ in range(turns):
            chat.invoke({"messages": [question]}, thread)
        history = list(chat.get_state_history(thread))
    assert len(history) == 3 * turns
    assert history[0].values["messages"] == [question, answer] * turns
