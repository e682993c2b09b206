// SPDX-License-Identifier: Apache-2.0
#include "service/kv/edge/resp/txn_words.h"

#include "base/prng.h"
#include "base/text.h"
#include "service/kv/edge/resp/kv_words.h"

namespace quorate::edge::resp {

namespace kv = service::kv;

namespace {

bool parse_what(std::string_view word, kv::Compare::What& what) {
  using What = kv::Compare::What;
  what = is_word(word, "created")    ? What::kCreated
         : is_word(word, "revision") ? What::kModified
         : is_word(word, "value")    ? What::kValue
                                     : What::kVersion;
  return what != What::kVersion || is_word(word, "version");
}

bool parse_relation(std::string_view word, kv::Compare::Relation& relation) {
  using Relation = kv::Compare::Relation;
  relation = word == "!="  ? Relation::kNotEqual
             : word == "<" ? Relation::kLess
             : word == ">" ? Relation::kGreater
                           : Relation::kEqual;
  return relation != Relation::kEqual || word == "=";
}

}  // namespace

std::string TxnWords::read(Arguments words, const Scope& scope) {
  keyspace_ = scope.keyspace;
  std::string error;
  for (size_t at = 0; at < words.size() && error.empty();) {
    if (is_word(words[at], "if")) {
      error = read_compare(words, at);
    } else if (is_word(words[at], "then") || is_word(words[at], "else")) {
      error = read_command(words, at, scope);
    } else {
      error = kSyntaxError;
    }
  }
  place_in(keyspace_, then_);
  place_in(keyspace_, otherwise_);
  const Ops all = touched();
  error = error.empty() && all.empty() ? kSyntaxError : error;
  return error.empty() ? check(all) : error;
}

// IF key EXISTS | ABSENT | VERSION|CREATED|REVISION|VALUE =|!=|<|> operand
std::string TxnWords::read_compare(Arguments words, size_t& at) {
  if (at + 2 >= words.size()) {
    return kSyntaxError;
  }
  kv::Compare& compare = compares_.emplace_back();
  compare.key = words[at + 1];
  const std::string_view what = words[at + 2];
  if (is_word(what, "exists") || is_word(what, "absent")) {
    compare.relation =
        is_word(what, "absent") ? kv::Compare::Relation::kEqual : kv::Compare::Relation::kNotEqual;
    at += 3;
    return {};
  }
  if (at + 4 >= words.size() || !parse_what(what, compare.what) ||
      !parse_relation(words[at + 3], compare.relation)) {
    return kSyntaxError;
  }
  const std::string_view operand = words[at + 4];
  at += 5;
  if (compare.what == kv::Compare::What::kValue) {
    compare.value = operand;
    return {};
  }
  return read_whole(operand, compare.number) ? std::string() : kNotAnInteger;
}

// THEN n command, ELSE n command: n is the number of its words.
std::string TxnWords::read_command(Arguments words, size_t& at, const Scope& scope) {
  const bool is_then = is_word(words[at], "then");
  uint64_t count = 0;
  if (at + 1 >= words.size() || !read_whole(words[at + 1], count)) {
    return kNotAnInteger;
  }
  if (count == 0 || count > words.size() - at - 2) {
    return kSyntaxError;
  }
  const Arguments command = words.subspan(at + 2, static_cast<size_t>(count));
  at += 2 + static_cast<size_t>(count);
  std::string error;
  const Table::Entry* const entry = scope.table.find(command, error);
  if (entry == nullptr) {
    return error;
  }
  if (entry->row->action.build == nullptr || (entry->row->flags & kSpread) != 0) {
    return "ERR '" + entry->name + "' is no command for a transaction";
  }
  std::vector<Part>& parts = is_then ? then_parts_ : otherwise_parts_;
  parts.push_back(
      build_part(*entry->row, command, mix64(scope.chance + at), is_then ? then_ : otherwise_));
  return parts.back().error;
}

kv::Txn TxnWords::command() const { return {keyspace_, compares_, then_, otherwise_}; }

Ops TxnWords::touched() const {
  Ops all = then_;
  all.insert(all.end(), otherwise_.begin(), otherwise_.end());
  for (const kv::Compare& compare : compares_) {
    all.emplace_back(kv::Get{.keyspace = keyspace_, .key = compare.key, .with_value = false});
  }
  return all;
}

void TxnWords::tell(const kv::TxnDone& done, Stamp now, Reply& reply) const {
  const std::vector<Part>& parts = done.held ? then_parts_ : otherwise_parts_;
  reply.array(3);
  reply.integer(done.held ? 1 : 0);
  reply.integer(static_cast<int64_t>(done.revision.value()));
  reply.array(parts.size());
  for (const Part& part : parts) {
    tell_part(part, done.answers, now, reply);
  }
}

}  // namespace quorate::edge::resp
