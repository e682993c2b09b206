# SPDX-License-Identifier: Apache-2.0
import asyncio

from channels.exceptions import ChannelFull
from channels_redis.core import RedisChannelLayer
from channels_redis.pubsub import RedisPubSubChannelLayer

import jobs

HOSTS = [[{"host": jobs.HOST, "port": port, "socket_timeout": 60}] for port in jobs.PORTS]


async def chat(kind):
    layers = [kind(hosts=hosts) for hosts in HOSTS]
    members = [(layer, await layer.new_channel()) for layer in layers]
    for layer, channel in members:
        await layer.group_add("room", channel)
    await asyncio.sleep(1)  # the layer does not wait until its subscriptions are confirmed
    for number in range(21):
        await layers[number % 3].group_send("room", {"type": "say", "number": number})
    for layer, channel in members:
        assert [(await layer.receive(channel))["number"] for _ in range(21)] == list(range(21))
    layer, channel = members[0]
    await layer.group_discard("room", channel)
    await layers[1].send(channel, {"type": "bye"})
    assert await layer.receive(channel) == {"type": "bye"}
    for layer in layers:
        await layer.flush()


async def overflow():
    first, second = (RedisChannelLayer(hosts=hosts, capacity=1) for hosts in HOSTS[:2])
    await first.send("narrow", {"type": "one"})
    try:
        await second.send("narrow", {"type": "two"})
    except ChannelFull:
        return
    raise AssertionError("a full channel took a message")


for step in (chat(RedisChannelLayer), chat(RedisPubSubChannelLayer), overflow()):
    asyncio.run(step)
