// SPDX-License-Identifier: Apache-2.0
// The settings with which a node starts. The defaults suit three small machines.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/ids.h"
#include "base/time.h"
#include "coherence/lines.h"
#include "coherence/rules.h"
#include "raft/types.h"
#include "state/machine.h"
#include "wal/wal.h"

namespace quorate::node {

// CacheOptions: the settings of a node's cache.

using TouchedKeys = coherence::TouchedLines;

struct CacheOptions {
  // The rules for answers that other nodes may cache. None: caching is off.
  coherence::Rules rules;
  // If not null, other threads of the program read this node's memory. Then it also caches the
  // answers of groups that it leads.
  coherence::Exclusion* shared = nullptr;

  // Returns the keys that a command may change. Without rules, these are all keys.
  [[nodiscard]] TouchedKeys touched_by(state::ServiceId service, std::string_view body) const {
    TouchedKeys touched{.everything = rules.empty()};
    rules.add_touched(service, body, touched);
    return touched;
  }
};

struct Peer {
  NodeId id;
  std::string address;       // "host:port" for node-to-node frames
  std::string http_address;  // told to clients; may be empty
  std::string resp_address;
};

// The work of one service's requests that their size does not show, in bytes (pacer.h). The
// functions that see only the bytes must be quick: they are asked about every request. Except for
// a search, an estimate may meet a command that has paused, and must only look up single records.
struct Costs {
  using Test = bool (*)(std::string_view request);
  using Estimate = uint64_t (*)(std::string_view request, const state::Hosted& machine, Stamp now);

  state::ServiceId service;
  Test may_copy;
  Estimate copied_by;  // the present values that each replica has to copy for a command
  Test may_read_much;
  Test is_search;    // read_by() has to walk through a range
  Estimate read_by;  // the values in the answer to a query
};

struct Options {
  NodeId id;
  // The nodes that a new cluster is born with, this one among them. Ignored by a data directory
  // that already belongs to a cluster.
  std::vector<Peer> initial;
  // A node that is to found a cluster alone listens for so long whether others know an older one:
  // the one that this node founded before it lost its directory.
  Duration lone_founder_listens;
  // Instead of being born: ask these nodes to be taken into their cluster.
  std::vector<std::string> seeds;
  uint64_t cluster_id = 1;
  uint32_t groups = 12;
  // The first so many groups hold the keys of the default keyspace. Zero: all of them.
  uint32_t partitions = 0;
  uint32_t replication_factor = 3;
  // The version of this program, which the data directory names; empty: it does not.
  std::string program;
  raft::Options raft;  // id, priority and seed are set per group
  wal::Options wal;
  std::string snapshot_directory = "snapshots";
  // A group is snapshotted when its log has grown by this, or by the machine's size if that is
  // larger. So the log that a restart replays is never much longer than the state.
  uint64_t snapshot_log_bytes = 64ull * 1024 * 1024;
  // How much of the machine's size the log must reach as well. The simulator says 0, so that small
  // machines are snapshotted often.
  uint64_t snapshot_machine_percent = 100;
  // Written or restored per step of the loop: bounds how long neighbours wait.
  size_t snapshot_step_bytes = 128 * 1024;
  // Applied per group and turn, for the same reason.
  size_t apply_step_bytes = 4 * 1024 * 1024;
  // A long command pauses after so many breaths, even if the turn has time left. In the simulator,
  // time does not pass during a turn.
  uint32_t yield_points_per_turn = UINT32_MAX;
  // If at least so many groups have something to do at once, they are handled in blocks, so that
  // the data of a block fits into the second-level cache of a processor.
  size_t crowd = 128;
  size_t block = 64;
  CacheOptions cache;
  // Without them, requests are paced by their size alone.
  std::optional<Costs> costs;
  // A replica that has long been without a leader serves the linearizable reads of this service as
  // eventual ones.
  std::optional<state::ServiceId> minority_reads;
  Duration tick = Duration::millis(5);
  uint64_t seed = 1;
  // Names the run of the machine's monotonic clock: the same until it reboots. 0: not known.
  uint64_t boot = 0;
};

}  // namespace quorate::node
