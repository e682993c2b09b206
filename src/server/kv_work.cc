// SPDX-License-Identifier: Apache-2.0
#include "server/kv_work.h"

#include <algorithm>
#include <initializer_list>
#include <variant>
#include <vector>

#include "base/limits.h"
#include "kv/commands.h"
#include "kv/state.h"
#include "node/pacer.h"
#include "redis/command.h"
#include "state/decimal.h"
#include "verb/bytes.h"

namespace quorate::server {
namespace {

template <class Verb, class Verbs = kv::Command>
bool is(std::string_view bytes) {
  constexpr size_t kPosition = verb::position_of<Verb, Verbs>() + verb::kFirstTag<Verbs>;
  return (static_cast<uint8_t>(bytes.front()) & verb::verb_tag::kPositionMask) == kPosition;
}

uint64_t string_bytes(const kv::Item& item) { return item.is_collection() ? 0 : item.value_bytes; }

// ---- commands of Redis --------------------------------------------------------------------------

// Shorter strings do not count: a pipeline of many of them is ordinary work.
constexpr uint64_t kLargeStringBytes = 128 * 1024;

bool is_among(std::string_view name, std::initializer_list<std::string_view> names) {
  return std::find(names.begin(), names.end(), name) != names.end();
}

// True if the command may copy the strings that it names, in the state or into its response. That
// holds for each write that is not known to do without, also for a script.
bool may_copy_strings(const redis::Command& command, redis::Arguments words) {
  if (is_among(command.group, {"list", "hash", "set", "sorted-set", "stream", "geo", "pubsub"})) {
    return false;
  }
  const auto has_option = [words](size_t first, std::string_view option) {
    return std::ranges::any_of(words.subspan(first),
                               [option](std::string_view word) { return is_word(word, option); });
  };
  if (is_among(command.name, {"set", "kv.put", "_kv.put"})) {
    return has_option(3, "get");
  }
  if (is_among(command.name, {"kv.del", "_kv.del"})) {
    return has_option(2, "get");
  }
  if (is_among(command.name, {"kv.get", "_kv.get"})) {
    return !has_option(2, "novalue");
  }
  return command.may_change()
             ? !is_among(command.name, {"incr", "incrby", "setex", "mset", "del", "unlink",
                                        "kv.incr", "_kv.incr", "kv.mput", "kv.mdel"})
             : is_among(command.name, {"get", "mget", "getrange", "substr", "dump", "kv.mget"});
}

// The bytes that such a command copies of a string of this size.
uint64_t copied_of(uint64_t size, const redis::Command& command, redis::Arguments words) {
  const auto position = [words](size_t at) -> uint64_t {
    int64_t number = 0;  // a negative one counts from the end
    return state::parse_whole(words[at], number) && number >= 0 ? number : UINT64_MAX;
  };
  if (command.name == "getrange" || command.name == "substr") {
    const uint64_t end = std::min(size, position(3));
    return position(2) == UINT64_MAX ? size : end - std::min(end, position(2));
  }
  // These fill a string with zeros up to their offset.
  const uint64_t filled = is_among(command.name, {"setrange", "_kv.setrange"}) ? position(2)
                          : command.name == "setbit"                           ? position(2) / 8
                                                                               : 0;
  return filled <= limits::kValueBytesMax ? std::max(size, filled) : 0;
}

uint64_t copied_in(const kv::Run& run, const kv::State& state, Stamp now) {
  const kv::KeyspaceId keyspace = kv::keyspace_of(run.keyspace, run.keyspace.none() ? run.db : 0);
  uint64_t bytes = 0;
  std::vector<std::string_view> words;
  redis::KeyUses uses;
  for (const std::string_view commands : {run.commands, run.otherwise}) {
    for (Reader reader(commands); redis::read_command(reader, words);) {
      const redis::Command* const command = redis::find_command(words.front());
      if (command == nullptr || !redis::has_arity(command->arity, words) ||
          !may_copy_strings(*command, words)) {
        continue;
      }
      uses.clear();
      command->add_keys(words, uses);
      for (const redis::KeyUse& use : uses) {
        const uint64_t size = string_bytes(state.get_more({keyspace, use.key, false}, now));
        const uint64_t copied = copied_of(size, *command, words);
        bytes += copied >= kLargeStringBytes ? copied : 0;
      }
    }
  }
  // A pipeline pauses after so much work, and its rest comes here again.
  return run.kind == kv::Run::Kind::kPipeline ? std::min<uint64_t>(bytes, limits::kValueBytesMax)
                                              : bytes;
}

// ---- verbs --------------------------------------------------------------------------------------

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
    for (size_t at = 0; page != nullptr && at < page->items.size() && bytes < byte_limit(query);
         ++at) {
      bytes += string_bytes(page->items[at]);
    }
    return bytes;
  }
  uint64_t operator()(const kv::Find& query) const {
    const kv::Answer answer = without_values(query);
    const auto* const found = std::get_if<kv::Hits>(&answer);
    uint64_t bytes = 0;
    for (size_t at = 0; found != nullptr && at < found->hits.size() && bytes < byte_limit(query);
         ++at) {
      bytes += found->hits[at].item.value_bytes;
    }
    return bytes;
  }
  uint64_t operator()(const kv::Run& query) const { return copied_in(query, state_, now_); }
  // Backups and archives read all that there is.
  uint64_t operator()(const kv::Dump& query) const {
    return std::min(byte_limit(query), state_.usage().bytes);
  }
  uint64_t operator()(const kv::Trail& query) const {
    return query.after < state_.revision() ? std::min(byte_limit(query), state_.usage().bytes) : 0;
  }
  template <class Other>
  uint64_t operator()(const Other&) const {
    return 0;
  }

 private:
  template <class Query>
  static uint64_t byte_limit(const Query& query) {
    return verb::bounded(query.bytes_max, limits::kScanBytesMax);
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

// False for a Put, which clients send most often.
bool may_copy(std::string_view command) {
  return !command.empty() && (is<kv::Fenced>(command) || is<kv::Run>(command));
}

uint64_t copied_by(std::string_view command, const state::Hosted& machine, Stamp now) {
  const kv::State* const state = state::typed<kv::State>(&machine);
  const Result<kv::Command> decoded = kv::decode_command(command);
  if (state == nullptr || !decoded.ok()) {
    return 0;
  }
  const auto* const fenced = std::get_if<kv::Fenced>(&*decoded);
  const kv::Run* const run =
      fenced == nullptr ? std::get_if<kv::Run>(&*decoded) : std::get_if<kv::Run>(&fenced->op);
  return run == nullptr ? 0 : copied_in(*run, *state, now);
}

bool is_search(std::string_view query) {
  return !query.empty() && (is<kv::Scan, kv::Query>(query) || is<kv::Find, kv::Query>(query));
}

// The edges read a large value by a GetMany or a Run.
bool may_read_much(std::string_view query) {
  return !query.empty() &&
         (is<kv::GetMany, kv::Query>(query) || is<kv::Run, kv::Query>(query) || is_search(query) ||
          is<kv::Dump, kv::Query>(query) || is<kv::Trail, kv::Query>(query));
}

uint64_t read_by(std::string_view query, const state::Hosted& machine, Stamp now) {
  const kv::State* const state = state::typed<kv::State>(&machine);
  const Result<kv::Query> decoded = kv::decode_query(query);
  return state == nullptr || !decoded.ok() ? 0 : std::visit(Read(*state, now), *decoded);
}

}  // namespace

node::Costs kv_costs() {
  return {state::ServiceId::kKv, may_copy, copied_by, may_read_much, is_search, read_by};
}

}  // namespace quorate::server
