# SPDX-License-Identifier: Apache-2.0
"""Runs `quorate test` while nodes and workers are killed."""

import random
import threading
import time


def run_while_processes_die(project, words, fleet, seed, pace=(0.5, 2.0, 1_000)):
    """Returns the results, and how often a node or a worker was killed and restarted.

    The kernel ends a node with the thread that started it, so the tests run on another thread.
    On a busy machine, pytest may take longer to start than the pause between two kills. So the next
    kill waits until another task has ended. `pace` is (shortest pause, longest pause, most kills).
    """
    shortest, longest, most = pace
    chance, kills, results, ended = random.Random(seed), 0, {}, 0
    run = threading.Thread(target=lambda: results.update(project.run(*words)))
    run.start()
    while run.is_alive() and kills < most:
        run.join(chance.uniform(shortest, longest))
        while run.is_alive() and fleet.ended_tasks() <= ended:
            run.join(0.1)
        ended = max(ended, fleet.ended_tasks())
        victim = chance.choice(fleet.workers if kills % 2 else list(fleet.cluster.nodes.values()))
        victim.kill()
        kills += 1
        time.sleep(chance.uniform(0.1, 1.0))
        victim.start()
    run.join()
    return results, kills
