# SPDX-License-Identifier: Apache-2.0
"""Sends the same random commands to Redis and to Quorate. It compares their replies, and at
intervals their notifications and all their keys.

    PYTHONPATH=test/support python test/redis/helpers/redis_random.py SEED COUNT [--family NAME]...
        [--port PORT]

Each module redis_families*.py has FAMILIES, and CONTENTS with the steps that read a key of each
type. A family has pools of words and a list of steps. A step is a template, or a pair of a template
and a judge. In a template,

    GET, 0, *     stand for themselves, as does everything without a lower-case letter, and 'text
    key           is drawn from that pool: a list, or a function of a Random that returns a word or
                  a list of words. All families have the pools of COMMON
    =key          repeats the last word that the step has drawn from that pool
    [ a ]         may be missing; ( a | b ) is one of them; a ... stands one to four times
    a ; b         are two commands
    ! a           is never damaged. Other steps of one command sometimes lose a word, or get a wrong
                  one. That must not make them wait, or depend on the time

Replies must be byte-identical, unless the step has a judge. A judge is a function that takes the
two lists of parsed replies, ours first, and returns whether they agree. Strings are parsed as
bytes; arrays, sets and maps as flat lists; null as None; the rest as integers, or texts like "+OK".
"""

import argparse
import collections
import contextlib
import importlib
import math
import pathlib
import random
import re
import shutil
import socket
import subprocess
import tempfile
import threading
import time

from cluster import STEADY, Cluster, free_port

# Commands on several keys need one partition.
ONE_GROUP = {**STEADY, "cluster.partitions": 1}
DATABASES = (0, 1, 15)
STEPS_PER_PIPELINE = (1, 20, 200, 200)
PIPELINES_PER_CHECK = 10
# The chance that a transaction begins at a step. With the larger one, most batches have several.
TRANSACTION_CHANCES = (0.03, 0.03, 0.5)
# One of these commands is in a tenth of the transactions, and makes EXEC fail.
REFUSED_COMMANDS = ([b"NOSUCH", b"x"], [b"GET"])
DAMAGED = 0.08
WRONG_WORDS = (
    b"x",
    b"-1",
    b"0",
    b"1.5",
    b"01",
    b"+1",
    b" 1",
    b"-0",
    b"9223372036854775808",
    b"-9223372036854775808",
    b"\xff\r\n",
)
# Redis's SORT fails if an earlier command left ERANGE in errno. This no-op command resets errno.
CLEAR_ERRNO = b"ZADD none XX 1.5 a".split()
COMMON = {"key": ["k1", "k2", "k3", "k4", "k5", "k6"], "db": list(DATABASES)}


class Difference(AssertionError):
    pass


# ---- templates ----------------------------------------------------------------------------------


def as_bytes(word):
    return word if isinstance(word, bytes) else str(word).encode()


class Step:
    def __init__(self, entry, pools):
        template, self.judge = (entry, None) if isinstance(entry, str) else entry
        self.may_be_damaged = not template.startswith("!") and " ; " not in template
        self.pools = {**COMMON, **pools}
        self.parts = [
            self.compile(collections.deque(part.split()))
            for part in template.removeprefix("!").split(" ; ")
        ]

    def compile(self, tokens):
        """Consumes tokens up to a closing bracket, and returns a function that appends words."""
        choices = [[]]
        while tokens and (token := tokens.popleft()) not in ("]", ")"):
            if token == "|":
                choices.append([])
            elif token == "...":
                choices[-1].append(repeated(choices[-1].pop(), (1, 1, 2, 3, 4)))
            elif token in ("[", "("):
                inner = self.compile(tokens)
                choices[-1].append(repeated(inner, (0, 1)) if token == "[" else inner)
            else:
                choices[-1].append(self.compile_word(token))

        def append(chance, words, drawn):
            for part in choices[int(chance.random() * len(choices))]:
                part(chance, words, drawn)

        return append

    def compile_word(self, token):
        if token.startswith("'") or token == token.upper():
            literal = token.removeprefix("'").encode()
            return lambda chance, words, drawn: words.append(literal)
        if token.startswith("="):
            return lambda chance, words, drawn: words.append(drawn[token[1:]])
        pool = self.pools[token]
        listed = None if callable(pool) else [as_bytes(word) for word in pool]

        def append(chance, words, drawn):
            if listed:
                words.append(listed[int(chance.random() * len(listed))])
            else:
                made = pool(chance)
                words.extend(map(as_bytes, made if isinstance(made, list) else [made]))
            drawn[token] = words[-1]

        return append

    def commands(self, chance, **drawn):
        commands = [[] for _ in self.parts]
        for part, words in zip(self.parts, commands):
            part(chance, words, drawn)
        if self.may_be_damaged and len(commands[0]) > 1 and chance.random() < DAMAGED:
            words = commands[0]
            at = chance.randrange(1, len(words))
            wrong = chance.choice(WRONG_WORDS)
            words[at : at + 1] = chance.choice(([], [words[at]] * 2, [wrong], [words[at], wrong]))
            words[:] = [word or b"x" for word in words]  # Quorate rejects empty keys
        return [CLEAR_ERRNO, *commands] if commands[0][0].startswith(b"SORT") else commands


