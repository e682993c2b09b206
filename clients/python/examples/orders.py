# SPDX-License-Identifier: Apache-2.0
"""A web shop that takes a lock to sell an item, and queues the shipment. Each request is its own
lock owner, so requests exclude each other within a process as well as across processes.

    pip install quorate-client fastapi uvicorn
    QUORATE_NODES=127.0.0.1:8001,127.0.0.1:8002 uvicorn orders:app

    quorate kv put stock/tea 5
    curl -X POST localhost:8000/orders/tea
"""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import timedelta

from fastapi import FastAPI, HTTPException

import quorate
from quorate import aio

db = aio.Client()
shipments = db.queue("shipments")


@asynccontextmanager
async def lifespan(_: FastAPI) -> AsyncIterator[None]:
    async with db:
        yield


app = FastAPI(lifespan=lifespan)


@app.post("/orders/{item}")
async def order(item: str) -> dict[str, int]:
    try:
        async with db.lock(f"stock/{item}", wait=timedelta(seconds=30)) as guard:
            stock = await db.get(f"stock/{item}")
            if stock is None or int(stock.text) == 0:
                raise HTTPException(409, "sold out")
            await db.put(stock.key, str(int(stock.text) - 1), fence=guard)
            return {"order": await shipments.produce(item, fence=guard)}
    except quorate.LockBusy:
        raise HTTPException(429, "too many orders for this item") from None
