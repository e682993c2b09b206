// SPDX-License-Identifier: Apache-2.0
#include "programs/cli/commands/migrate/key_copier.h"

#include <algorithm>
#include <bit>
#include <cstdlib>
#include <future>

#include "base/format.h"
#include "base/hash.h"
#include "base/limits.h"
#include "base/prng.h"
#include "programs/cli/commands/migrate/batch_uploader.h"

namespace quorate::cli {
namespace {

using kv::ElementCursor;
using redis::Type;

constexpr uint64_t kElementsPerCommand = 500;
constexpr size_t kCommandsPerBatch = 1'000;
// The target size of a command and of a batch of commands. Nothing more is added once this size is
// reached.
constexpr size_t kTargetBatchBytes = 1024 * 1024;

size_t size_of(const Strings& words) {
  size_t bytes = 0;
  for (const std::string& word : words) {
    bytes += word.size();
  }
  return bytes;
}

// ---- reading ------------------------------------------------------------------------------------

// Runs HPEXPIRETIME commands on `source`. A server without that command has no hash field TTLs, so
// the result is then a null reply for each command.
Result<std::vector<ReplyTree>> read_field_expiries(RedisEndpoint& source,
                                                   const std::vector<Strings>& commands) {
  Result<std::vector<ReplyTree>> replies = source.run(commands);
  if (replies.status().code() == Code::kInvalidArgument ||
      (replies.ok() && !replies->empty() && replies->front().is_error() &&
       replies->front().text.starts_with("ERR unknown command"))) {
    return std::vector<ReplyTree>(commands.size());
  }
  return replies;
}

// Builds the command that reads the expiry times of the fields or members in a reply of HSCAN or
// SSCAN. Returns an empty command if the reply has no elements that could expire.
Strings field_expiry_command(const RedisEndpoint& source, ElementCursor element_cursor,
                             const ReplyTree& page) {
  const bool is_hash = element_cursor.type == Type::kHash;
  if (page.is_error() ||
      !(is_hash || (element_cursor.type == Type::kSet && source.has_member_ttls))) {
    return {};
  }
  const std::vector<Strings> fields = element_cursor.parse_page(page);
  Strings command = {is_hash ? "HPEXPIRETIME" : "SPEXPIRETIME", element_cursor.key,
                     is_hash ? "FIELDS" : "MEMBERS", std::to_string(fields.size())};
  for (const Strings& field : fields) {
    command.push_back(field[0]);
  }
  return fields.empty() ? Strings() : command;
}

std::vector<Strings> pending_commands(const std::string& key, const std::string& group,
                                      const std::string& from) {
  return {{"TIME"}, {"XPENDING", key, group, from, "+", std::to_string(kElementsPerCommand)}};
}

// The replies that describe a stream, apart from its entries.
struct StreamHead {
  ReplyTree info;  // of XINFO STREAM FULL
  // For each group that has pending entries, the replies to its first pending_commands().
  std::map<std::string, std::vector<ReplyTree>> pending;
};

// Reads the heads of the streams with one pipeline for all of them, and one for all their groups.
Result<std::map<std::string, StreamHead>> read_stream_heads(RedisEndpoint& source,
                                                            const Strings& keys) {
  std::vector<Strings> commands;
  for (const std::string& key : keys) {
    commands.push_back({"XINFO", "STREAM", key, "FULL", "COUNT", "1"});
  }
  Result<std::vector<ReplyTree>> replies = source.run(std::exchange(commands, {}));
  RETURN_IF_ERROR(replies);
  std::map<std::string, StreamHead> heads;
  std::vector<std::vector<ReplyTree>*> receivers;  // for each command
  const auto read_pending_pages = [&]() -> Status {
    Result<std::vector<ReplyTree>> pages = source.run(std::exchange(commands, {}));
    RETURN_IF_ERROR(pages);
    for (size_t at = 0; at < receivers.size(); ++at) {
      receivers[at]->push_back(std::move((*pages)[at]));
    }
    receivers.clear();
    return Status::success();
  };
  for (size_t at = 0; at < keys.size(); ++at) {
    StreamHead& head = heads[keys[at]] = {std::move((*replies)[at]), {}};
    for (const ReplyTree& group : head.info.field("groups").items) {
      const std::string& name = group.field("name").text;
      if (group.field("pel-count").text != "0") {
        std::ranges::move(pending_commands(keys[at], name, "-"), std::back_inserter(commands));
        receivers.resize(commands.size(), &head.pending[name]);
      }
      if (commands.size() >= kCommandsPerBatch) {
        RETURN_IF_ERROR(read_pending_pages());
      }
    }
  }
  RETURN_IF_ERROR(read_pending_pages());
  return heads;
}

// Reads one collection, such as a hash or a stream, page by page, and emits the commands that
// recreate it. After an error reply, it records the key as a failure and stops.
class CollectionReader {
 public:
  CollectionReader(RedisEndpoint& source, ElementCursor element_cursor, KeySink& sink)
      : source_(source),
        element_cursor_(std::move(element_cursor)),
        key_(element_cursor_.key),
        sink_(sink) {}

