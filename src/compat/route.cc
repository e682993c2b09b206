// SPDX-License-Identifier: Apache-2.0
#include "compat/route.h"

namespace quorate::compat {
namespace {

class FieldAppendingExchange final : public http::Exchange {
 public:
  FieldAppendingExchange(http::Responder responder, FieldAppender append_fields)
      : responder_(std::move(responder)), append_fields_(std::move(append_fields)) {}

  [[nodiscard]] const http::Request& request() const override { return responder_.request(); }
  void send(http::Response response) override {
    std::string fields;
    JsonWriter json(fields);
    append_fields_(response, json);
    if (!fields.empty()) {
      response.body.insert(response.body.rfind('}'), "," + fields);
    }
    responder_.send(std::move(response));
  }
  void on_disconnect(UniqueFunction<void()> callback) override {
    responder_.on_disconnect(std::move(callback));
  }
  [[nodiscard]] std::shared_ptr<http::BodyStream> stream(http::Response response,
                                                         UniqueFunction<void()> callback) override {
    return responder_.stream(std::move(response), std::move(callback));
  }

 private:
  const http::Responder responder_;
  FieldAppender append_fields_;
};

}  // namespace

void Call::send_with_origin(http::Response response, const AnswerOrigin& origin) const {
  response.body += '\n';
  if (origin.staleness > Duration()) {
    http::add_origin_headers(origin, response);
  }
  responder.send(std::move(response));
}

void send_json(const http::Responder& responder, std::string text) {
  responder.send({.body = std::move(text) + '\n'});
}

http::Responder with_added_fields(http::Responder responder, FieldAppender append_fields) {
  return http::Responder(
      std::make_shared<FieldAppendingExchange>(std::move(responder), std::move(append_fields)));
}

RaftStatus raft_status(http::Admin& admin) {
  RaftStatus status{admin.status(), {}};
  for (const http::GroupStatus& group : status.cluster.groups) {
    if (group.id.none()) {
      status.group = group;
    }
  }
  if (status.group.role != "leader" && status.group.role != "candidate") {
    status.group.role = "follower";
  }
  return status;
}

}  // namespace quorate::compat
