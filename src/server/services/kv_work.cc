// SPDX-License-Identifier: Apache-2.0
#include "server/services/kv_work.h"

#include <algorithm>
#include <array>
#include <utility>
#include <variant>
#include <vector>

#include "base/hash.h"
#include "base/limits.h"
#include "base/text.h"
#include "kv/machine/redis_executor.h"
#include "kv/machine/state.h"
#include "kv/verbs/commands.h"
#include "node/request/pacer.h"
#include "redis/command.h"
#include "state/decimal.h"
#include "state/routing.h"
#include "verb/bytes.h"

namespace quorate::server {
namespace {

template <class Verb, class Verbs = kv::Command>
bool has_type_tag(std::string_view bytes) {
  constexpr size_t kPosition = verb::position_of<Verb, Verbs>() + verb::kFirstTag<Verbs>;
  return (static_cast<uint8_t>(bytes.front()) & verb::verb_tag::kPositionMask) == kPosition;
}

uint64_t string_bytes(const kv::Item& item) { return item.is_collection() ? 0 : item.value_bytes; }

// ---- commands of Redis --------------------------------------------------------------------------

// The estimate cannot yield to the event loop, so it does not look up the keys of a longer command.
// Such a command counts as copying the largest string.
constexpr size_t kEstimatedWordsMax = 65'536;

// A pipeline pauses once it has copied limits::kValueBytesMax bytes, but never within a
// transaction. Its remaining commands are then submitted again, and get their own estimate.
bool pauses_before(const kv::RedisBatch& batch, size_t position, uint64_t copied_bytes) {
  return batch.kind == kv::RedisBatch::Kind::kPipeline && copied_bytes >= limits::kValueBytesMax &&
         std::ranges::none_of(batch.transactions, [position](const auto& transaction) {
           return transaction.begin < position && position < transaction.end;
         });
}

uint64_t estimate_batch_copied_bytes(const kv::RedisBatch& batch, const kv::State& state,
                                     Stamp now) {
  const kv::KeyspaceId keyspace = kv::keyspace_of(batch.keyspace, batch.db);
  const bool is_indexed = state.has_indexes(keyspace);
  uint64_t bytes = 0;
  std::vector<std::string_view> words;
  redis::KeyUses uses;
  redis::CommandFinder finder;
  const redis::Command* previous = nullptr;
  redis::CopyEstimator estimator = redis::nothing_copied;
  size_t position = 0;
  for (const std::string_view commands : {batch.commands, batch.else_commands}) {
    for (Reader reader(commands);
         !pauses_before(batch, position++, bytes) && redis::read_command(reader, words);) {
      const redis::Command* const command = finder.find(words.front());
      if (command == nullptr || !redis::has_arity(command->arity, words)) {
        continue;
      }
      // An index parses the whole string, even if only a part changes.
      const bool is_parsed_for_index = is_indexed && (command->flags & redis::kDenyOom) != 0;
      // Most commands would copy little, whether their key is missing or holds the largest
      // possible string. Skip those without looking up their keys.
      if (command != std::exchange(previous, command)) {
        estimator = command->copy_estimator();
      }
      if (!is_parsed_for_index &&
          estimator(words, 0) + estimator(words, limits::kValueBytesMax) < kv::kLargeCopyBytes) {
        continue;
      }
      if (words.size() > kEstimatedWordsMax) {
        bytes += limits::kValueBytesMax;
        continue;
      }
      uses.clear();
      command->add_keys(words, uses);
      for (const redis::KeyUse& use : uses) {
        const uint64_t size = string_bytes(state.get_additional({keyspace, use.key, false}, now));
        const uint64_t copied = std::max(estimator(words, size), is_parsed_for_index ? size : 0);
        if (copied >= kv::kLargeCopyBytes) {
          bytes += copied;
        }
      }
    }
  }
  if (batch.kind == kv::RedisBatch::Kind::kPipeline && batch.transactions.empty()) {
    return std::min<uint64_t>(bytes, limits::kValueBytesMax);
  }
  return bytes;
}

// ---- queries ------------------------------------------------------------------------------------

// Estimates the total size of the values that a query returns. For a paged query, the estimate uses
// the same byte limit per page as the query does.
class ReadSizeEstimator {
 public:
  ReadSizeEstimator(const kv::State& state, Stamp now) : state_(state), now_(now) {}