def repeated(part, counts):
    def append(chance, words, drawn):
        for _ in range(counts[int(chance.random() * len(counts))]):
            part(chance, words, drawn)

    return append


def load_families(version=(math.inf,)):
    """Leaves out the modules whose REDIS_MIN is above this version of Redis."""
    families, contents = {}, {}
    for path in sorted(pathlib.Path(__file__).parent.glob("redis_families*.py")):
        module = importlib.import_module(path.stem)
        if getattr(module, "REDIS_MIN", ()) > version:
            continue
        for name, (pools, entries) in module.FAMILIES.items():
            families[name] = [Step(entry, pools) for entry in entries]
        for kind, entries in getattr(module, "CONTENTS", {}).items():
            contents.setdefault(kind, []).extend(Step(entry, {}) for entry in entries)
    return families, contents


def random_commands(chance, count, *names):
    families = load_families()[0]
    steps = [step for name in names or families for step in families[name]]
    return [words for step in chance.choices(steps, k=count) for words in step.commands(chance)]


# ---- the protocol -------------------------------------------------------------------------------


def end_of(data, at):
    """Returns the end offset of the reply that starts at `at`, or 0 if it is incomplete."""
    missing = 1
    while missing:
        end = data.find(b"\r\n", at)
        if end < 0:
            return 0
        kind = data[at]
        missing -= 1
        if kind in b"$=" and (size := int(data[at + 1 : end])) >= 0:
            end += size + 2
        elif kind in b"*~>%":
            missing += max(0, int(data[at + 1 : end])) * (2 if kind == ord("%") else 1)
        at = end + 2
    return at if at <= len(data) else 0


def elements(reply):
    at = reply.index(b"\n") + 1
    while at < len(reply):
        begin, at = at, end_of(reply, at)
        yield reply[begin:at]


def parsed(reply):
    if reply.startswith((b"_", b"$-1", b"*-1")):
        return None
    if reply[0] in b"*~>%":
        return [parsed(element) for element in elements(reply)]
    if reply[0] in b"$=":
        return reply[reply.index(b"\n") + 1 : -2]
    return int(reply[1:]) if reply.startswith(b":") else reply[:-2].decode("latin-1")


def scores_as_numbers(reply):
    """Gives equal scores the same text. Redis 7.0 prints more digits, and later versions sometimes
    another last digit. Quorate stores the score -0 as 0, which Redis does in small sets only."""
    score = rb"(?:(,)|(\$)\d+\r\n)(-0|-?\d{17,}|-?\d+\.\d+|-?[\d.]+e[-+]\d+)\r\n"

    def rewritten(found):
        text = repr(float(found[3]) + 0).removesuffix(".0").encode()
        return b",%s\r\n" % text if found[1] else b"$%d\r\n%s\r\n" % (len(text), text)

    return re.sub(score, rewritten, reply)


def encoded(commands):
    return b"".join(
        [
            b"*%d\r\n" % len(words)
            + b"".join([b"$%d\r\n%s\r\n" % (len(word), word) for word in words])
            for words in commands
        ]
    )


class Connection:
    def __init__(self, port):
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=120)
        self.data, self.at = b"", 0

    def receive(self):
        while not (end := end_of(self.data, self.at)):
            more = self.socket.recv(1 << 20)
            if not more:
                raise Difference("a server has closed its connection")
            self.data, self.at = self.data[self.at :] + more, 0
        begin, self.at = self.at, end
        return self.data[begin:end]

    def ask(self, line):
        self.socket.sendall(encoded([line.encode().split()]))
        return parsed(self.receive())


def run_all(port, commands):
    connection = Connection(port)
    with connection.socket:
        connection.socket.sendall(encoded(commands))
        return [connection.receive() for _ in commands]


