// SPDX-License-Identifier: Apache-2.0
// The calls of a Client that use KV.* commands (docs/reference/redis.md): versions and conditions,
// batches, scans and indexes.
#include "clients/cpp/command.h"
#include "clients/cpp/core.h"

namespace quorate {
namespace {

using wire::as_number;
using wire::CommandBuilder;
using wire::invalid_call;
using wire::send_read;
using wire::send_read_to_slot;
using wire::send_write;
using wire::unexpected_reply;
using wire::Words;
using wire::write_options_of;

// ---- replies ------------------------------------------------------------------------------------

// RESP2 encodes a map as an array of alternating names and values.
const Reply* reply_field(const Reply& map, std::string_view name) {
  for (size_t at = 0; at + 1 < map.items.size(); at += 2) {
    if (map.items[at].text == name) {
      return &map.items[at + 1];
    }
  }
  return nullptr;
}

uint64_t number_field(const Reply& map, std::string_view name) {
  const Reply* const field = reply_field(map, name);
  if (field == nullptr) {
    return 0;
  }
  return static_cast<uint64_t>(field->integer);
}

std::string text_field(const Reply& map, std::string_view name) {
  const Reply* const field = reply_field(map, name);
  if (field == nullptr) {
    return {};
  }
  return field->text;
}

bool is_map(const Reply& reply) {
  return reply.kind == Reply::Kind::kArray && !reply.items.empty() && reply.items.size() % 2 == 0;
}

template <class T>
Result<T> value_if_expected(bool is_expected, T value, const Reply& reply) {
  if (!is_expected) {
    return unexpected_reply(reply);
  }
  return value;
}

Duration staleness_of(const Reply& millis) {
  if (millis.integer < 0) {
    return Duration::nanos(INT64_MAX);
  }
  return Duration::millis(millis.integer);
}

Entry entry_of(const Reply& map) {
  Entry entry;
  entry.value = text_field(map, "value");
  if (reply_field(map, "type") != nullptr) {
    entry.type = text_field(map, "type");
    entry.count = number_field(map, "count");
  }
  entry.version = number_field(map, "version");
  entry.modified = number_field(map, "revision");
  const Reply* const expires = reply_field(map, "expires");
  if (expires != nullptr && expires->integer >= 0) {
    entry.expires = Entry::Time(std::chrono::milliseconds(expires->integer));
  }
  const Reply* const staleness = reply_field(map, "staleness_ms");
  entry.staleness = staleness == nullptr ? Duration() : staleness_of(*staleness);
  return entry;
}

Result<WriteResult> as_write_result(Reply reply) {
  if (!is_map(reply)) {
    return unexpected_reply(reply);
  }
  return WriteResult{number_field(reply, "version"), number_field(reply, "revision")};
}

Result<Entry> as_entry(Reply reply) {
  if (reply.kind == Reply::Kind::kNull) {
    return Status(Reason::kNoSuchKey);
  }
  return value_if_expected(is_map(reply), entry_of(reply), reply);
}

Result<bool> as_deleted(Reply reply) {
  return value_if_expected(is_map(reply), number_field(reply, "count") > 0, reply);
}

// PTTL returns -2 for a missing key and -1 for a key without a TTL.
Result<std::optional<Duration>> as_ttl(Reply reply) {
  if (reply.kind != Reply::Kind::kInteger) {
    return unexpected_reply(reply);
  }
  if (reply.integer == -2) {
    return Status(Reason::kNoSuchKey);
  }
  if (reply.integer < 0) {
    return std::optional<Duration>();
  }
  return std::optional(Duration::millis(reply.integer));
}

Result<RateLimitResult> as_rate_limit(Reply reply) {
  if (!is_map(reply)) {
    return unexpected_reply(reply);
  }
  const auto retry_after = static_cast<int64_t>(number_field(reply, "retry_after_ms"));
  return RateLimitResult{number_field(reply, "allowed") != 0, number_field(reply, "tokens_left"),
                         Duration::millis(retry_after)};
}

Result<std::vector<std::optional<Entry>>> as_entries(Reply reply) {
  std::vector<std::optional<Entry>> entries;
  for (const Reply& item : reply.items) {
    if (item.kind == Reply::Kind::kError) {
      return wire::status_of_error(item.text);
    }
    entries.push_back(is_map(item) ? std::optional<Entry>(entry_of(item)) : std::nullopt);
  }
  return entries;
}

Result<Page> as_page(Reply reply) {
  if (reply.items.size() < 3) {
    return unexpected_reply(reply);
  }
  Page page;
  page.resume = wire::decode_resume(reply.items[0].text);
  for (const Reply& item : reply.items[1].items) {
    page.items.push_back({text_field(item, "key"), entry_of(item)});
    page.items.back().entry.staleness = staleness_of(reply.items[2]);
  }
  return page;
}

Result<std::vector<IndexInfo>> as_indexes(Reply reply) {
  std::vector<IndexInfo> indexes;
  for (const Reply& item : reply.items) {
    indexes.push_back({text_field(item, "index"), text_field(item, "field"),
                       number_field(item, "unique") != 0, text_field(item, "state"),
                       number_field(item, "entries")});
  }
  return indexes;
}

// ---- requests -----------------------------------------------------------------------------------

// Returns a key by which the transaction is routed to a node. Any of its keys will do, because they
// must all be in the same Raft group.
std::string_view routing_key(const Txn& txn) {
  if (!txn.compares.empty()) {
    return txn.compares.front().key;
  }
  for (const auto* branch : {&txn.then, &txn.otherwise}) {
    if (!branch->empty() && branch->front().size() > 1) {
      return branch->front()[1];
    }
  }
  return {};
}

}  // namespace

// ---- one key ------------------------------------------------------------------------------------

Pending<bool> Client::persist(std::string_view key, const WriteOptions& options) {
  return send_write<bool>(*core_, {"PERSIST", key}, {key}, options, as_number<bool>);
}

Pending<std::optional<Duration>> Client::ttl(std::string_view key) {
  return send_read(*core_, {"PTTL", key}, key, {}, as_ttl);
}

Pending<WriteResult> Client::put(std::string_view key, std::string_view value,
                                 const PutOptions& options) {
  if (Status status = wire::check_options(options); !status.ok()) {
    return wire::failed_call<WriteResult>(std::move(status));
  }
  CommandBuilder command = {"KV.PUT", key, value};
  command.add_ttl(options.ttl);
  command.add_if_set("KEEPTTL", options.keep_ttl);
  command.add_if_set("NX", options.if_absent);
  command.add_conditions(options);
  return send_write<WriteResult>(*core_, command.words(), {key}, write_options_of(options),
                                 as_write_result);
}

Pending<Entry> Client::get(std::string_view key, const GetOptions& options) {
  return send_read(*core_, {"KV.GET", key}, key, options, as_entry);
}

Pending<bool> Client::delete_key(std::string_view key, const DeleteOptions& options) {
  if (Status status = wire::check_options(options); !status.ok()) {
    return wire::failed_call<bool>(std::move(status));
  }
  CommandBuilder command = {"KV.DEL", key};
  command.add_conditions(options);
  return send_write<bool>(*core_, command.words(), {key}, write_options_of(options), as_deleted);
}

Pending<TxnResult> Client::txn(const Txn& txn, const WriteOptions& options) {
  CommandBuilder command = {"KV.TXN"};
  command.add(txn);
  return send_write<TxnResult>(*core_, command.words(), {routing_key(txn)}, options,
                               wire::as_txn_result);
}

Pending<RateLimitResult> Client::rate_limit(std::string_view name, const RateLimit& limit,
                                            const WriteOptions& options) {
  if (Status status = wire::check_rate_limit_options(options); !status.ok()) {
    return wire::failed_call<RateLimitResult>(std::move(status));
  }
  CommandBuilder command = {"KV.LIMIT", name};
  command.add_number(limit.burst);
  command.add_number(limit.tokens);
  command.add_number(static_cast<uint64_t>(wire::round_up_to_millis(limit.period).millis()));
  command.add("COST", limit.cost);
  return send_write<RateLimitResult>(*core_, command.words(), {name}, options, as_rate_limit);
}

// ---- many keys ----------------------------------------------------------------------------------

Pending<uint64_t> Client::put_many(const Pairs& pairs, const PutManyOptions& options) {
  if (pairs.empty()) {
    return invalid_call<uint64_t>("the batch must not be empty");
  }
  if (Status status = wire::check_options(options); !status.ok()) {
    return wire::failed_call<uint64_t>(std::move(status));
  }
  CommandBuilder command = {"KV.MPUT"};
  command.add_number(pairs.size());
  for (const auto& [key, value] : pairs) {
    command.add(key, value);
  }
  command.add_ttl(options.ttl);
  command.add_if_set("NX", options.if_absent);
  return send_write<uint64_t>(*core_, command.words(), {pairs.front().first},
                              write_options_of(options), as_number<uint64_t>);
}

Pending<std::vector<std::optional<Entry>>> Client::get_many(const Keys& keys,
                                                            const GetOptions& options) {
  if (keys.empty()) {
    return invalid_call<std::vector<std::optional<Entry>>>("the batch must not be empty");
  }
  Words words = {"KV.MGET"};
  words.append_range(keys);
  return send_read(*core_, words, keys.front(), options, as_entries);
}

Pending<uint64_t> Client::delete_many(const Keys& keys, const WriteOptions& options) {
  if (keys.empty()) {
    return invalid_call<uint64_t>("the batch must not be empty");
  }
  Words words = {"KV.MDEL"};
  words.append_range(keys);
  return send_write<uint64_t>(*core_, words, {keys.front()}, options, as_number<uint64_t>);
}

Pending<uint64_t> Client::touch_many(const Keys& keys, Duration ttl, const WriteOptions& options) {
  if (keys.empty()) {
    return invalid_call<uint64_t>("the batch must not be empty");
  }
  if (Status status = wire::require_positive("ttl", ttl); !status.ok()) {
    return wire::failed_call<uint64_t>(std::move(status));
  }
  const std::string millis = std::to_string(wire::round_up_to_millis(ttl).millis());
  Words words = {"KV.MTOUCH", millis};
  words.append_range(keys);
  return send_write<uint64_t>(*core_, words, {keys.front()}, options, as_number<uint64_t>);
}

Pending<Page> Client::scan(const ScanOptions& options, const GetOptions& get_options) {
  if (Status status = wire::check_options(options); !status.ok()) {
    return wire::failed_call<Page>(std::move(status));
  }
  CommandBuilder command = {"KV.SCAN"};
  command.add_if_set("PREFIX", options.prefix);
  command.add_if_set("FROM", options.start);
  command.add_if_set("BELOW", options.end);
  command.add_page_options(options);
  return send_read_to_slot(*core_, command.words(),
                           core_->slot_for_prefix(options.prefix.value_or("")), get_options,
                           as_page);
}

// ---- indexes ------------------------------------------------------------------------------------

Pending<bool> Client::create_index(std::string_view index, std::string_view field,
                                   const IndexOptions& options) {
  CommandBuilder command = {"KV.CREATEINDEX", index, field};
  command.add_if_set("UNIQUE", options.unique);
  return send_write<bool>(*core_, command.words(), {}, {}, as_number<bool>);
}

Pending<bool> Client::delete_index(std::string_view index) {
  return send_write<bool>(*core_, {"KV.DROPINDEX", index}, {}, {}, as_number<bool>);
}

Pending<std::vector<IndexInfo>> Client::indexes() {
  return send_read_to_slot(*core_, {"KV.INDEXES"}, core_->slot_for_prefix({}), {}, as_indexes);
}

Pending<Page> Client::find(std::string_view index, const FindOptions& options,
                           const GetOptions& get_options) {
  if (Status status = wire::check_options(options); !status.ok()) {
    return wire::failed_call<Page>(std::move(status));
  }
  CommandBuilder command = {"KV.FIND", index};
  command.add_if_set("EQUALS", options.equals);
  command.add_if_set("FROM", options.from);
  command.add_if_set("ABOVE", options.above);
  command.add_if_set("TO", options.to);
  command.add_if_set("BELOW", options.below);
  command.add_page_options(options);
  return send_read_to_slot(*core_, command.words(), core_->slot_for_prefix({}), get_options,
                           as_page);
}

}  // namespace quorate
