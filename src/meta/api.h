// SPDX-License-Identifier: Apache-2.0
// Api: the typed interface to the meta group, for the node's placement and the protocol frontends.
//
// It encodes, proposes or reads, decodes, and returns every failure, of the machine or of the
// environment, as a Status. Everything runs on one loop, like Proposer. Data that every node has,
// such as the map, is better read in place: typed<State>() of the node's own replica of group 0.
#pragma once

#include "base/function.h"
#include "meta/commands.h"
#include "state/proposer.h"

namespace quorate::meta {

class Api {
 public:
  using Done = UniqueFunction<void(Answer, const Origin&)>;

  // `proposer` must outlive every call.
  explicit Api(Proposer& proposer) : proposer_(proposer) {}

  // Most commands are idempotent, and can be retried after an unknown outcome. Pass an idempotency
  // key for the others; for example, a repeated CreateObject fails with already_exists.
  void apply(const Command& command, Done done, Duration timeout = Duration::seconds(10),
             CommandKey key = {});
  void query(const Query& query, ReadMode mode, Done done,
             Duration timeout = Duration::seconds(10));

 private:
  Proposer& proposer_;
};

}  // namespace quorate::meta
