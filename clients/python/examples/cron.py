# SPDX-License-Identifier: Apache-2.0
"""A job that runs every few seconds on exactly one of the machines that run this program. If the
leader dies, another machine takes over when the lease expires.

    pip install quorate-client
    QUORATE_NODES=127.0.0.1:8001,127.0.0.1:8002 python cron.py 10
"""

import sys
import time

import quorate


def report(db: quorate.Client, election: quorate.Election) -> None:
    """Does the work. The fence rejects the writes of a leader that was paused and has been
    replaced."""
    number = db.increment("report/number", fence=election)
    db.put("report/text", f"report {number} by leader {election.term}", fence=election)
    print(f"report {number}", flush=True)


def lead(db: quorate.Client, election: quorate.Election, every: float) -> None:
    print("waiting to lead", flush=True)
    print(f"leader {election.campaign()}", flush=True)
    while True:
        report(db, election)
        time.sleep(every)


def main(every: float) -> None:
    db = quorate.Client()
    while True:
        try:
            with quorate.LockSession(lease=5) as session:
                lead(db, quorate.Election(session, "report"), every)
        except quorate.Error as error:  # another machine leads, or the cluster does not respond
            print(f"no longer the leader: {error}", flush=True)
            time.sleep(1)


if __name__ == "__main__":
    try:
        main(float(sys.argv[1]) if len(sys.argv) > 1 else 60)
    except KeyboardInterrupt:
        pass
