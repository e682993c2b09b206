// SPDX-License-Identifier: Apache-2.0
#include "server/kv_work.h"

#include <algorithm>
#include <variant>

#include "base/limits.h"
#include "node/heavy_commands.h"
#include "service/kv/commands.h"
#include "service/kv/state.h"
#include "verb/to_bytes.h"

namespace quorate::server {
namespace {

namespace kv = service::kv;

template <class Verb, class Verbs = kv::Command>
bool is(std::string_view bytes) {
  constexpr size_t kPosition = service::position_of<Verb, Verbs>() + service::kFirstTag<Verbs>;
  return (static_cast<uint8_t>(bytes.front()) & service::verb_tag::kPositionMask) == kPosition;
}

uint64_t string_bytes(const kv::Item& item) { return item.is_collection() ? 0 : item.value_bytes; }

class Copied {
 public:
  Copied(const kv::State& state, Stamp now) : state_(state), now_(now) {}

  void operator()(const kv::Append& command) { grow(command); }
  void operator()(const kv::SetRange& command) { grow(command); }
  void operator()(const kv::Touch& command) { copy(command); }
  void operator()(const kv::Get& command) {  // in a transaction, whose answer has the value
    if (command.with_value) {
      copy(command);
    }
  }
  void operator()(const kv::Txn& command) {
    for (const auto* const ops : {&command.then, &command.otherwise}) {
      for (const kv::Txn::Op& op : *ops) {
        std::visit(*this, op);
      }
    }
  }
  void operator()(const kv::Fenced& command) { std::visit(*this, command.op); }
  template <class Other>
  void operator()(const Other&) {
    grown_ = {};
  }

  [[nodiscard]] uint64_t bytes() const { return bytes_; }

 private:
  template <class Single>
  void copy(const Single& command) {
    const kv::Get query{.keyspace = command.keyspace, .key = command.key, .with_value = false};
    bytes_ += string_bytes(state_.get_more(query, now_));
    grown_ = {};
  }
  // Adjacent ones on one key are one change.
  template <class Single>
  void grow(const Single& command) {
    if (grown_ != command.key) {
      copy(command);
      grown_ = command.key;
    }
  }

  const kv::State& state_;
  const Stamp now_;
  uint64_t bytes_ = 0;
  std::string_view grown_;
};

// The size of the values in the answer to a query. Where a page ends is decided here as there.
class Read {
 public:
  Read(const kv::State& state, Stamp now) : state_(state), now_(now) {}

  uint64_t operator()(const kv::GetMany& query) const {
    uint64_t bytes = 0;
    for (const std::string_view key : query.keys) {
      bytes +=
          query.with_values ? string_bytes(state_.get_more({query.keyspace, key, false}, now_)) : 0;
    }
    return bytes;
  }
  uint64_t operator()(const kv::Scan& query) const {
    const kv::Answer answer = without_values(query);
    const auto* const page = std::get_if<kv::Page>(&answer);
    uint64_t bytes = 0;
    for (size_t at = 0; page != nullptr && at < page->items.size() && bytes < most(query); ++at) {
      bytes += string_bytes(page->items[at]);
    }
    return bytes;
  }
  uint64_t operator()(const kv::Find& query) const {
    const kv::Answer answer = without_values(query);
    const auto* const found = std::get_if<kv::Hits>(&answer);
    uint64_t bytes = 0;
    for (size_t at = 0; found != nullptr && at < found->hits.size() && bytes < most(query); ++at) {
      bytes += found->hits[at].item.value_bytes;
    }
    return bytes;
  }
  // Backups and archives read all that there is.
  uint64_t operator()(const kv::Dump& query) const {
    return std::min(most(query), state_.usage().bytes);
  }
  uint64_t operator()(const kv::Trail& query) const {
    return query.after < state_.revision() ? std::min(most(query), state_.usage().bytes) : 0;
  }
  template <class Other>
  uint64_t operator()(const Other&) const {
    return 0;
  }

 private:
  template <class Query>
  static uint64_t most(const Query& query) {
    return service::bounded(query.bytes_max, limits::kScanBytesMax);
  }
  template <class Query>
  [[nodiscard]] kv::Answer without_values(Query query) const {
    if (!query.with_values ||
        state_.usage(query.keyspace).bytes < node::HeavyCommands::kHeavyBytes) {
      return Status::success();
    }
    query.with_values = false;
    return state_.query(kv::Query(query), now_);
  }

  const kv::State& state_;
  const Stamp now_;
};

// False for the commands that clients send most often.
bool may_copy(std::string_view command) {
  return !command.empty() &&
         (is<kv::Append>(command) || is<kv::SetRange>(command) || is<kv::Touch>(command) ||
          is<kv::Txn>(command) || is<kv::Fenced>(command));
}

uint64_t copied_by(std::string_view command, const service::Hosted& machine, Stamp now) {
  const kv::State* const state = service::typed<kv::State>(&machine);
  const Result<kv::Command> decoded = kv::decode_command(command);
  if (state == nullptr || !decoded.ok()) {
    return 0;
  }
  Copied copied(*state, now);
  std::visit(copied, *decoded);
  return copied.bytes();
}

bool is_search(std::string_view query) {
  return !query.empty() && (is<kv::Scan, kv::Query>(query) || is<kv::Find, kv::Query>(query));
}

// The edges read a large value by a GetMany.
bool may_read_much(std::string_view query) {
  return !query.empty() && (is<kv::GetMany, kv::Query>(query) || is_search(query) ||
                            is<kv::Dump, kv::Query>(query) || is<kv::Trail, kv::Query>(query));
}

uint64_t read_by(std::string_view query, const service::Hosted& machine, Stamp now) {
  const kv::State* const state = service::typed<kv::State>(&machine);
  const Result<kv::Query> decoded = kv::decode_query(query);
  return state == nullptr || !decoded.ok() ? 0 : std::visit(Read(*state, now), *decoded);
}

}  // namespace

node::Costs kv_costs() {
  return {service::ServiceId::kKv, may_copy, copied_by, may_read_much, is_search, read_by};
}

}  // namespace quorate::server
