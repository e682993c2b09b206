// SPDX-License-Identifier: Apache-2.0
// World and Context: the environment of a node, and the state that all its parts share.
#pragma once

#include <cstdint>
#include <map>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "base/time.h"
#include "env/clock.h"
#include "env/disk.h"
#include "env/net.h"
#include "env/timer.h"
#include "node/cluster_clock.h"
#include "node/fiber.h"
#include "node/options.h"
#include "raft/ready.h"
#include "state/registry.h"
#include "wal/wal.h"

namespace quorate::node {

// Counters of one node, plain integers on its shard; the metrics page and the benches read them.

struct Counters {
  uint64_t turns = 0;
  uint64_t proposals = 0;
  uint64_t commands_applied = 0;
  uint64_t entries_applied = 0;
  uint64_t messages_sent = 0;
  uint64_t messages_received = 0;
  uint64_t messages_bad = 0;
  uint64_t reads_local = 0;
  uint64_t reads_by_round = 0;
  uint64_t forwarded = 0;
  uint64_t displaced = 0;  // commands whose entry another leader's displaced: once more
  uint64_t repeated = 0;   // commands sent again although they may have been applied
  uint64_t pauses = 0;     // of long commands and trials, until the next turn
  uint64_t speculations = 0;
  uint64_t speculation_micros = 0;  // during which their groups served nobody else
  uint64_t speculations_stopped =
      0;  // commands, by their limit, a client, or the end of the leadership
  uint64_t leader_changes = 0;
  uint64_t snapshots_taken = 0;
  uint64_t snapshots_sent = 0;
  uint64_t snapshots_installed = 0;
  uint64_t log_reads = 0;
  uint64_t holes_found = 0;
  uint64_t halts = 0;              // replicas that could not apply what a newer release had written
  uint64_t start_damages = 0;      // places in log and snapshots that recovery found damaged
  uint64_t replicas_diverged = 0;  // replaced, because their leaders lacked what they had committed
  uint64_t states_unequal = 0;     // a machine that was equal to its leader's is not any more
  uint64_t flush_failures = 0;
  uint64_t stalls = 0;  // ticks put off because the process had stood still
};

// The failures of work that no client waits for, and that is tried again. Nobody would learn of
// them otherwise, so the server shows each kind in its log and as a metric.
struct Retries {
  struct Kind {
    uint64_t count = 0;
    Status last = {};
  };
  // `work` must be a literal.
  void note(std::string_view work, const Status& status) {
    Kind& kind = kinds[work];
    kind = {kind.count + 1, status};
  }

  std::map<std::string_view, Kind> kinds;
};

// The environment of a node. All of it must outlive the node.
struct World {
  env::Clock& clock;
  env::Timer& timer;
  env::Disk& disk;
  env::Net& net;
  const state::Registry& registry;
};

// Time, settings and counters. It leads to no other part, so a test can make one without a node.
struct Context {
  Context(const env::Clock& clock_in, env::Timer& timer_in, const Options& options_in)
      : clock(clock_in), timer(timer_in), options(options_in), now(clock_in.now()) {}

  ClusterClock clock;
  env::Timer& timer;
  const Options& options;
  Instant now;  // as of the last event; good for deadlines, not for leases
  Counters counters;
  Retries retries;
  // Scratch memory for the group whose turn it is, so that thousands of groups need none of their
  // own.
  raft::Ready ready;
  std::vector<wal::Record> records;
  Fibers fibers;
  // The time that immediate reads took in this turn. Beyond a limit, further reads wait for the
  // next turns, so that a client that reads much does not block the node.
  Duration reads_took;
};

}  // namespace quorate::node
