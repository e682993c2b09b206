// SPDX-License-Identifier: Apache-2.0
// Recovery: from a data directory to running replicas.
//
// Per group two things are on disk: the newest snapshot and the log. Four cases:
//   snapshot at or above the log's start      restore it; the log goes on from there
//   snapshot above the log's end, or of       the crash came between installing and compacting:
//   another term than the log's entry there   the log is emptied and begins after the snapshot
//   no snapshot, log from index 1             the machine starts empty and the log rebuilds it
//   no usable snapshot, log begins later      the state is lost: the replica starts empty, keeps
//                                             its vote, and neither votes nor stands until a leader
//                                             has brought it up to date
#pragma once

#include "base/status.h"
#include "node/context.h"
#include "node/founding.h"
#include "node/storage.h"
#include "node/ticks.h"

namespace quorate::node {

class Replicas;
class Turns;

struct RecoveryParts {
  Context& context;
  Storage& storage;
  Replicas& replicas;
  Founding& founding;
  Turns& turns;
  Ticks& ticks;
};

// Opens the storage, and adds a replica for each group in it. Blocks until every machine is
// rebuilt.
[[nodiscard]] Status recover(const World& world, const RecoveryParts& parts);

}  // namespace quorate::node