  uint64_t operator()(const kv::GetMany& query) const {
    uint64_t bytes = 0;
    for (const std::string_view key : query.keys) {
      if (query.with_values) {
        bytes += string_bytes(state_.get_additional({query.keyspace, key, false}, now_));
      }
    }
    return bytes;
  }
  uint64_t operator()(const kv::Scan& query) const {
    const kv::Answer answer = query_without_values(query);
    const auto* const page = std::get_if<kv::ScanPage>(&answer);
    uint64_t bytes = 0;
    for (size_t at = 0; page != nullptr && at < page->items.size() && bytes < byte_limit(query);
         ++at) {
      bytes += string_bytes(page->items[at]);
    }
    return bytes;
  }
  uint64_t operator()(const kv::Find& query) const {
    const kv::Answer answer = query_without_values(query);
    const auto* const found = std::get_if<kv::FindResult>(&answer);
    uint64_t bytes = 0;
    for (size_t at = 0; found != nullptr && at < found->hits.size() && bytes < byte_limit(query);
         ++at) {
      bytes += found->hits[at].item.value_bytes;
    }
    return bytes;
  }
  uint64_t operator()(const kv::RedisBatch& query) const {
    return estimate_batch_copied_bytes(query, state_, now_);
  }
  uint64_t operator()(const kv::ReadChangeFeed& query) const {
    if (query.after >= state_.revision()) {
      return 0;
    }
    return std::min(byte_limit(query), state_.usage().bytes);
  }
  template <class Other>
  uint64_t operator()(const Other&) const {
    return 0;
  }

 private:
  template <class Query>
  static uint64_t byte_limit(const Query& query) {
    return verb::effective_limit(query.bytes_max, limits::kScanBytesMax);
  }
  template <class Query>
  [[nodiscard]] kv::Answer query_without_values(Query query) const {
    if (!query.with_values ||
        state_.usage(query.keyspace).bytes < node::HeavyCommandQueue::kHeavyBytes) {
      return Status::success();
    }
    query.with_values = false;
    return state_.query(kv::Query(query), now_);
  }