  // `reply` is the reply to the command for the first page, which the caller has already sent.
  // `expiries` is the reply to field_expiry_command() for that page. `head` is for a stream.
  Status read(ReplyTree reply, ReplyTree expiries, StreamHead head) {
    RETURN_IF_ERROR(emit({"DEL", key_}));
    const bool is_stream = element_cursor_.type == Type::kStream;
    if (is_stream) {
      RETURN_IF_ERROR(read_consumer_groups(std::move(head)));
    }
    if (is_stream && sink_.skips_entries(key_)) {
      const ReplyTree& length = stream_info_.field("length");
      copied_entry_count_ = static_cast<uint64_t>(length.number);
      RETURN_IF_ERROR(
          emit({"XLEN", key_, length.text, stream_info_.field("entries").at(0).at(0).text}));
      return finish_stream();
    }
    while (!sink_.failures.contains(key_)) {
      if (reply.is_too_large() && element_cursor_.limit > 1) {
        element_cursor_.limit /= 2;
      } else if (check_reply(reply) && check_reply(expiries)) {
        if (is_stream) {
          RETURN_IF_ERROR(add_entries(element_cursor_.parse_page(reply)));
        } else {
          RETURN_IF_ERROR(add_with_expiries(element_cursor_.parse_page(reply), expiries));
        }
        if (element_cursor_.cursor.empty()) {
          if (!is_stream) {
            return Status::success();
          }
          return finish_stream();
        }
      }
      Result<std::vector<ReplyTree>> next = source_.run({element_cursor_.command()});
      RETURN_IF_ERROR(next);
      reply = std::move(next->front());
      expiries = {};
      if (const Strings command = field_expiry_command(source_, element_cursor_, reply);
          !command.empty()) {
        next = read_field_expiries(source_, {command});
        RETURN_IF_ERROR(next);
        expiries = std::move(next->front());
      }
    }
    return Status::success();
  }

 private:
  Status emit(Strings command) { return sink_.add_command(key_, std::move(command)); }

  bool check_reply(const ReplyTree& reply) {
    if (reply.is_error()) {
      sink_.failures.emplace(key_, reply.text);
    }
    return !reply.is_error();
  }

  // Emits the commands that add these elements and set their TTLs. `expiries` is the reply to
  // field_expiry_command() for the same elements; it is null if none of them can have a TTL.
  Status add_with_expiries(std::vector<Strings> elements, const ReplyTree& expiries) {
    constexpr int64_t kNoSuchField = -2;
    std::vector<Strings> kept;
    std::vector<Strings> commands;
    for (size_t at = 0; at < elements.size(); ++at) {
      const ReplyTree& time = expiries.at(at);
      if (time.number > 0 && element_cursor_.type == Type::kSet) {
        sink_.failures.emplace(key_, "its members have TTLs, which Quorate does not support");
      } else if (time.number > 0) {
        commands.push_back({"HPEXPIREAT", key_, time.text, "FIELDS", "1", elements[at][0]});
      }
      if (time.number != kNoSuchField) {  // otherwise the field has just expired
        kept.push_back(std::move(elements[at]));
      }
    }
    RETURN_IF_ERROR(add(std::move(kept)));
    for (Strings& command : commands) {
      RETURN_IF_ERROR(emit(std::move(command)));
    }
    return Status::success();
  }

