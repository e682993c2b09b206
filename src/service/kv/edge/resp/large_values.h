// SPDX-License-Identifier: Apache-2.0
// Commands for which each replica writes or copies a large value. That keeps it busy for
// milliseconds, so a connection sends them one after the other.
#pragma once

#include <cstddef>
#include <optional>

#include "service/kv/api.h"
#include "service/kv/edge/resp/command.h"

namespace quorate::edge::resp {

// The size of the key's value according to this node's own copy, which may lag.
[[nodiscard]] std::optional<size_t> size_here(service::kv::Api& kv, const service::kv::Txn::Op& op);
// True for APPEND and SETRANGE: adjacent ones on one key are a single change.
[[nodiscard]] bool grows_value(const service::kv::Txn::Op& op);
// True for a small command that copies a large value.
[[nodiscard]] bool copies_much(service::kv::Api& kv, const service::kv::Txn::Op& op);
// True if the node may let the operations wait for those of other clients (paced_proposer.h).
[[nodiscard]] bool writes_much(service::kv::Api& kv, const Ops& ops);

}  // namespace quorate::edge::resp
