# SPDX-License-Identifier: Apache-2.0
"""A web application whose sessions and rate limits live in Quorate, so any number of its processes
can serve the same users.

    pip install quorate-client fastapi uvicorn
    QUORATE_NODES=127.0.0.1:8001,127.0.0.1:8002 uvicorn sessions:app

    curl -c cookies -d '{"user":"ada"}' -H 'Content-Type: application/json' localhost:8000/login
    curl -b cookies localhost:8000/me
"""

import json
import secrets
from contextlib import asynccontextmanager
from typing import Annotated, Any
from collections.abc import AsyncIterator

from fastapi import Cookie, Depends, FastAPI, HTTPException, Request, Response
from pydantic import BaseModel

from quorate import aio

SESSION_SECONDS = 30 * 60

# One client for the whole process: its tasks share a pool of connections.
db = aio.Client()


@asynccontextmanager
async def lifespan(_: FastAPI) -> AsyncIterator[None]:
    async with db:
        yield


async def limited(request: Request) -> None:
    """Allows each address a burst of 10 requests, and then 5 per second."""
    address = request.client.host if request.client else "unknown"
    rated = await db.rate_limit(f"requests:{address}", burst=10, tokens=5, period=1)
    if not rated.allowed:
        raise HTTPException(
            429, "too many requests", {"Retry-After": str(int(rated.retry_after) + 1)}
        )


async def session_of(session: Annotated[str, Cookie()] = "") -> dict[str, Any]:
    item = await db.get(f"session:{session}")
    if item is None:
        raise HTTPException(401, "please log in")
    await db.touch(item.key, SESSION_SECONDS)  # each request extends the session
    found: dict[str, Any] = json.loads(item.value)
    return found


Session = Annotated[dict[str, Any], Depends(session_of)]
app = FastAPI(lifespan=lifespan, dependencies=[Depends(limited)])


class Login(BaseModel):
    user: str


@app.post("/login")
async def login(given: Login, response: Response) -> dict[str, str]:
    session = secrets.token_urlsafe(32)
    await db.put(f"session:{session}", json.dumps({"user": given.user}), ttl=SESSION_SECONDS)
    response.set_cookie("session", session, max_age=SESSION_SECONDS, httponly=True, samesite="lax")
    return {"user": given.user}


@app.get("/me")
async def me(session: Session) -> dict[str, Any]:
    return session


@app.post("/logout")
async def logout(response: Response, session: Annotated[str, Cookie()] = "") -> None:
    await db.delete(f"session:{session}")
    response.delete_cookie("session")