  static const char* insert_command_name(Type type) {
    switch (type) {
      case Type::kList: return "RPUSH";
      case Type::kSet: return "SADD";
      case Type::kHash: return "HSET";
      default: return "ZADD";
    }
  }

  Status add(std::vector<Strings> elements) {
    const Type type = element_cursor_.type;
    const Strings command_prefix = {insert_command_name(type), key_};
    Strings command = command_prefix;
    size_t bytes = 0;
    for (Strings& element : elements) {
      if (type == Type::kSortedSet) {
        std::swap(element[0], element[1]);
      }
      bytes += size_of(element);
      std::move(element.begin(), element.end(), std::back_inserter(command));
      if (bytes >= kTargetBatchBytes || &element == &elements.back()) {
        RETURN_IF_ERROR(emit(std::exchange(command, command_prefix)));
        bytes = 0;
      }
    }
    return Status::success();
  }

  Status read_consumer_groups(StreamHead head) {
    stream_info_ = std::move(head.info);
    if (stream_info_.field("iids-tracked").number > 0) {
      sink_.failures.emplace(key_,
                             "it has idempotency IDs (XADD IDMP), which Quorate does not support");
    }
    for (const ReplyTree& group :
         (check_reply(stream_info_) ? stream_info_.field("groups") : stream_info_).items) {
      const std::string& name = group.field("name").text;
      RETURN_IF_ERROR(emit(
          {"XGROUP", "CREATE", key_, name, group.field("last-delivered-id").text, "MKSTREAM"}));
      for (const ReplyTree& consumer : group.field("consumers").items) {
        RETURN_IF_ERROR(
            emit({"XGROUP", "CREATECONSUMER", key_, name, consumer.field("name").text}));
      }
      if (const auto found = head.pending.find(name); found != head.pending.end()) {
        RETURN_IF_ERROR(read_pending(name, std::move(found->second)));
      }
    }
    return Status::success();
  }

  // Copies the pending entries of a consumer group with XCLAIM. XCLAIM works only on existing
  // entries, but a pending entry may have been deleted from the stream. So a placeholder entry is
  // added and claimed for each pending id, before the real entries are copied. XTRIM then removes
  // the placeholders. XDEL is not used, because it would raise the stream's maximum deleted ID.
  Status read_pending(const std::string& group, Result<std::vector<ReplyTree>> replies) {
    for (;;) {
      RETURN_IF_ERROR(replies);
      const ReplyTree& time = replies->front();
      const ReplyTree& page = replies->back();
      if (!check_reply(time) || !check_reply(page) || page.items.empty()) {
        break;
      }
      const int64_t now =
          std::atoll(time.at(0).text.c_str()) * 1'000 + std::atoll(time.at(1).text.c_str()) / 1'000;
      for (const ReplyTree& pending_entry : page.items) {  // id, consumer, idle time, deliveries
        const std::string& id = pending_entry.at(0).text;
        if (pending_entry.at(2).number < 0) {
          sink_.failures.emplace(
              key_, "it has a pending entry released with XNACK, which Quorate does not support");
        }
        // XCLAIM needs an existing entry, so add a placeholder. NOMKSTREAM only makes this command
        // differ from the XADD of a real entry with an empty field, because a copy is verified by
        // comparing hashes of the emitted commands.
        RETURN_IF_ERROR(emit({"XADD", key_, "NOMKSTREAM", id, "", ""}));
        RETURN_IF_ERROR(emit({"XCLAIM", key_, group, pending_entry.at(1).text, "0", id,
                              "RETRYCOUNT", pending_entry.at(3).text, "FORCE", "JUSTID", "TIME",
                              std::to_string(now - pending_entry.at(2).number)}));
      }
      RETURN_IF_ERROR(emit({"XTRIM", key_, "MAXLEN", "0"}));
      RETURN_IF_ERROR(emit({"XSETID", key_, "0-0", "ENTRIESADDED", "0"}));
      if (page.items.size() < kElementsPerCommand) {
        break;
      }
      const std::string from = kv::next_entry_id(page.items.back().at(0).text);
      if (from.empty()) {
        break;
      }
      replies = source_.run(pending_commands(key_, group, from));
    }
    return Status::success();
  }

