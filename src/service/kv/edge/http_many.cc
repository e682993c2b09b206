// SPDX-License-Identifier: Apache-2.0
// The rows of many keys, in JSON.
#include <boost/json/array.hpp>

#include "base/limits.h"
#include "edge/http/arguments.h"
#include "service/kv/edge/http_rows.h"

namespace quorate::edge::http {

namespace json = boost::json;
namespace kv = service::kv;

namespace {

// More JSON would block the loop, and so all other clients. A page has at least one item.
constexpr uint64_t kPageBytes = 1 << 20;

Result<kv::Scan> read_scan(const json::object& body, Arena& arena) {
  Reading read;
  kv::Scan scan;
  scan.range = read(read_range(body, arena));
  scan.backwards = read(flag_field(body, "reverse")).value_or(false);
  scan.with_values = !read(flag_field(body, "keys_only")).value_or(false);
  scan.limit = read(number_field(body, "limit")).value_or(100);
  scan.bytes_max = kPageBytes;
  const std::string_view resume = read(bytes_field(body, "resume", arena)).value_or("");
  RETURN_IF_ERROR(read.status());
  if (!resume.empty()) {
    scan.range = kv::range_behind(scan.range, resume, scan.backwards, arena.emplace_back());
  }
  return scan;
}

}  // namespace

Status KvRows::put_many(const Asked& asked, const Responder& responder) {
  RETURN_IF_ERROR(refuse_tags(asked.request));
  Reading read;
  const kv::WriteOptions options = read(read_write_options(asked.request));
  const json::object body = read(read_body(asked.request, {"items", "if_all_absent"}));
  const bool absent = read(flag_field(body, "if_all_absent")).value_or(false);
  RETURN_IF_ERROR(read.status());
  const json::value* items = body.if_contains("items");
  if (items == nullptr || !items->is_array()) {
    return Status(Code::kInvalidArgument, "'items' must be a list");
  }
  Arena arena;
  kv::PutMany command;
  command.keyspace = asked.keyspace;
  command.if_all_absent = absent;
  command.items.reserve(std::min(items->get_array().size(), limits::kBatchItemsMax));
  for (const json::value& entry : items->get_array()) {
    const Result<kv::PutMany::Item> item = read_item(entry, arena);
    RETURN_IF_ERROR(item);
    command.items.push_back(*item);
  }
  api_.put_many(command, options,
                answer<kv::Stored>(responder, [](const kv::Stored& stored, JsonWriter& out, Stamp) {
                  out.field("count", stored.count);
                }));
  return Status::success();
}

Status KvRows::get_many(const Asked& asked, const Responder& responder) {
  Reading read;
  const kv::ReadOptions options = read(read_read_options(asked.request));
  const json::object body = read(read_body(asked.request, {"keys", "keys_only"}));
  auto arena = std::make_shared<Arena>();
  kv::GetMany query;
  query.keyspace = asked.keyspace;
  query.with_values = !read(flag_field(body, "keys_only")).value_or(false);
  query.keys = read(read_keys(body, *arena));
  RETURN_IF_ERROR(read.status());
  // The items come in the order of the question and do not repeat its keys.
  const auto write = [arena, asked = query.keys, with_values = query.with_values](
                         const kv::Items& items, JsonWriter& out, Stamp now) {
    out.key("items").begin_array();
    for (size_t i = 0; i < items.items.size() && i < asked.size(); ++i) {
      if (!items.items[i].found()) {
        out.null();
        continue;
      }
      out.begin_object();
      write_bytes("key", asked[i], out);
      write_item(items.items[i], with_values, now, out);
      out.end_object();
    }
    out.end_array();
  };
  api_.get_many(query, options, answer<kv::Items>(responder, write));
  return Status::success();
}

Status KvRows::delete_many(const Asked& asked, const Responder& responder) {
  RETURN_IF_ERROR(refuse_tags(asked.request));
  Reading read;
  const kv::WriteOptions options = read(read_write_options(asked.request));
  const json::object body = read(read_body(asked.request, {"keys"}));
  Arena arena;
  const kv::DeleteMany command{asked.keyspace, read(read_keys(body, arena))};
  RETURN_IF_ERROR(read.status());
  api_.delete_many(
      command, options,
      answer<kv::Removed>(responder, [](const kv::Removed& removed, JsonWriter& out, Stamp) {
        out.field("count", removed.count);
      }));
  return Status::success();
}

Status KvRows::touch_many(const Asked& asked, const Responder& responder) {
  RETURN_IF_ERROR(refuse_tags(asked.request));
  Reading read;
  const kv::WriteOptions options = read(read_write_options(asked.request));
  const json::object body = read(read_body(asked.request, {"keys", "ttl", "persist"}));
  const auto ttl = read(duration_field(body, "ttl"));
  const bool persist = read(flag_field(body, "persist")).value_or(false);
  RETURN_IF_ERROR(read.status());
  if (ttl.has_value() == persist) {
    return Status(Code::kInvalidArgument, "give either 'ttl' or 'persist'");
  }
  Arena arena;
  const kv::TouchMany command{asked.keyspace, ttl ? kv::Lifetime::lasting(*ttl) : kv::Lifetime(),
                              read(read_keys(body, arena))};
  RETURN_IF_ERROR(read.status());
  api_.touch_many(command, options,
                  answer<kv::Touched>(responder, [](const kv::Touched& touched, JsonWriter& out,
                                                    Stamp) { out.field("count", touched.count); }));
  return Status::success();
}

// Deletes at most `limit` keys of each group, so that no step takes long; `more` tells the client
// to continue.
Status KvRows::delete_range(const Asked& asked, const Responder& responder) {
  RETURN_IF_ERROR(refuse_tags(asked.request));
  Reading read;
  const kv::WriteOptions options = read(read_write_options(asked.request));
  const json::object body =
      read(read_body(asked.request, {"prefix", "prefix_base64", "start", "start_base64", "end",
                                     "end_base64", "limit", "all"}));
  Arena arena;
  const kv::DeleteRange command{.keyspace = asked.keyspace,
                                .range = read(read_range(body, arena)),
                                .limit = read(number_field(body, "limit")).value_or(0)};
  const bool all = read(flag_field(body, "all")).value_or(false);
  RETURN_IF_ERROR(read.status());
  if ((command.range.begin.empty() && command.range.end.empty()) != all) {
    return Status(Code::kInvalidArgument,
                  "give 'prefix', 'start' or 'end'; or 'all', to delete every key");
  }
  api_.delete_range(
      command, options,
      answer<kv::Removed>(responder, [](const kv::Removed& removed, JsonWriter& out, Stamp) {
        out.field("count", removed.count).field("more", removed.more);
      }));
  return Status::success();
}

Status KvRows::scan(const Asked& asked, const Responder& responder) {
  Reading read;
  const kv::ReadOptions options = read(read_read_options(asked.request));
  const json::object body = read(read_body(
      asked.request, {"prefix", "prefix_base64", "start", "start_base64", "end", "end_base64",
                      "limit", "reverse", "keys_only", "resume", "resume_base64"}));
  Arena arena;
  kv::Scan scan = read(read_scan(body, arena));
  RETURN_IF_ERROR(read.status());
  scan.keyspace = asked.keyspace;
  const auto write = [with_values = scan.with_values](const kv::Page& page, JsonWriter& out,
                                                      Stamp now) {
    out.key("items").begin_array();
    for (const kv::Item& item : page.items) {
      out.begin_object();
      write_bytes("key", item.key, out);
      write_item(item, with_values, now, out);
      out.end_object();
    }
    out.end_array();
    if (!page.resume.empty()) {
      write_bytes("resume", page.resume, out);
    }
  };
  api_.scan(scan, options, answer<kv::Page>(responder, write));
  return Status::success();
}

Status KvRows::stats(const Asked& asked, const Responder& responder) {
  const Result<kv::ReadOptions> options = read_read_options(asked.request);
  RETURN_IF_ERROR(options);
  api_.stats({.keyspace = asked.keyspace}, *options,
             answer<kv::Usage>(responder, [](const kv::Usage& usage, JsonWriter& out, Stamp) {
               out.field("keys", usage.keys).field("bytes", usage.bytes);
               out.field("expiring", usage.expiring).field("saved_bytes", usage.saved_bytes);
             }));
  return Status::success();
}

}  // namespace quorate::edge::http
