// SPDX-License-Identifier: Apache-2.0
// KvRows: the functions of the routes of keys. Internal to the folder.
#pragma once

#include <memory>

#include "env/clock.h"
#include "kv/api.h"
#include "kv/api/http_arguments.h"
#include "kv/api/http_watch.h"

namespace quorate::http {

// A request whose query parameters are known ones of its row.
struct Asked {
  const Request& request;
  kv::KeyspaceId keyspace;
};

// Adds ETag, and the headers with the type, version and expiry.
void add_item_headers(const kv::Item& item, Response& response);

class KvRows {
 public:
  KvRows(kv::Api& api, const env::Clock& clock, env::Timer& timer)
      : api_(api), clock_(clock), watches_(std::make_shared<KeyWatches>(api, clock, timer)) {}

  // Runs a declared verb. `kCall` is the function of the Api for it; by default, write().
  template <class V, auto kCall = nullptr>
  [[nodiscard]] Status declared(const Asked& asked, const Responder& responder);
  // The same for a Put, with a short way for the common request.
  [[nodiscard]] Status put(const Asked& asked, const Responder& responder);

  [[nodiscard]] Status get(const Asked& asked, const Responder& responder);  // http_get.cc

  // Whole groups; http_dump.cc.
  [[nodiscard]] Status dump(const Asked& asked, const Responder& responder);
  [[nodiscard]] Status trail(const Asked& asked, const Responder& responder);

  [[nodiscard]] Status commands(const Asked& asked,
                                const Responder& responder);                 // http_commands.cc
  [[nodiscard]] Status txn(const Asked& asked, const Responder& responder);  // http_txn.cc
  [[nodiscard]] Status watch(const Asked& asked, const Responder& responder) {
    return watches_->watch(asked.keyspace, asked.request, responder);
  }

 private:
  // The key of `get` is a view of the responder's request.
  void get_any(const kv::Get& get, const kv::ReadOptions& options, const Responder& responder);
  void send_item(const kv::Get& get, const Responder& responder, Status status,
                 const kv::Item& item, const state::Origin& origin);
  // Answers with a page of a collection, which the caller may read; http_commands.cc.
  [[nodiscard]] Status browse(const Asked& asked, const kv::Item& item, const Responder& responder);
  // Answers with what `write` puts into the JSON object, or with the failure.
  template <class T, class Write>
  auto answer(const Responder& responder, Write write) const;

  kv::Api& api_;
  const env::Clock& clock_;
  std::shared_ptr<KeyWatches> watches_;
};

template <class T, class Write>
auto KvRows::answer(const Responder& responder, Write write) const {
  return [responder, write = std::move(write), this](const Result<T>& fields,
                                                     const state::Origin& origin) {
    if (!fields.ok()) {
      fail_from(responder, fields.status(), origin);
      return;
    }
    Response response;
    response.body.reserve(64);  // enough for most writes
    JsonWriter json(response.body);
    json.begin_object();
    write(*fields, json, clock_.wall());
    json.end_object();
    response.body += '\n';
    add_origin(origin, response);
    responder.send(std::move(response));
  };
}

}  // namespace quorate::http