  // Stops at the last ID of `stream_info_`, because XSETID would fail after a newer entry.
  Status add_entries(std::vector<Strings> entries) {
    const auto last = kv::parse_entry_id(stream_info_.field("last-generated-id").text);
    for (Strings& entry : entries) {
      if (kv::parse_entry_id(entry.front()) > last) {
        element_cursor_.cursor.clear();
        break;
      }
      entry.insert(entry.begin(), {"XADD", key_});
      RETURN_IF_ERROR(emit(std::move(entry)));
      ++copied_entry_count_;
    }
    return Status::success();
  }

  Status finish_stream() {
    const std::vector<ReplyTree>& groups = stream_info_.field("groups").items;
    if (copied_entry_count_ == 0 && groups.empty()) {
      RETURN_IF_ERROR(emit({"XGROUP", "CREATE", key_, "new", "0", "MKSTREAM"}));
      RETURN_IF_ERROR(emit({"XGROUP", "DESTROY", key_, "new"}));
    }
    // Redis before version 7 does not report these two fields, so they may be null.
    const ReplyTree& added = stream_info_.field("entries-added");
    const ReplyTree& deleted = stream_info_.field("max-deleted-entry-id");
    const std::string& last = stream_info_.field("last-generated-id").text;
    const std::string deleted_id = deleted.is_null() ? "0-0" : deleted.text;
    // In Redis 7.0, a stream's maximum deleted ID can be above its last ID. Reproducing that takes
    // two XSETID commands. A target that behaves like a newer Redis rejects the second command, and
    // the key is then reported as not copied.
    const bool is_deleted_id_above_last = kv::parse_entry_id(last) < kv::parse_entry_id(deleted_id);
    RETURN_IF_ERROR(
        emit({"XSETID", key_, is_deleted_id_above_last ? deleted_id : last, "ENTRIESADDED",
              added.is_null() ? std::to_string(copied_entry_count_) : added.text, "MAXDELETEDID",
              deleted_id}));
    if (is_deleted_id_above_last) {
      RETURN_IF_ERROR(emit({"XSETID", key_, last}));
    }
    // Set each group's ENTRIESREAD last, because the target may cap it at the stream's
    // ENTRIESADDED.
    for (const ReplyTree& group : groups) {
      Strings command = {"XGROUP", "SETID", key_, group.field("name").text,
                         group.field("last-delivered-id").text};
      if (const ReplyTree& count = group.field("entries-read"); !count.is_null()) {
        command.insert(command.end(), {"ENTRIESREAD", count.text});
      }
      RETURN_IF_ERROR(emit(std::move(command)));
    }
    return Status::success();
  }

