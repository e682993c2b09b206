// SPDX-License-Identifier: Apache-2.0
// Api: the typed interface to the meta group. node::PlacementDriver and the protocol frontends use
// it.
//
// It encodes a command or query, sends it, and decodes the answer. Every failure, whether the state
// machine rejected the request or the group was unreachable, is returned as a Status. Everything
// runs on one event loop, like Proposer. Data that every node has, such as the cluster map, is
// cheaper to read directly from the node's own replica of group 0, with machine_cast<State>().
#pragma once

#include "base/function.h"
#include "meta/commands.h"
#include "state/proposer.h"

namespace quorate::meta {

class Api {
 public:
  using Done = UniqueFunction<void(Answer, const AnswerOrigin&)>;

  // `proposer` must outlive every call.
  explicit Api(Proposer& proposer) : proposer_(proposer) {}

  // Most commands are idempotent, and can be retried after an unknown outcome. Pass an idempotency
  // key for the others; for example, a repeated CreateObject fails with already_exists.
  void apply(const Command& command, Done done, Duration timeout = Duration::seconds(10),
             IdempotencyKey key = {});
  // For `is_internal`, see state::Command::is_internal.
  void query(const Query& query, ReadMode mode, Done done, bool is_internal = false);

 private:
  Proposer& proposer_;
};

}  // namespace quorate::meta
