// SPDX-License-Identifier: Apache-2.0
// GET of one key: the value as the raw body, with its tag for caches.
#include "http/arguments.h"
#include "kv/api/http_rows.h"

namespace quorate::http {

namespace {

// The header has one tag, a list, or *; weak tags are accepted.
bool names_tag(std::string_view header, std::string_view tag) {
  return header == "*" || header.find(tag) != std::string_view::npos;
}

// A cached response shows the expiry as well, so a new one changes the tag.
std::string tag_of(const kv::Item& item) {
  const std::string modified = std::to_string(item.modified.value());
  return item.expires == Stamp::never()
             ? "\"" + modified + "\""
             : "\"" + modified + "-" + std::to_string(item.expires.millis()) + "\"";
}

// According to this node's own copy, which may lag.
bool is_large_here(kv::Api& api, const kv::Get& get) {
  constexpr size_t kLargeBytes = 256 * 1024;  // copying this takes a tenth of a millisecond
  const state::LocalRead here =
      api.proposer().read_here(api.group_of(get.keyspace, get.key), state::ServiceId::kKv,
                               {state::Consistency::kEventual, {}});
  const kv::State* const state = state::typed<kv::State>(here.machine);
  return state != nullptr &&
         state->get_more({get.keyspace, get.key, false}, here.now).value_bytes > kLargeBytes;
}

// The value itself, or JSON if that is what the client accepts.
Response value_response(const Request& request, const kv::Item& item, bool meta, Stamp now) {
  Response response;
  const bool is_json =
      meta || request.header("Accept").value_or("").starts_with("application/json");
  const bool counts_down = is_json && item.expires != Stamp::never();  // ttl_ms
  if (!counts_down && names_tag(request.header("If-None-Match").value_or(""), tag_of(item))) {
    response.status = 304;
  } else if (is_json) {
    JsonWriter json(response.body);
    json.begin_object();
    write_fields(kv::ShownItem::of(request.parameter("key"), item, !meta), now, json);
    json.end_object();
    response.body += '\n';
  } else {
    response.content_type = "application/octet-stream";
    response.body = std::string(item.value);
  }
  add_item_headers(item, response);
  return response;
}

}  // namespace

void add_item_headers(const kv::Item& item, Response& response) {
  response.headers.reserve(10);
  if (item.is_collection()) {
    response.headers.emplace_back("Quorate-Type", redis::name_of(item.type));
  }
  response.headers.emplace_back("ETag", tag_of(item));
  response.headers.emplace_back("Vary", "Accept");
  response.headers.emplace_back("Quorate-Version", std::to_string(item.version));
  response.headers.emplace_back("Quorate-Created", std::to_string(item.created.value()));
  response.headers.emplace_back("Quorate-Modified", std::to_string(item.modified.value()));
  if (item.expires != Stamp::never()) {
    response.headers.emplace_back("Quorate-Expires-At-Ms", std::to_string(item.expires.millis()));
  }
}

Status KvRows::get(const Asked& asked, const Responder& responder) {
  const Request& request = asked.request;
  Reading read;
  const kv::ReadOptions options = read(read_read_options(request));
  const bool meta = read(read_flag(request, "meta"));
  if (const auto limit = request.query_value("limit"); limit.has_value()) {
    (void)read(parse_number(*limit, "limit"));  // it is wrong even if the key is no collection
  }
  RETURN_IF_ERROR(read.status());
  kv::Get get;
  get.keyspace = asked.keyspace;
  get.key = request.parameter("key");
  get.with_value = !meta;
  if (get.with_value && is_large_here(api_, get)) {
    get_any(get, options, responder);  // the node spaces these out, also if it could answer at once
    return Status::success();
  }
  api_.get(
      get, options,
      [this, responder, get, options](const Result<kv::Found>& found, const state::Origin& origin) {
        if (found.status().reason() == Reason::kWrongType) {
          get_any(get, options, responder);
        } else {
          send_item(get, responder, found.status(), found.ok() ? found->item : kv::Item(), origin);
        }
      });
  return Status::success();
}

// Unlike a Get, this also finds a collection.
void KvRows::get_any(const kv::Get& get, const kv::ReadOptions& options,
                     const Responder& responder) {
  api_.get_many(
      {.keyspace = get.keyspace, .keys = {get.key}}, options,
      [this, responder, get](const Result<kv::Items>& items, const state::Origin& origin) {
        send_item(get, responder, items.status(), items.ok() ? items->items.front() : kv::Item(),
                  origin);
      });
}

void KvRows::send_item(const kv::Get& get, const Responder& responder, Status status,
                       const kv::Item& item, const state::Origin& origin) {
  const Request& request = responder.request();
  if (status.ok() && !item.found()) {
    status = Status(Reason::kNoSuchKey);
  } else if (status.ok() && item.is_collection() && get.with_value) {
    status = browse({request, get.keyspace}, item, responder);
  } else if (status.ok()) {
    Response response = value_response(request, item, !get.with_value, clock_.wall());
    add_origin(origin, response);
    responder.send(std::move(response));
  }
  if (!status.ok()) {
    fail_from(responder, status, origin);
  }
}

}  // namespace quorate::http