  RedisEndpoint& source_;
  ElementCursor element_cursor_;
  const std::string& key_;
  KeySink& sink_;
  // The remaining members are only used for a stream. stream_info_ is the reply of XINFO STREAM
  // FULL.
  ReplyTree stream_info_;
  uint64_t copied_entry_count_ = 0;  // the entries copied so far, without placeholders
};

// Collections are read in pages, and `pages` has the first page of each key. Reads the expiry times
// of the elements in these pages, with one pipeline.
Result<std::vector<ReplyTree>> read_first_expiries(
    RedisEndpoint& source, const std::vector<std::pair<ElementCursor, int64_t>>& keys_to_read,
    const std::vector<ReplyTree>& pages) {
  std::vector<Strings> commands;
  std::vector<size_t> key_indexes;
  for (size_t at = 0; at < keys_to_read.size(); ++at) {
    if (Strings command = field_expiry_command(source, keys_to_read[at].first, pages[at]);
        !command.empty()) {
      commands.push_back(std::move(command));
      key_indexes.push_back(at);
    }
  }
  Result<std::vector<ReplyTree>> replies = read_field_expiries(source, commands);
  RETURN_IF_ERROR(replies);
  std::vector<ReplyTree> expiries(keys_to_read.size());
  for (size_t at = 0; at < key_indexes.size(); ++at) {
    expiries[key_indexes[at]] = std::move((*replies)[at]);
  }
  return expiries;
}

// Returns two replies for each key: its type and its time of expiry.
Result<std::vector<ReplyTree>> read_metadata(RedisEndpoint& source,
                                             std::span<const std::string> keys,
                                             const std::string& expiry_command = "PEXPIRETIME") {
  std::vector<Strings> commands;
  for (const std::string& key : keys) {
    commands.insert(commands.end(), {{"TYPE", key}, {expiry_command, key}});
  }
  Result<std::vector<ReplyTree>> replies = source.run(commands);
  RETURN_IF_ERROR(replies);
  if (expiry_command == "PTTL") {
    for (size_t at = 1; at < replies->size(); at += 2) {
      if (int64_t& time = (*replies)[at].number; time >= 0) {
        time += static_cast<int64_t>(now_millis());
      }
    }
  } else if (replies->back().is_error()) {
    return read_metadata(source, keys, "PTTL");  // for Redis before version 7
  }
  return replies;
}

Status read_key_batch(RedisEndpoint& source, std::span<const std::string> keys, KeySink& sink) {
  const Result<std::vector<ReplyTree>> metadata = read_metadata(source, keys);
  RETURN_IF_ERROR(metadata);
  std::vector<Strings> commands;
  std::vector<std::pair<ElementCursor, int64_t>> keys_to_read;  // with the time of expiry, or 0
  Strings stream_keys;
  for (size_t at = 0; at < keys.size(); ++at) {
    const ReplyTree& type_name = (*metadata)[2 * at];
    const ReplyTree& expiry = (*metadata)[2 * at + 1];
    const std::optional<Type> type = kv::parse_type(type_name.text);
    if (type_name.is_error() || expiry.is_error()) {
      sink.failures.emplace(keys[at], (type_name.is_error() ? type_name : expiry).text);
    } else if (!type.has_value() && type_name.text != "none") {
      sink.failures.emplace(keys[at],
                            str_format("Quorate does not support its type, {}", type_name.text));
    } else if (type.has_value() && expiry.number != -2) {
      const uint64_t limit =
          type == Type::kStream && sink.skips_entries(keys[at]) ? 1 : kElementsPerCommand;
      keys_to_read.emplace_back(ElementCursor{.type = *type, .key = keys[at], .limit = limit},
                                std::max<int64_t>(expiry.number, 0));
      commands.push_back(keys_to_read.back().first.command());
      if (type == Type::kStream) {
        stream_keys.push_back(keys[at]);
      }
    }
  }
  Result<std::vector<ReplyTree>> pages = source.run(commands);
  RETURN_IF_ERROR(pages);
  const Result<std::vector<ReplyTree>> expiries = read_first_expiries(source, keys_to_read, *pages);
  RETURN_IF_ERROR(expiries);
  Result<std::map<std::string, StreamHead>> heads = read_stream_heads(source, stream_keys);
  RETURN_IF_ERROR(heads);
  for (size_t at = 0; at < keys_to_read.size(); ++at) {
    const auto& [element_cursor, expires_at_ms] = keys_to_read[at];
    ReplyTree& page = (*pages)[at];
    if (element_cursor.type != Type::kString) {
      RETURN_IF_ERROR(
          CollectionReader(source, element_cursor, sink)
              .read(std::move(page), (*expiries)[at], std::move((*heads)[element_cursor.key])));
      if (expires_at_ms != 0) {
        RETURN_IF_ERROR(sink.add_command(
            element_cursor.key, {"PEXPIREAT", element_cursor.key, std::to_string(expires_at_ms)}));
      }
    } else if (page.is_error()) {
      sink.failures.emplace(element_cursor.key, page.text);
    } else if (!page.is_null()) {
      Strings command = {"SET", element_cursor.key, std::move(page.text), "PXAT",
                         std::to_string(expires_at_ms)};
      command.resize(expires_at_ms == 0 ? 3 : 5);
      RETURN_IF_ERROR(sink.add_command(element_cursor.key, std::move(command)));
    }
  }
  return Status::success();
}

// ---- comparing ----------------------------------------------------------------------------------

// Computes hashes of each key's content, so that two copies can be compared. The result does not
// depend on the page size, or on the order in which a set or hash returns its members.
class FingerprintSink final : public KeySink {
 public:
  struct Fingerprint {
    std::vector<uint64_t> hashes;
    int64_t expires_at_ms = 0;
  };

