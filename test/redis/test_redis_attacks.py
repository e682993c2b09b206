# SPDX-License-Identifier: Apache-2.0
"""Generated attacks on every command that a node lists, including those of the other services.

The words of an example are repeated up to the limits of a request, or replaced by the largest ones.
This finds work that the connection does without yielding. test/fuzz/attacks_test.cc attacks the
state machine in the same way, with large keys. All times are the processor time of the node's
event loop, so other programs on the machine hardly affect them."""

import concurrent.futures
import contextlib
import dataclasses
import pathlib
import random
import re
import resource
import socket
import struct
import threading

import pytest

from cluster import IS_SANITIZED, STEADY, Cluster
from redis_attacks import (
    BLOCKED_SECONDS_MAX,
    EXTRA_BYTES_MAX,
    SECONDS_MAX,
    examples_of_all_commands,
    expand,
    longest_block,
)
from redis_link import Link
from redis_random import Connection, encoded
from usage import loop_seconds, most_resident, resident

REQUEST_BYTES_MAX = 15 << 20
# The limits of the arguments of data commands, of the other commands, and of Lua's unpack().
WORDS_MAX = {"alone": 1_000_000, "handler": 32_000, "multi": 100, "script": 7_000}
MULTI_COMMANDS_MAX = 10_000
LARGEST = [b"%d" % (2**63 - 1), b"*a" * 2048, b"1" * (8 << 20)]
END = b"the end of the attack"


