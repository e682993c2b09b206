// SPDX-License-Identifier: Apache-2.0
// Rows of secondary indexes.
#include <boost/json/serialize.hpp>

#include "edge/http/arguments.h"
#include "service/kv/edge/http_rows.h"

namespace quorate::edge::http {

namespace json = boost::json;
namespace kv = service::kv;

namespace {

// The fields of the body as JSON texts, which the arena holds.
Result<kv::FindBounds> read_bounds(const json::object& body, Arena& arena) {
  const auto field = [&](std::string_view name) -> std::optional<std::string_view> {
    const json::value* const value = body.if_contains({name.data(), name.size()});
    if (value == nullptr) {
      return std::nullopt;
    }
    return arena.emplace_back(json::serialize(*value));
  };
  return kv::bounds_of({.equals = field("equals"),
                        .from = field("from"),
                        .above = field("above"),
                        .to = field("to"),
                        .below = field("below")});
}

constexpr auto write_settled = [](const kv::Settled& settled, JsonWriter& out, Stamp) {
  out.field("changed", settled.steps > 0);
};

}  // namespace

Status KvRows::create_index(const Asked& asked, const Responder& responder) {
  Reading read;
  const kv::WriteOptions options = read(read_write_options(asked.request));
  const json::object body = read(read_body(asked.request, {"index", "field", "unique"}));
  const std::string name = read(text_field(body, "index")).value_or("");
  const std::string path = read(text_field(body, "field")).value_or("");
  const bool unique = read(flag_field(body, "unique")).value_or(false);
  RETURN_IF_ERROR(read.status());
  api_.create_index({.keyspace = asked.keyspace, .index = name, .path = path, .unique = unique},
                    options, answer<kv::Settled>(responder, write_settled));
  return Status::success();
}

Status KvRows::drop_index(const Asked& asked, const Responder& responder) {
  Reading read;
  const kv::WriteOptions options = read(read_write_options(asked.request));
  const json::object body = read(read_body(asked.request, {"index"}));
  const std::string name = read(text_field(body, "index")).value_or("");
  RETURN_IF_ERROR(read.status());
  api_.drop_index({.keyspace = asked.keyspace, .index = name}, options,
                  answer<kv::Settled>(responder, write_settled));
  return Status::success();
}

Status KvRows::indexes(const Asked& asked, const Responder& responder) {
  const Result<kv::ReadOptions> options = read_read_options(asked.request);
  RETURN_IF_ERROR(options);
  const auto write = [](const kv::IndexList& list, JsonWriter& out, Stamp) {
    out.key("indexes").begin_array();
    for (const kv::IndexList::Index& index : list.indexes) {
      out.begin_object().field("index", index.name).field("field", index.path);
      out.field("unique", index.unique).field("state", name_of(index.stage));
      out.field("entries", index.entries);
      if (name_of(index.stage) == "failed") {
        write_bytes("conflict", index.cursor, out);
      }
      out.end_object();
    }
    out.end_array();
  };
  api_.indexes({.keyspace = asked.keyspace}, *options, answer<kv::IndexList>(responder, write));
  return Status::success();
}

Status KvRows::find(const Asked& asked, const Responder& responder) {
  Reading read;
  const kv::ReadOptions options = read(read_read_options(asked.request));
  const json::object body =
      read(read_body(asked.request, {"index", "equals", "from", "above", "to", "below", "limit",
                                     "reverse", "keys_only", "resume", "resume_base64"}));
  Arena arena;
  const std::string name = read(text_field(body, "index")).value_or("");
  const kv::FindBounds bounds = read(read_bounds(body, arena));
  const kv::Find find{.keyspace = asked.keyspace,
                      .index = name,
                      .begin = bounds.begin,
                      .end = bounds.end,
                      .after = read(bytes_field(body, "resume", arena)).value_or(""),
                      .backwards = read(flag_field(body, "reverse")).value_or(false),
                      .with_values = !read(flag_field(body, "keys_only")).value_or(false),
                      .limit = read(number_field(body, "limit")).value_or(100)};
  RETURN_IF_ERROR(read.status());
  const auto write = [with_values = find.with_values](const kv::Hits& hits, JsonWriter& out,
                                                      Stamp now) {
    out.key("items").begin_array();
    for (const kv::Hit& hit : hits.hits) {
      out.begin_object();
      write_bytes("key", hit.key(), out);
      write_item(hit.item, with_values, now, out);
      out.end_object();
    }
    out.end_array();
    if (!hits.resume.empty()) {
      write_bytes("resume", hits.resume, out);
    }
  };
  api_.find(find, options, answer<kv::Hits>(responder, write));
  return Status::success();
}

}  // namespace quorate::edge::http