def version_at(port):
    connection = Connection(port)
    with connection.socket:
        return tuple(map(int, connection.ask("HELLO 2")[3].split(b".")))


# ---- the comparison -----------------------------------------------------------------------------


class Comparison:
    def __init__(self, ports, seed, names=None, with_events=True, keyspace=None):
        """`ports` has the ports of Quorate and of Redis. Both servers are flushed."""
        families, self.contents = load_families(version_at(ports[1]))
        self.families = [families[name] for name in names or families]
        self.chance = random.Random(seed)
        self.servers = [Connection(port) for port in ports]
        self.listeners = [Connection(port) for port in ports if with_events]
        self.past = collections.deque(maxlen=20_000)
        self.compared = 0
        for ours in self.servers[:1] + self.listeners[:1] if keyspace else []:
            assert ours.ask(f"KV.USE {keyspace}") == "+OK"
        for server in self.servers:
            assert server.ask("FLUSHALL") == "+OK"
        for listener in self.listeners:
            assert listener.ask("CONFIG SET notify-keyspace-events EAn") == "+OK"
            listener.ask("PSUBSCRIBE __keyevent@*")

    def run(self, count):
        with contextlib.ExitStack() as stack:
            for connection in self.servers + self.listeners:
                stack.enter_context(connection.socket)
            while self.compared < count:
                self.run_round()
        return self.compared

    def run_round(self):
        """A round uses only a few families, so that their keys can grow."""
        chance = self.chance
        steps = sum(chance.choices(self.families, k=chance.choice((1, 2, 2, 5))), [])
        protocol = chance.choice((2, 3))
        for server in self.servers:
            server.ask(f"HELLO {protocol}")
        for _ in range(PIPELINES_PER_CHECK):
            drawn = [
                (step.commands(chance), step.judge)
                for step in chance.choices(steps, k=chance.choice(STEPS_PER_PIPELINE))
            ]
            self.send(self.grouped(drawn))
        self.compare_events()
        self.compare_contents()
        last = f"SELECT {chance.choice((0, 0, *DATABASES))}"
        self.send_lines(last, *(["FLUSHALL"] if chance.random() < 0.3 else []))

    def grouped(self, drawn):
        """Puts some of the steps into transactions."""
        chance, groups = self.chance, []
        transaction_chance = chance.choice(TRANSACTION_CHANCES)
        while drawn:
            is_atomic = chance.random() < transaction_chance
            size = chance.randint(1, 6) if is_atomic else 1
            drawn, steps = drawn[:-size], drawn[-size:]
            if is_atomic and chance.random() < 0.1:
                steps.insert(chance.randint(0, size), ([chance.choice(REFUSED_COMMANDS)], None))
            groups.append((is_atomic, steps))
        return groups

    def send(self, groups):
        """Each group is (is_atomic, steps), and each step is (commands, judge)."""
        commands = []
        for is_atomic, steps in groups:
            inner = [words for step, _ in steps for words in step]
            commands += [[b"MULTI"], *inner, [b"EXEC"]] if is_atomic else inner
        data = encoded(commands)
        # Send from threads: a server may stop reading until its replies are read.
        senders = [
            threading.Thread(target=server.socket.sendall, args=(data,), daemon=True)
            for server in self.servers
        ]
        for sender in senders:
            sender.start()
        for is_atomic, steps in groups:
            if is_atomic:
                self.compare_transaction(steps)
            else:
                self.compare_steps(steps, [server.receive for server in self.servers])
        for sender in senders:
            sender.join()

    def send_lines(self, *lines):
        self.send([(False, [([line.encode().split()], None) for line in lines])])

    def compare_transaction(self, steps):
        queued = [[b"MULTI"], *(words for step, _ in steps for words in step)]
        self.compare(queued, None, *([each.receive() for _ in queued] for each in self.servers))
        ours, theirs = (server.receive() for server in self.servers)
        if theirs.startswith(b"*") and ours.split(b"\r", 1)[0] == theirs.split(b"\r", 1)[0]:
            self.compare_steps(steps, [elements(ours).__next__, elements(theirs).__next__])
        else:
            self.compare([*queued, [b"EXEC"]], None, [ours], [theirs])

    def compare_steps(self, steps, takers):
        for commands, judge in steps:
            self.compare(commands, judge, *([take() for _ in commands] for take in takers))
            self.past.extend(commands)
            self.compared += len(commands)

    def compare(self, commands, judge, ours, theirs):
        if ours == theirs:
            return
        if commands[0][0].upper().startswith((b"Z", b"BZ")):
            ours, theirs = ([*map(scores_as_numbers, replies)] for replies in (ours, theirs))
            if ours == theirs:
                return
        pairs = [(a[:1], b[:1]) for a, b in zip(ours, theirs) if a != b]
        if (
            judge
            and all(a == b != b"-" for a, b in pairs)
            and judge([*map(parsed, ours)], [*map(parsed, theirs)])
        ):
            return
        self.fail(commands, ours, theirs)

    def fail(self, commands, ours, theirs):
        def shown(lines):
            return "".join(f"    {repr(b' '.join(words))[2:-1]:.300}\n" for words in lines)

        keys = {word for words in commands for word in words[1:3]}
        before = [words for words in self.past if keys.intersection(words[1:3])][-12:]
        raise Difference(
            f"after {self.compared} commands, of which these were the last with its "
            f"keys:\n{shown(before)}the servers differ in\n{shown(commands)}"
            f"Quorate: {ours!r:.2000}\nRedis:   {theirs!r:.2000}"
        )

    def compare_events(self):
        lists = []
        for server, listener in zip(self.servers, self.listeners):
            server.ask("PUBLISH __keyevent@end end")
            events = iter(
                listener.receive,
                encoded([[b"pmessage", b"__keyevent@*", b"__keyevent@end", b"end"]]),
            )
            # Redis stores a key with an expiry in the past, and then expires it.
            lists.append([event for event in events if b"__:expired\r" not in event])
        if lists and lists[0] != lists[1]:
            at = next(
                at for at, (a, b) in enumerate(zip(*(each + [b""] for each in lists))) if a != b
            )
            self.fail(
                [],
                *([parsed(event)[2:] for event in each[max(0, at - 4) : at + 3]] for each in lists),
            )

    def compare_contents(self):
        for db in DATABASES:
            self.send_lines(f"SELECT {db}")
            ours, theirs = (sorted(server.ask("KEYS *")) for server in self.servers)
            if ours != theirs:
                self.fail([[b"KEYS", key] for key in {*ours} ^ {*theirs}], ours, theirs)
            self.servers[1].socket.sendall(encoded([b"TYPE", key] for key in theirs))
            kinds = [parsed(self.servers[1].receive())[1:] for _ in theirs]
            self.send(
                [
                    (
                        False,
                        [
                            (step.commands(self.chance, key=key), step.judge)
                            for key, kind in zip(theirs, kinds)
                            for step in self.contents["any"] + self.contents[kind]
                        ],
                    )
                ]
            )