@dataclasses.dataclass
class Attack:
    example: list
    mode: str

    def request(self):
        once, twice = expand(self.example, 1), expand(self.example, 2)
        count, added = 1, len(twice) - len(once)
        if added:
            room = REQUEST_BYTES_MAX // (100 if self.mode == "multi" else 1) - len(encoded([once]))
            bytes_each = len(encoded([twice])) - len(encoded([once])) + 2 * added
            count = max(1, min((WORDS_MAX[self.mode] - len(once)) // added, room // bytes_each))
        words = expand(self.example, count)
        if self.mode == "script":
            words = [b"eval", b"return redis.call(unpack(ARGV))", b"0", *words]
        request = encoded([words])
        if self.mode != "multi":
            return request
        copies = max(1, min(MULTI_COMMANDS_MAX, REQUEST_BYTES_MAX // len(request)))
        return encoded([[b"multi"]]) + request * copies + encoded([[b"exec"]])

    def __str__(self):
        words = (
            word.decode() if len(word) < 50 else f"({len(word)} bytes)" for word in self.example
        )
        return f"{' '.join(words)} ({self.mode})"


def all_attacks(probe):
    for name, arity, example in examples_of_all_commands(probe):
        plain = [word for word in example if word not in (b"[", b"]")]
        yield from (Attack(plain, mode) for mode in ("multi", "script"))
        if plain != example:
            yield from (Attack(example, mode) for mode in WORDS_MAX)
        for at in range(len(name), len(plain)):
            before, after = plain[:at], plain[at + 1 :]
            if arity < 0:
                repeated = [*before, b"[", plain[at], b"]", *after]
                yield Attack(repeated, random.choice(list(WORDS_MAX)))
            for word in LARGEST:
                yield Attack([*before, word, *after], random.choice(("alone", "multi", "script")))


def converse(link, request):
    """Returns when the request has been answered, or the connection is closed."""

    def send():
        with contextlib.suppress(OSError):
            link.sendall(request + encoded([[b"ping", END]]))

    sender = threading.Thread(target=send)
    sender.start()
    with contextlib.suppress(OSError):
        while (received := link.recv(1 << 20)) and END not in received[-100:]:
            pass
    sender.join()


def measure(node, probe, request, preparation=()):
    """Returns the processor time, the longest block of the loop, and the additional memory. The
    commands of the preparation are sent first, on the same connection."""
    with socket.create_connection(("127.0.0.1", node.resp)) as link:
        for command in preparation:
            converse(link, encoded([command]))
        pathlib.Path(f"/proc/{node.process.pid}/clear_refs").write_text("5")  # resets the peak
        seconds_before, bytes_before = loop_seconds(node), resident(node)
        client = threading.Thread(target=converse, args=(link, request))
        client.start()
        # A command that waits for data never ends, but the node becomes idle.
        blocked = longest_block(node, probe, lambda: not client.is_alive(), 100)
        with contextlib.suppress(OSError):
            link.shutdown(socket.SHUT_RDWR)
        client.join()
    # Closing the connection may cause work too.
    blocked = max(blocked, longest_block(node, probe, lambda: False, 3))
    return loop_seconds(node) - seconds_before, blocked, most_resident(node) - bytes_before


def send_and_wait(node, requests):
    """Sends each request on a connection of its own. Returns the first byte of each reply."""
    with contextlib.ExitStack() as stack:
        links = []
        for request in requests:
            links.append(stack.enter_context(socket.create_connection(("127.0.0.1", node.resp))))
            links[-1].sendall(request)
        return [link.recv(1) for link in links]


def run_attacks(cluster, share, timed):
    node = cluster.start().running()[0]
    probe = Connection(node.resp)
    with probe.socket:
        attacks = list(all_attacks(probe))
        results = []
        for attack in random.sample(attacks, int(len(attacks) * share)):
            extra_max = 0
            # Only a time that is too long in each of three attempts is the attack's fault.
            for _ in range(3 if timed else 1):
                seconds, blocked, extra = measure(node, probe, attack.request())
                extra_max = max(extra_max, extra)
                if blocked < BLOCKED_SECONDS_MAX:
                    break
                assert probe.ask("FLUSHALL") == "+OK"
            results.append((seconds, blocked, extra_max >> 20, str(attack)))
            if timed and (seconds > SECONDS_MAX or blocked > BLOCKED_SECONDS_MAX):
                print(f"too slow: {attack}: {seconds:.2f} s, blocked for {blocked:.2f} s")
            if probe.ask("DBSIZE") > 100_000:
                assert probe.ask("FLUSHALL") == "+OK"
        assert probe.ask("SET after 1") == "+OK"
    worst = [max(results, key=lambda result: result[at]) for at in range(3)]
    print(f"\n{len(results)} attacks. The most seconds, blocked seconds and MiB:", *worst, sep="\n")
    assert worst[2][2] < EXTRA_BYTES_MAX >> 20
    assert not timed or (worst[0][0] < SECONDS_MAX and worst[1][1] < BLOCKED_SECONDS_MAX)


@pytest.fixture
def single(directory, keep):
    with Cluster(directory, count=1, settings={**STEADY, "cluster.partitions": 1}) as made:
        yield made
        keep(made)


def test_the_sample_commands_used_for_attacks_have_valid_syntax(single):
    """The attacks ignore their replies, so they would not notice that they test nothing."""
    node = single.start().running()[0]
    probe = Connection(node.resp)
    with probe.socket:
        examples = [expand(example, 1) for *_, example in examples_of_all_commands(probe)]
    for words in examples:
        with socket.create_connection(("127.0.0.1", node.resp)) as link:
            link.sendall(encoded([words]))
            link.settimeout(0.3)
            with contextlib.suppress(TimeoutError):  # some commands wait for data
                assert not re.match(rb"-ERR (syntax|wrong number|unknown)", link.recv(100)), words


def test_a_node_survives_a_sample_of_the_attacks(single):
    run_attacks(single, 0.005, timed=False)


@pytest.mark.soak
def test_no_attack_takes_too_much_time_or_memory(single):
    run_attacks(single, 1, timed=not IS_SANITIZED)


# ---- extreme numbers -----------------------------------------------------------------------------

# The limits of the integer types, and the largest times that just fit into a finer unit.
EXTREMES = [
    b"%d" % number
    for number in (
        0,
        -1,
        2**31,
        2**32 - 1,
        2**63 // 10**9,
        2**63 // 10**6,
        2**63 // 10**3,
        2**63 - 1,
        -(2**63),
        2**64 - 1,
    )
]


def requests_with_extreme_numbers(probe):
    """Puts each number in the place of each argument, and behind each option that the command's
    summary names."""
    for name, arity, example in examples_of_all_commands(probe):
        if name == [b"client", b"pause"]:
            continue  # it would stop the test
        words = expand(example, 1)
        options = re.findall(rb"\b[A-Z]{2,}\b", probe.ask(f"COMMAND DOCS {name[0].decode()}")[1][1])
        for number in EXTREMES:
            yield from (
                [*words[:at], number, *words[at + 1 :]] for at in range(len(name), len(words))
            )
            yield from ([*words[: abs(arity)], option, number] for option in options if arity < 0)


def test_extreme_numeric_arguments_do_not_crash_a_node(single):
    """Most overflows are only visible under UndefinedBehaviorSanitizer, which stops the node."""
    node = single.start().running()[0]
    probe = Connection(node.resp)
    with probe.socket:
        requests = list(requests_with_extreme_numbers(probe))
        assert b"lock.acquire lock exclusive owner WAIT -1".split() in requests
        for words in requests:
            with socket.create_connection(("127.0.0.1", node.resp)) as link:
                link.sendall(encoded([words]))
                link.settimeout(0.01)  # some commands wait for data
                # Close with a reset, or the sockets in TIME_WAIT would use up the local ports.
                link.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
                with contextlib.suppress(OSError):
                    link.recv(1)
            assert node.running, words
        assert probe.ask("SET after 1") == "+OK"
    print(f"\n{len(requests)} requests")


# ---- the security advisories of Redis and Valkey -------------------------------------------------

FORGED = '"x\\r\\n+FORGED"'
REFUSED_REQUESTS = [
    # CVE-2026-125946: twice this count wraps around to the number of the remaining arguments.
    *(
        f"{command} fields {count - 2**63} {arguments}"
        for command in ("hsetex h", "hgetex h", "hgetdel h", "hexpire h 9")
        for count, arguments in enumerate(("", "f v", "f v g w"))
    ),
    # CVE-2025-67733: a line break in the error of a script would begin a second reply.
    f'eval "error(ARGV[1])" 0 {FORGED}',
    f'eval "error({{err = ARGV[1]}})" 0 {FORGED}',
    f'eval "error(redis.error_reply(ARGV[1]))" 0 {FORGED}',
    f'eval "return redis.call(ARGV[1])" 0 {FORGED}',
    # CVE-2026-125947, CVE-2026-125939 and CVE-2026-25243 need commands that do not exist here.
    "eval \"return redis.call('cluster', 'replicate', 'no', 'one')\" 0",
    "script debug sync",
    "restore h 0 payload",
]


def test_each_request_of_an_advisory_gets_one_error_and_changes_nothing(single):
    with contextlib.closing(Link(single.start().running()[0])) as link:
        for request in REFUSED_REQUESTS:
            link.send(request, "dbsize")
            assert link.read().startswith("-") and link.read() == 0, request


def test_a_length_that_overflows_32_bits_is_refused_before_its_bytes_arrive(single):
    """GHSA-f4q9-j22m-xqq9 and CVE-2026-125941 need an argument of more than 4 GiB."""
    node = single.start().running()[0]
    for words in [b"publish", b"channel"], [b"function", b"restore"]:
        with contextlib.closing(Link(node)) as link:
            start = encoded([[*words, b"x"]]).removesuffix(b"$1\r\nx\r\n")
            link.socket.sendall(start + b"$%d\r\nx\r\n" % (2**32 + 1))
            assert link.read().startswith("-ERR Protocol error"), words


# ---- small requests that meet the large state of earlier requests --------------------------------


def batches(command, count, words_of=lambda number: [b"%d" % number]):
    """Returns commands that have `count` numbered arguments between them."""
    return [
        [
            *command,
            *(
                word
                for number in range(first, min(count, first + 10_000))
                for word in words_of(number)
            ),
        ]
        for first in range(0, count, 10_000)
    ]


def script(source):
    return [b"eval", source, b"0"]


SUBSCRIPTIONS = batches([b"subscribe"], 500_000)
KEYS = batches([b"mset"], 1_000_000, lambda number: [b"%d" % number, b"v"])
TRACKED = [[b"hello", b"3"], [b"client", b"tracking", b"on"], *KEYS, *batches([b"mget"], 1_000_000)]
LONG_KEYS = [
    [
        b"mset",
        *(
            word
            for number in range(first, first + 1_000)
            for word in (b"a" * 4_000 + b"%d" % number, b"v")
        ),
    ]
    for first in range(0, 10_000, 1_000)
]
MEMBERS = batches([b"sadd", b"s"], 1_000_000)
SEQUENCES = {
    "close a subscriber": (SUBSCRIPTIONS, [b"ping"]),
    "unsubscribe from all": (SUBSCRIPTIONS, [b"unsubscribe"]),
    "reset a subscriber": (SUBSCRIPTIONS, [b"reset"]),
    "list the channels": ([[b"hello", b"3"], *SUBSCRIPTIONS], [b"pubsub", b"channels", b"*"]),
    "flush tracked keys": (TRACKED, [b"flushall"]),
    "stop tracking": (TRACKED, [b"client", b"tracking", b"off"]),
    "close a watcher": (batches([b"watch"], 1_000_000), [b"ping"]),
    "repeat a histogram": (
        [[b"get", b"k"]] * 1_000,
        [b"latency", b"histogram", *[b"get"] * WORDS_MAX["handler"]],
    ),
    "list all keys": (KEYS, [b"keys", b"*"]),
    "match long keys": (LONG_KEYS, [b"keys", b"*a" * 2_000 + b"b"]),
    "read a large set": (MEMBERS, [b"smembers", b"s"]),
    "read a large set in a script": (MEMBERS, script(b"return redis.call('smembers', 's')")),
    "undo large copies": (
        [[b"setrange", b"s", b"8388000", b"x"]],
        script(b"while true do redis.pcall('copy', 's', 'd', 'replace') end"),
    ),
    "catch the errors of the budget": (
        [[b"setrange", b"s", b"8388000", b"x"]],
        script(b"while true do redis.pcall('bitop', 'xor', 'd', 's') end"),
    ),
    "compare long strings": (
        [],
        script(b"local s = string.rep('\\0', 2^23) s = s .. s .. s return s < s .. 'x'"),
    ),
    "compare a long string with itself": (
        [],
        script(b"local s = string.rep('\\0', 2^23) s = s .. s .. s return s < s, s < s"),
    ),
    "sort long strings": (
        [],
        script(
            b"local s = string.rep('\\0', 2^23) "
            b"coroutine.wrap(function() table.sort({s .. 'c', s .. 'b', s .. 'a', s}) end)()"
        ),
    ),
    "rehash colliding keys": (
        [],
        script(
            b"local t = {} for i = 1, 1e6 do "
            b"t[struct.unpack('<d', struct.pack('<I4I4', 2^30 - i, 2^30 + i))] = 1 end"
        ),
    ),
}


@pytest.mark.soak
@pytest.mark.parametrize("name", SEQUENCES)
def test_requests_on_adversarial_data_stay_within_time_and_memory_limits(single, name):
    preparation, command = SEQUENCES[name]
    node = single.start().running()[0]
    probe = Connection(node.resp)
    with probe.socket:
        seconds, blocked, extra = measure(node, probe, encoded([command]), preparation)
    print(f"\n{name}: {seconds:.2f} s, blocked for {blocked:.3f} s, {extra >> 20} MiB more")
    assert extra < EXTRA_BYTES_MAX
    assert IS_SANITIZED or (seconds < SECONDS_MAX and blocked < BLOCKED_SECONDS_MAX)


@pytest.mark.soak
def test_publish_is_about_as_fast_with_wildcard_patterns_as_with_literal_ones(single):
    node = single.start().running()[0]
    publish = encoded([[b"publish", b"c" * 60, b"message"]] * 20)
    seconds = {}
    probe = Connection(node.resp)
    with probe.socket:
        for element in b"a", b"?", b"[^a]":
            subscribe = [b"psubscribe", *(b"*%b%d" % (element * 14, n) for n in range(9_000))]
            seconds[element] = measure(node, probe, publish, [[b"hello", b"3"], subscribe])[0]
    print(f"\nseconds for 20 messages: {seconds}")
    assert max(seconds.values()) < 3 * seconds[b"a"]


@pytest.mark.soak
def test_a_snapshot_in_progress_does_not_slow_down_a_large_write(single):
    """Opening a backup starts the snapshot. The keys of database 1 are stored after all sets."""
    preparation = [
        [b"select", b"1"],
        [b"set", b"key", b"v"],
        [b"select", b"0"],
        [b"sadd", b"set", *(b"m%d" % number for number in range(900_000))],
    ]
    request = Attack(b"zdiffstore new 1 set".split(), "multi").request()
    node = single.start().running()[0]
    probe = Connection(node.resp)
    with probe.socket:
        measure(node, probe, encoded([[b"ping"]]), preparation)
        assert not node.client().post("/cluster/backup/open?backup=1&group=1").json()["ready"]
        seconds = measure(node, probe, request)[0]
        seconds_without = measure(node, probe, request)[0]
    print(f"\n{seconds:.2f} s during a snapshot, {seconds_without:.2f} s afterwards")
    assert IS_SANITIZED or seconds < min(SECONDS_MAX, 1.6 * seconds_without)


@pytest.mark.soak
def test_throttled_commands_with_many_keys_do_not_block_the_loop(single):
    """A command that is too small to be throttled must wait if it shares a key with one that is."""

    def delete(first, count):
        return encoded([[b"del", *(b"%d" % number for number in range(first, first + count))]])

    requests = [delete(0, 900_000)] * 4 + [delete(10**6, 95_000)] * 2
    node = single.start().running()[0]
    probe = Connection(node.resp)
    with probe.socket, concurrent.futures.ThreadPoolExecutor() as pool:
        client = pool.submit(send_and_wait, node, requests)
        blocked = longest_block(node, probe, client.done, 10_000)
    assert set(client.result()) == {b":"}
    print(f"\nblocked for {blocked:.3f} s")
    assert IS_SANITIZED or blocked < BLOCKED_SECONDS_MAX


@pytest.mark.soak
def test_reordering_the_commands_behind_a_slow_script_does_not_block_the_loop(single):
    """The leader copies the waiting commands when it lets writes overtake scripts."""
    write = encoded([[b"set", b"key", b"v" * 1_000_000]])  # a larger one would be paced
    requests = [encoded([script(b"while true do end")])] * 3
    requests += [*[write] * 10, encoded([script(b"return redis.call('incr', 'scripts')")])] * 120
    node = single.start().running()[0]
    files_max = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    probe = Connection(node.resp)
    with probe.socket, concurrent.futures.ThreadPoolExecutor() as pool:
        client = pool.submit(send_and_wait, node, requests)
        blocked = longest_block(node, probe, client.done, 10_000)
    # The endless scripts take 15 s in all, so a write can only succeed if it overtakes one.
    assert b"+" in client.result()
    print(f"\nblocked for {blocked:.3f} s")
    assert IS_SANITIZED or blocked < BLOCKED_SECONDS_MAX


@pytest.mark.soak
@pytest.mark.unsanitized
def test_commands_that_wait_for_slow_scripts_use_limited_memory(single):
    """The clients send 2 GB, and disconnect without waiting for their replies."""
    request = encoded([[b"eval_ro", b"while true do end", b"0", b"v" * 1_000_000]])
    node = single.start().running()[0]
    before = resident(node)
    for _ in range(2_000):
        with socket.create_connection(("127.0.0.1", node.resp)) as link:
            with contextlib.suppress(ConnectionError):
                link.sendall(request)
    probe = Connection(node.resp)
    with probe.socket:
        assert probe.ask("SET after 1") == "+OK"
    extra = most_resident(node) - before
    print(f"\n{extra >> 20} MiB more")
    assert extra < EXTRA_BYTES_MAX
