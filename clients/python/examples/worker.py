# SPDX-License-Identifier: Apache-2.0
"""A worker for the queue "mails". Start as many as you like, on any machine; if one dies, another
gets its message when the lease is over. SIGTERM or Ctrl-C lets it finish the current message.

    pip install quorate-client
    QUORATE_NODES=127.0.0.1:8001,127.0.0.1:8002 python worker.py

    quorate queue produce mails ada@example.org
"""

import signal
from types import FrameType

import quorate

stopping = False


def stop(_number: int, _frame: FrameType | None) -> None:
    global stopping
    stopping = True


def send_mail(address: str, number: int) -> None:
    if "@" not in address:
        raise ValueError(f"{address!r} is not an address")
    # A message is delivered again after a crash between the work and ack(). Pass its number to the
    # mail server, or whatever does the work, so that it can detect the duplicate. A dead letter
    # that you redrive gets a new number.
    print(f"mail {number} to {address}", flush=True)


def main() -> None:
    signal.signal(signal.SIGTERM, stop)
    signal.signal(signal.SIGINT, stop)
    with quorate.Queue("mails") as mails:
        while not stopping:
            for message in mails.consume(wait=1, lease=30):
                try:
                    send_mail(message.text, message.id)
                except ValueError as error:
                    # The message is retried until it reaches the queue's delivery limit.
                    print(f"mail {message.id} failed: {error}", flush=True)
                    message.nack(delay=5)
                else:
                    message.ack()


if __name__ == "__main__":
    main()
