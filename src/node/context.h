// SPDX-License-Identifier: Apache-2.0
// World and Context: the environment of a node, and the state that all its parts share.
#pragma once

#include <vector>

#include "base/time.h"
#include "env/clock.h"
#include "env/disk.h"
#include "env/net.h"
#include "env/timer.h"
#include "node/cluster_clock.h"
#include "node/counters.h"
#include "node/fiber.h"
#include "node/options.h"
#include "raft/ready.h"
#include "state/registry.h"
#include "wal/wal.h"

namespace quorate::node {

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
