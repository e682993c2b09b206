// SPDX-License-Identifier: Apache-2.0
#include "service/cache/kv_rule.h"

#include <variant>

#include "kv/machine/state.h"
#include "kv/verbs/commands.h"

namespace quorate::service::cache {
namespace {

using coherence::CacheableResponse;
using coherence::TouchedLines;

// Collects the keys that a command may write, so that their cached values can be invalidated.
class TouchedKeyCollector {
 public:
  explicit TouchedKeyCollector(TouchedLines& out) : out_(out) {}

  void operator()(const kv::Put& command) { add(command.keyspace, command.key); }
  void operator()(const kv::RedisBatch& batch) {
    std::vector<std::string_view> words;
    std::string error;
    redis::KeyUses uses;
    for (const std::string_view commands : {batch.commands, batch.else_commands}) {
      for (quorate::Reader reader(commands); redis::read_command(reader, words);) {
        const redis::Command* const command = redis::find_command(words, error);
        if (command != nullptr && (command->flags & redis::kWrite) != 0) {
          out_.all_lines = out_.all_lines || (command->flags & redis::kAllKeys) != 0;
          command->add_keys(words, uses);
        }
      }
    }
    for (auto use = uses.begin(); use != uses.end() && !out_.all_lines; ++use) {
      if ((use->rights & rights::kWrite) != 0 && redis::key_error(use->key).empty()) {
        add(batch.keyspace, use->key);
      }
    }
  }
  void operator()(const kv::AcknowledgePops& command) {
    out_.all_lines = out_.all_lines || command.restore_elements;
  }
  void operator()(const kv::PutMany& command) {
    for (const kv::PutMany::Item& item : command.items) {
      add(command.keyspace, item.key);
    }
  }
  void operator()(const kv::Evict& command) {
    for (const std::string_view key : command.keys) {
      add(command.keyspace, key);
    }
  }
  void operator()(const kv::Fenced& command) { std::visit(*this, command.op); }
  // The keys that these commands remove are unknown until the commands are applied, but
  // invalidation happens before that, so all cached values of the group are invalidated.
  void operator()(const kv::DeleteRange&) { out_.all_lines = true; }
  void operator()(const kv::Flush&) { out_.all_lines = true; }
  void operator()(const kv::DropKeyspace&) { out_.all_lines = true; }
  void operator()(const kv::Cleanup&) { out_.all_lines = true; }
  // Expiry needs no invalidation, because cacheable_response() never lets a value be cached beyond
  // its TTL.
  void operator()(const kv::ExpireDue&) {}
  // These commands change no value.
  void operator()(const kv::SweepDeleted&) {}
  void operator()(const kv::SetEvictionTarget&) {}
  void operator()(const kv::DropSubscriptions&) {}
  void operator()(const kv::RateLimit&) {}
  void operator()(const kv::SetKeyspace&) {}
  void operator()(const kv::SetCompression&) {}
  void operator()(const kv::CreateIndex&) {}
  void operator()(const kv::DropIndex&) {}
  void operator()(const kv::ResetFence&) {}

 private:
  void add(kv::KeyspaceId keyspace, std::string_view key) {
    // Listing up to a million keys would block the event loop for too long.
    constexpr size_t kCacheLinesMax = 100'000;
    if (out_.lines.size() < kCacheLinesMax) {
      out_.lines.push_back(cache_line_of(keyspace, key));
    } else {
      out_.all_lines = true;
    }
  }

  TouchedLines& out_;
};

void collect_touched_lines(std::string_view bytes, TouchedLines& touched) {
  kv::KeyspaceId keyspace;
  std::string_view key;
  if (kv::decode_key(bytes, keyspace, key)) {
    touched.lines.push_back(cache_line_of(keyspace, key));
    return;
  }
  const Result<kv::Command> command = kv::decode_command(bytes);
  if (command.ok()) {
    std::visit(TouchedKeyCollector(touched), *command);
  }
}

std::optional<CacheableResponse> cacheable_response(const AnyMachine& machine,
                                                    std::string_view bytes, Stamp now) {
  const kv::State* const state = machine_cast<kv::State>(&machine);
  const Result<kv::Query> query = kv::decode_query(bytes);
  const kv::Get* const get = query.ok() ? std::get_if<kv::Get>(&*query) : nullptr;
  if (state == nullptr || get == nullptr) {
    return std::nullopt;
  }
  const bool is_backed = state->is_backed(get->keyspace);
  if (is_backed && (!state->is_live(get->keyspace) ||
                    std::holds_alternative<kv::PendingItem>(state->query(*query, now)))) {
    return std::nullopt;
  }
  const Stamp expires = state->get_additional({get->keyspace, get->key, false}, now).expires;
  // Subtract plain integers: a key may expire in the year 9999, which would overflow a Duration.
  const int64_t ttl_micros = expires.micros() - now.micros();
  const bool never_expires = ttl_micros >= CacheableResponse::kForever.micros();
  return CacheableResponse{
      cache_line_of(get->keyspace, get->key),
      never_expires ? CacheableResponse::kForever : Duration::micros(ttl_micros),
      is_backed ? get->keyspace.value() : 0};
}

}  // namespace

coherence::CachingRule kv_caching_rule() { return {collect_touched_lines, cacheable_response}; }

}  // namespace quorate::service::cache
