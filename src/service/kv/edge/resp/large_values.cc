// SPDX-License-Identifier: Apache-2.0
#include "service/kv/edge/resp/large_values.h"

#include "base/limits.h"
#include "service/kv/edge/resp/client.h"

namespace quorate::edge::resp {

namespace kv = service::kv;

namespace {

// Less than node::HeavyCommands::kHeavyBytes, and more than a connection gathers.
constexpr size_t kManyBytes = 1'100'000;

}  // namespace

bool grows_value(const kv::Txn::Op& op) {
  return std::holds_alternative<kv::Append>(op) || std::holds_alternative<kv::SetRange>(op);
}

std::optional<size_t> size_here(kv::Api& kv, const kv::Txn::Op& op) {
  const service::LocalRead here = kv.proposer().read_here(group_of(kv, op), service::ServiceId::kKv,
                                                          {service::Consistency::kEventual, {}});
  const kv::State* const state = service::typed<kv::State>(here.machine);
  if (state == nullptr) {
    return std::nullopt;
  }
  const kv::KeyspaceId keyspace = std::visit([](const auto& it) { return it.keyspace; }, op);
  return state->get_more({keyspace, key_of(op), false}, here.now).value_bytes;
}

bool copies_much(kv::Api& kv, const kv::Txn::Op& op) {
  const bool copies = grows_value(op) || std::holds_alternative<kv::Copy>(op) ||
                      std::holds_alternative<kv::Touch>(op);
  return copies && size_here(kv, op).value_or(0) > limits::kKvCompressBytesMax;
}

bool writes_much(kv::Api& kv, const Ops& ops) {
  size_t bytes = 0;
  for (const kv::Txn::Op& op : ops) {
    if (const auto* const put = std::get_if<kv::Put>(&op)) {
      bytes += put->value.size();
    } else if (copies_much(kv, op)) {
      return true;
    }
  }
  return bytes > kManyBytes;
}

}  // namespace quorate::edge::resp