@contextlib.contextmanager
def real_redis(directory, *flags, program=None):
    """Yields a Redis's port. In Debian's redis-tools, redis-check-rdb is also the server."""
    port = free_port()
    words = [
        "redis-server",
        "--port",
        str(port),
        "--bind",
        "127.0.0.1",
        "--save",
        "",
        "--dir",
        str(directory),
        *flags,
    ]
    with subprocess.Popen(
        words,
        executable=program or shutil.which("redis-check-rdb"),
        stdout=subprocess.DEVNULL,
        env={"LC_ALL": "C"},
    ) as server:
        try:
            while server.poll() is None:
                with contextlib.suppress(ConnectionError):
                    socket.create_connection(("127.0.0.1", port)).close()
                    break
                time.sleep(0.02)
            yield port
        finally:
            server.terminate()


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n\n")[0])
    parser.add_argument("seed", type=int)
    parser.add_argument("count", type=int)
    parser.add_argument("--family", action="append", choices=load_families()[0])
    parser.add_argument("--port", type=int, help="of a node that runs already; it loses all keys")
    parser.add_argument("--no-events", action="store_true", help="do not compare notifications")
    parser.add_argument("--redis", help="the program of another Redis than Debian's")
    options = parser.parse_args()
    with contextlib.ExitStack() as stack:
        directory = stack.enter_context(tempfile.TemporaryDirectory())
        port = options.port
        if not port:
            cluster = stack.enter_context(Cluster(directory, count=1, settings=ONE_GROUP))
            port = cluster.start().nodes[1].resp
        ports = (port, stack.enter_context(real_redis(directory, program=options.redis)))
        begun = time.monotonic()
        count = Comparison(ports, options.seed, options.family, not options.no_events).run(
            options.count
        )
        print(f"{count} commands compared, {count / (time.monotonic() - begun):.0f} a second")


if __name__ == "__main__":
    main()
