// SPDX-License-Identifier: Apache-2.0
// The rows for backups: the contents of a group, page by page, and all of its changes.
#include "base/limits.h"
#include "base/text.h"
#include "http/arguments.h"
#include "kv/api/http_rows.h"

namespace quorate::http {

namespace {

// JSON and base64 make a page a third larger, and it must stay below the limit of clients.
constexpr uint64_t kDumpPageBytes = 4 * 1024 * 1024;

// A cursor holds the bytes of the next request.
std::string cursor_of(const kv::Dumped& dumped) {
  std::string bytes;
  kv::encode(kv::Query(kv::Dump{.after = dumped.after,
                                .is_behind = true,
                                .is_done = dumped.is_done,
                                .since = dumped.since,
                                .bytes_max = kDumpPageBytes}),
             bytes);
  return base64_encode(bytes);
}

// The views of the request live in `bytes`.
Result<kv::Dump> read_cursor(const std::optional<std::string>& text, std::string& bytes) {
  if (!text.has_value()) {
    return kv::Dump{.bytes_max = kDumpPageBytes};
  }
  bytes = base64_decode(*text).value_or("");
  Result<kv::Query> query = kv::decode_query(bytes);
  if (!query.ok() || !std::holds_alternative<kv::Dump>(*query)) {
    return Status(Code::kInvalidArgument, "'cursor' must be what the page before gave");
  }
  return std::get<kv::Dump>(*query);
}

// The head of a collection has another name than a value, so that nobody takes it for a string.
void write_stored(redis::Type type, std::string_view value, JsonWriter& json) {
  write_bytes(type == redis::Type::kString ? "value" : "head", value, json);
  if (type != redis::Type::kString) {
    json.field("key_type", redis::name_of(type));
  }
}

void write_entry(const kv::Dumped::Entry& entry, JsonWriter& json) {
  json.begin_object();
  if (!entry.is_row) {
    json.field("keyspace", entry.keyspace.value());
  }
  write_bytes(entry.is_row ? "row" : "key", entry.key, json);
  if (!entry.item.found()) {
    json.field("gone", true).end_object();
    return;
  }
  write_stored(entry.item.type, entry.item.value, json);
  if (!entry.is_row) {
    json.field("version", entry.item.version);
  }
  if (entry.item.expires != Stamp::never()) {
    json.field("expires_at_ms", entry.item.expires.millis());
  }
  json.end_object();
}

// Reads the number of a group that holds keys.
Result<GroupId> read_group(const boost::json::object& body, uint64_t groups) {
  const Result<std::optional<uint64_t>> group = number_field(body, "group");
  RETURN_IF_ERROR(group);
  if (group->value_or(0) == 0 || **group > groups) {
    return Status(Code::kInvalidArgument, "'group' must be the number of a group that holds keys");
  }
  return GroupId(static_cast<uint32_t>(**group));
}

void write_entry(const kv::Trailed::Entry& entry, JsonWriter& json) {
  using Kind = kv::Change::Kind;
  const kv::Change& change = entry.change;
  json.begin_object().field("type", name_of(change.kind));
  json.field("keyspace", entry.keyspace.value());
  json.field("revision", change.revision.value()).field("at_ms", entry.at.millis());
  if (change.kind == Kind::kIndex || change.kind == Kind::kUnindex) {
    write_bytes("index", change.key, json);
  } else if (change.kind == Kind::kRow || change.kind == Kind::kUnrow) {
    write_bytes("row", change.key, json);
  } else if (!change.key.empty()) {
    write_bytes("key", change.key, json);
  }
  if (change.kind == Kind::kIndex) {
    write_bytes("field", change.value, json);
    json.field("unique", change.version != 0);
  } else if (change.kind == Kind::kPut || change.kind == Kind::kRow) {
    write_stored(change.type, change.value, json);
  }
  if (change.kind == Kind::kPut || change.kind == Kind::kTouch) {
    json.field("version", change.version);
  } else if (change.kind == Kind::kSettle) {
    json.field("settings", change.version);
  }
  if (entry.expires != Stamp::never()) {
    json.field("expires_at_ms", entry.expires.millis());
  }
  if (entry.has_more) {
    json.field("more", true);
  }
  json.end_object();
}

}  // namespace

// Returns all changes of whole groups. The route has already checked the caller's rights.
Status KvRows::trail(const Asked& asked, const Responder& responder) {
  Reading read;
  const kv::ReadOptions options = read(read_read_options(asked.request));
  const auto body = read(read_body(asked.request, {"group", "after", "limit"}));
  const GroupId group = read(read_group(body, api_.proposer().groups()));
  const auto after = read(number_field(body, "after"));
  const uint64_t limit = read(number_field(body, "limit")).value_or(0);
  RETURN_IF_ERROR(read.status());
  if (!after) {
    return Status(Code::kInvalidArgument, "'after' must be a revision of the group");
  }
  const kv::Trail trail{.after = Revision(*after), .limit = limit, .bytes_max = kDumpPageBytes};
  api_.trail(
      group, trail, options,
      answer<kv::Trailed>(responder, [](const kv::Trailed& trailed, JsonWriter& json, Stamp) {
        json.field("through", trailed.through.value());
        json.field("revision", trailed.revision.value());
        json.field("at_ms", trailed.at.millis());
        json.key("changes").begin_array();
        for (const kv::Trailed::Entry& entry : trailed.entries) {
          write_entry(entry, json);
        }
        json.end_array();
      }));
  return Status::success();
}

Status KvRows::dump(const Asked& asked, const Responder& responder) {
  Reading read;
  const kv::ReadOptions options = read(read_read_options(asked.request));
  const auto body = read(read_body(asked.request, {"group", "cursor"}));
  const GroupId group = read(read_group(body, api_.proposer().groups()));
  std::string bytes;
  const kv::Dump dump = read(read_cursor(read(text_field(body, "cursor")), bytes));
  RETURN_IF_ERROR(read.status());
  api_.dump(group, dump, options,
            answer<kv::Dumped>(responder, [](const kv::Dumped& dumped, JsonWriter& json, Stamp) {
              json.field("complete", dumped.is_done && dumped.since == dumped.revision);
              json.field("revision", dumped.since.value());
              json.field("at_ms", dumped.at.millis());
              json.field("cursor", std::string_view(cursor_of(dumped)));
              json.key("entries").begin_array();
              for (const kv::Dumped::Entry& entry : dumped.entries) {
                write_entry(entry, json);
              }
              json.end_array();
            }));
  return Status::success();
}

}  // namespace quorate::http
