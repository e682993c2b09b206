# SPDX-License-Identifier: Apache-2.0
"""Three jobs over page views, which are lines of JSON in a file:

    {"user": 7, "url": "https://shop.example/cart", "millis": 120, "at": "2026-01-01 10:00:03"}

    python stream_jobs.py slow|latency|words views.json result.json [NODES]

With NODES, such as 127.0.0.1:8001, the job runs in that cluster, otherwise on this machine.
"""

import statistics
import sys
import urllib.parse
from datetime import datetime, timedelta
from collections.abc import Iterator

from quorate import streams
from quorate.streams import Row, Stream

SLOW_MILLIS = 500


def page_of(view: Row) -> str:
    return str(urllib.parse.urlsplit(view["url"]).path)


def slow(views: Stream) -> Stream:
    """Map and filter."""
    return views.map(
        lambda view: {"page": page_of(view), "seconds": view["millis"] / 1000},
        {"page": str, "seconds": float},
    ).filter(lambda view: view["seconds"] * 1000 >= SLOW_MILLIS)


def median_millis(views: list[Row]) -> float:
    return float(statistics.median(view["millis"] for view in views))


def latency(views: Stream) -> Stream:
    """Key, window and aggregate."""
    return (
        views.key_by(page_of)
        .window(streams.tumble(timedelta(minutes=1)))
        .aggregate(
            views=streams.count(),
            worst=streams.max("millis"),
            median=streams.apply(median_millis, float),
        )
    )


def search_words(view: Row) -> Iterator[Row]:
    for query in urllib.parse.parse_qs(urllib.parse.urlsplit(view["url"]).query).get("q", []):
        for word in query.split():
            yield {"word": word}


def words(views: Stream) -> Stream:
    """A chain of all steps: what people search for, over the last two minutes."""
    return (
        views.filter(lambda view: page_of(view) == "/search")
        .flat_map(search_words, {"word": str})
        .map(lambda row: {"word": row["word"].casefold()})
        .key_by("word")
        .window(streams.hop(60, 120))
        .aggregate(searches=streams.count())
        .filter("searches > 1")
    )


def main(name: str, source: str, target: str, nodes: str = "") -> None:
    job = streams.Job(name)
    views = job.source(
        "views",
        {"user": int, "url": str, "millis": int, "at": datetime},
        time="at",
        delay=5,
        connector="file",
        path=source,
    )
    steps = {"slow": slow, "latency": latency, "words": words}[name]
    steps(views).sink("result", connector="file", path=target)
    if nodes:
        with job.submit(nodes) as submitted:
            submitted.wait()
    else:
        job.run()


if __name__ == "__main__":
    main(*sys.argv[1:])