  const kv::State& state_;
  const Stamp now_;
};

// Returns true if the command may copy stored values. Only Redis commands (kv::RedisBatch), with or
// without a fence, can do that. This looks only at the type tag, so that Put, the most frequent
// command, need not be decoded.
bool may_copy(std::string_view command) {
  return !command.empty() &&
         (has_type_tag<kv::Fenced>(command) || has_type_tag<kv::RedisBatch>(command));
}

uint64_t estimate_copied_bytes(std::string_view command, const state::AnyMachine& machine,
                               Stamp now) {
  const kv::State* const state = state::machine_cast<kv::State>(&machine);
  const Result<kv::Command> decoded = kv::decode_command(command);
  if (state == nullptr || !decoded.ok()) {
    return 0;
  }
  const kv::RedisBatch* const batch = kv::redis_batch_of(*decoded);
  if (batch == nullptr) {
    return 0;
  }
  return estimate_batch_copied_bytes(*batch, *state, now);
}

bool is_search(std::string_view query) {
  return !query.empty() &&
         (has_type_tag<kv::Scan, kv::Query>(query) || has_type_tag<kv::Find, kv::Query>(query));
}

// Returns true if the query may return a lot of data, judging only by its type tag. A single-key
// query is not throttled. To get a large value throttled, the frontends request it with a GetMany
// or a kv::RedisBatch instead.
bool may_be_large_read(std::string_view query) {
  return !query.empty() && (has_type_tag<kv::GetMany, kv::Query>(query) ||
                            has_type_tag<kv::RedisBatch, kv::Query>(query) || is_search(query) ||
                            has_type_tag<kv::ReadChangeFeed, kv::Query>(query));
}

uint64_t estimate_read_bytes(std::string_view query, const state::AnyMachine& machine, Stamp now) {
  const kv::State* const state = state::machine_cast<kv::State>(&machine);
  const Result<kv::Query> decoded = kv::decode_query(query);
  if (state == nullptr || !decoded.ok()) {
    return 0;
  }
  return std::visit(ReadSizeEstimator(*state, now), *decoded);
}

// ---- names --------------------------------------------------------------------------------------

// The maximum number of distinct command names that name_of_batch() lists for a pipeline or
// transaction.
constexpr size_t kNamesMax = 5;

std::optional<kv::RedisBatch> redis_batch_in(const state::BatchCommand& command) {
  if (command.service != state::ServiceId::kKv) {
    return std::nullopt;
  }
  const Result<kv::Command> decoded =
      kv::decode_command(state::without_substitute_prefix(state::without_routing(command.body)));
  if (!decoded.ok()) {
    return std::nullopt;
  }
  const kv::RedisBatch* const batch = kv::redis_batch_of(*decoded);
  if (batch == nullptr) {
    return std::nullopt;
  }
  return *batch;
}

std::string name_of_batch(const kv::RedisBatch& batch) {
  if (batch.kind == kv::RedisBatch::Kind::kEffects) {
    return "effects of a script";
  }
  std::vector<std::string_view> names;
  if (batch.kind == kv::RedisBatch::Kind::kAtomic || !batch.transactions.empty()) {
    names.push_back("multi");
  }
  std::vector<std::string_view> words;
  for (Reader reader(batch.commands);
       names.size() < kNamesMax && redis::read_command(reader, words);) {
    // Take the name from the command table, so that no bytes sent by a client reach the server's
    // log.
    const redis::Command* const command = redis::find_command(words.front());
    if (command != nullptr && !std::ranges::contains(names, command->name)) {
      names.push_back(command->name);
    }
  }
  return join(names, " ");
}

}  // namespace

std::optional<RedisCommandsView> redis_commands_in(const state::BatchCommand& command) {
  const std::optional<kv::RedisBatch> batch = redis_batch_in(command);
  if (!batch.has_value()) {
    return std::nullopt;
  }
  std::vector<std::string_view> condition_keys;
  for (const kv::RedisBatch::WatchedKey& watched : batch->watched) {
    condition_keys.push_back(watched.key);
  }
  for (const kv::Compare& compare : batch->compares) {
    condition_keys.push_back(compare.key);
  }
  return RedisCommandsView{.name = name_of_batch(*batch),
                           .condition_keys = std::move(condition_keys),
                           .encoded = batch->commands,
                           .else_commands = batch->else_commands,
                           .keyspace = batch->keyspace.value(),
                           .db = batch->db,
                           .client = batch->client,
                           .user = batch->user};
}

// A script is identified by the first argument of the request's first speculative command, which is
// its source, its SHA1 or the name of its function. For a geo command, it is the key. Slow reads
// and transactions with WATCH have no such command, and count as one script.
node::FairnessKey sender_of(const state::BatchCommand& command) {
  const std::optional<kv::RedisBatch> batch = redis_batch_in(command);
  if (!batch.has_value()) {
    return {};
  }
  const uint32_t user = user_hash_of(batch->user);
  std::string_view script;
  std::vector<std::string_view> words;
  for (Reader reader(batch->commands); script.empty() && redis::read_command(reader, words);) {
    const redis::Command* const found = redis::find_command(words.front());
    if (found != nullptr && (found->flags & redis::kSpeculative) != 0 && words.size() > 1) {
      script = words[1];
    }
  }
  return {user, static_cast<uint32_t>(hash64(script, user))};
}

// Each Redis command name is a flow, and so is each other kind of query.
uint32_t flow_of_query(state::ServiceId service, std::string_view query) {
  query = state::without_routing(query);
  std::string_view name = query.substr(0, 1);
  if (service == state::ServiceId::kKv && !query.empty() &&
      has_type_tag<kv::RedisBatch, kv::Query>(query)) {
    const Result<kv::Query> decoded = kv::decode_query(query);
    if (const kv::RedisBatch* const batch =
            decoded.ok() ? std::get_if<kv::RedisBatch>(&*decoded) : nullptr) {
      Reader reader(batch->commands);
      (void)reader.varint();  // the number of words
      const redis::Command* const command = redis::find_command(reader.bytes());
      if (command != nullptr) {
        name = command->name;
      }
    }
  }
  return static_cast<uint32_t>(hash64(name, static_cast<uint64_t>(service)));
}

node::CostEstimators kv_cost_estimators() {
  return {state::ServiceId::kKv, may_copy,  estimate_copied_bytes,
          may_be_large_read,     is_search, estimate_read_bytes};
}

}  // namespace quorate::server