  Status add_command(const std::string& key, Strings command) override {
    Fingerprint& fingerprint = fingerprints_[key];
    const std::string name = command.front();
    if (name == "PEXPIREAT" || (name == "SET" && command.size() > 3)) {
      fingerprint.expires_at_ms = std::atoll(command.back().c_str());
      command.resize(name == "SET" ? 3 : 0);
    } else if (name == "XCLAIM") {
      command.pop_back();  // ignore the delivery time, which is only approximate
    }
    size_t words_per_element = 0;
    if (name == "RPUSH" || name == "SADD") {
      words_per_element = 1;
    } else if (name == "HSET" || name == "ZADD") {
      words_per_element = 2;
    } else {
      words_per_element = command.size() - 2;
    }
    for (size_t at = 2; at < command.size(); at += words_per_element) {
      uint64_t hash = hash64(name, name == "RPUSH" ? fingerprint.hashes.size() : 0);
      for (size_t word = at; word < at + words_per_element; ++word) {
        // Hash a score by its numeric value, because versions of Redis print it with different
        // digits.
        if (name == "ZADD" && word == at) {
          hash = mix64(hash ^ std::bit_cast<uint64_t>(std::atof(command[at].c_str()) + 0.0));
        } else {
          hash = hash64(command[word], hash);
        }
      }
      fingerprint.hashes.push_back(hash);
    }
    return Status::success();
  }

  // Returns the sorted hashes of a key. Duplicates are removed, because SSCAN and HSCAN may return
  // a member twice.
  Fingerprint take_fingerprint(const std::string& key) {
    Fingerprint fingerprint = std::move(fingerprints_[key]);
    std::ranges::sort(fingerprint.hashes);
    fingerprint.hashes.erase(std::unique(fingerprint.hashes.begin(), fingerprint.hashes.end()),
                             fingerprint.hashes.end());
    return fingerprint;
  }

 private:
  std::map<std::string, Fingerprint> fingerprints_;
};

std::string describe_difference(const FingerprintSink::Fingerprint& source,
                                const FingerprintSink::Fingerprint& target,
                                const std::string& source_label, const std::string& target_label) {
  constexpr int64_t kClockSkewMillisMax = 1'000;
  if (source.hashes.empty() != target.hashes.empty()) {
    const int64_t expires_at_ms = std::max(source.expires_at_ms, target.expires_at_ms);
    const bool has_expired =
        expires_at_ms != 0 &&
        expires_at_ms < static_cast<int64_t>(now_millis()) + kClockSkewMillisMax;
    if (has_expired) {
      return "";
    }
    return "it exists only in " + (source.hashes.empty() ? target_label : source_label);
  }
  if (source.hashes != target.hashes) {
    return "its contents differ";
  }
  if (std::abs(source.expires_at_ms - target.expires_at_ms) > kClockSkewMillisMax) {
    return "its expiry time differs";
  }
  return "";
}

// A blessed key is copied, because its value matters more than its protection.
Status report_blessed_keys(RedisEndpoint& source, std::span<const std::string> keys,
                           KeySink& sink) {
  if (!source.has_blessed_keys) {
    return Status::success();
  }
  std::vector<Strings> commands;
  for (const std::string& key : keys) {
    commands.push_back({"BLESS", "GET", key});
  }
  const Result<std::vector<ReplyTree>> replies = source.run(commands);
  RETURN_IF_ERROR(replies);
  for (size_t at = 0; at < keys.size(); ++at) {
    const ReplyTree& flags = (*replies)[at];
    if (flags.is_error() && !flags.text.contains("no such key")) {
      return Status(Code::kPreconditionFailed, "BLESS GET: " + flags.text);
    }
    if (!flags.items.empty()) {
      sink.failures.emplace(keys[at],
                            "it was copied without the protection of BLESS, which "
                            "Quorate does not support");
    }
  }
  return Status::success();
}

// Returns the command that counts the elements of this type, or null if it has only one value.
const char* length_command_name(std::optional<Type> type) {
  switch (type.value_or(Type::kString)) {
    case Type::kList: return "LLEN";
    case Type::kSet: return "SCARD";
    case Type::kHash: return "HLEN";
    case Type::kSortedSet: return "ZCARD";
    case Type::kStream: return "XLEN";
    default: return nullptr;
  }
}

}  // namespace

Status read_keys(RedisEndpoint& source, std::span<const std::string> keys, KeySink& sink) {
  for (size_t at = 0; at < keys.size(); at += kKeysPerPipeline) {
    RETURN_IF_ERROR(read_key_batch(
        source, keys.subspan(at, std::min(kKeysPerPipeline, keys.size() - at)), sink));
  }
  return Status::success();
}

Result<std::map<std::string, std::string>> compare_keys(
    RedisEndpoint& source, RedisEndpoint& target, std::span<const std::string> keys,
    const std::set<std::string>& verified_streams) {
  FingerprintSink source_sink;
  FingerprintSink target_sink;
  source_sink.skips_entries =
      target_sink.skips_entries = [&](auto& key) { return verified_streams.contains(key); };
  // The two servers work at the same time, unless that is not worth a thread.
  std::future<Status> source_status =
      std::async(keys.size() > kKeysPerPipeline ? std::launch::async : std::launch::deferred,
                 [&] { return read_keys(source, keys, source_sink); });
  RETURN_IF_ERROR(read_keys(target, keys, target_sink));
  RETURN_IF_ERROR(source_status.get());
  source_sink.failures.merge(target_sink.failures);
  RETURN_IF_ERROR(report_blessed_keys(source, keys, source_sink));
  for (const std::string& key : keys) {
    if (const std::string text =
            describe_difference(source_sink.take_fingerprint(key),
                                target_sink.take_fingerprint(key), source.label, target.label);
        !text.empty()) {
      source_sink.failures.emplace(key, text);
    }
  }
  return std::move(source_sink.failures);
}

Result<Strings> existing_keys(RedisEndpoint& peer, std::span<const std::string> keys) {
  Strings found;
  for (size_t begin = 0; begin < keys.size(); begin += kCommandsPerBatch) {
    std::vector<Strings> commands;
    for (size_t at = begin; at < std::min(keys.size(), begin + kCommandsPerBatch); ++at) {
      commands.push_back({"EXISTS", keys[at]});
    }
    const Result<std::vector<ReplyTree>> replies = peer.run(commands);
    RETURN_IF_ERROR(replies);
    for (size_t at = 0; at < commands.size(); ++at) {
      if ((*replies)[at].text != "0") {
        found.push_back(keys[begin + at]);
      }
    }
  }
  return found;
}

Result<std::vector<KeyLength>> lengths_of(RedisEndpoint& peer, std::span<const std::string> keys) {
  std::vector<Strings> commands;
  for (const std::string& key : keys) {
    commands.push_back({"TYPE", key});
  }
  const Result<std::vector<ReplyTree>> types = peer.run(std::exchange(commands, {}));
  RETURN_IF_ERROR(types);
  std::vector<KeyLength> lengths;
  std::vector<size_t> key_indexes;  // for each command
  for (size_t at = 0; at < keys.size(); ++at) {
    const std::string& type = (*types)[at].text;
    lengths.push_back({type, type == "none" ? 0u : 1u});
    if (const char* const name = length_command_name(kv::parse_type(type))) {
      commands.push_back({name, keys[at]});
      key_indexes.push_back(at);
    }
  }
  const Result<std::vector<ReplyTree>> counts = peer.run(commands);
  RETURN_IF_ERROR(counts);
  for (size_t at = 0; at < commands.size(); ++at) {
    const ReplyTree& count = (*counts)[at];
    if (count.is_error() && !count.text.starts_with("WRONGTYPE")) {  // the key may have changed
      return Status(Code::kPreconditionFailed, str_format("{}: {}", commands[at][0], count.text));
    }
    lengths[key_indexes[at]].elements = static_cast<uint64_t>(count.number);
  }
  return lengths;
}

Result<std::map<std::string, std::string>> libraries_of(RedisEndpoint& peer) {
  const Result<ReplyTree> list = peer.run_one({"FUNCTION", "LIST", "WITHCODE"});
  std::map<std::string, std::string> libraries;
  if (!list.ok() && list.status().message().starts_with("FUNCTION: ERR unknown command")) {
    return libraries;  // Redis before version 7 has no functions
  }
  RETURN_IF_ERROR(list);
  for (const ReplyTree& library : list->items) {
    libraries[library.field("library_name").text] = library.field("library_code").text;
  }
  return libraries;
}

// ---- writing ------------------------------------------------------------------------------------

Status KeyWriter::add_command(const std::string& key, Strings command) {
  const size_t bytes = size_of(command);
  if (command.front() == "DEL") {
    written_collection_keys_.push_back(key);
  }
  if (bytes > limits::kValueBytesMax + limits::kRedisMemberBytesMax + 2 * kTargetBatchBytes) {
    failures.emplace(key, "a value or an element is larger than 8 MiB");
  }
  if (command.front() == "HPEXPIREAT") {
    if (!supports_field_expiry_.has_value()) {
      const auto probe = read_field_expiries(target_, {{"HPEXPIRETIME", key, "FIELDS", "1", "f"}});
      RETURN_IF_ERROR(probe);
      supports_field_expiry_ = !probe->front().is_null();
    }
    if (!*supports_field_expiry_) {
      failures.emplace(key, "its fields have TTLs, which the target does not support");
    }
  }
  if (failures.contains(key)) {
    return Status::success();
  }
  commands_.push_back(std::move(command));
  keys_.push_back(key);
  bytes_ += bytes;
  if (bytes_ < kTargetBatchBytes && commands_.size() < kCommandsPerBatch) {
    return Status::success();
  }
  return send();
}

Status KeyWriter::send() {
  const Result<std::vector<ReplyTree>> replies = target_.run(std::exchange(commands_, {}));
  RETURN_IF_ERROR(replies);
  for (size_t at = 0; at < keys_.size(); ++at) {
    if ((*replies)[at].is_error()) {
      failures.emplace(keys_[at], (*replies)[at].text);
    }
  }
  keys_.clear();
  bytes_ = 0;
  return Status::success();
}

Status KeyWriter::finish() {
  RETURN_IF_ERROR(send());
  for (const std::string& key : std::exchange(written_collection_keys_, {})) {
    if (failures.contains(key)) {
      RETURN_IF_ERROR(target_.run_one({"DEL", key}).status());
    }
  }
  return Status::success();
}

}  // namespace quorate::cli
