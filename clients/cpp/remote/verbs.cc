// SPDX-License-Identifier: Apache-2.0
#include "clients/cpp/remote/verbs.h"

namespace quorate::wire {
namespace {

// The strings of this tree hold any bytes; it is never written as JSON.
boost::json::value tree_of(const Reply& reply) {
  if (reply.kind == Reply::Kind::kArray) {
    boost::json::array items;
    items.reserve(reply.items.size());
    for (const Reply& item : reply.items) {
      items.push_back(tree_of(item));
    }
    return items;
  }
  return reply.kind == Reply::Kind::kInteger ? boost::json::value(reply.integer)
         : reply.kind == Reply::Kind::kText  ? boost::json::value(reply.text)
                                             : boost::json::value();
}

}  // namespace

Result<std::shared_ptr<client::Body>> body_of(const service::Verb& verb,
                                              const Result<Reply>& reply) {
  RETURN_IF_ERROR(reply);
  if (reply->kind == Reply::Kind::kNull) {
    return Status(Code::kNotFound, "not found");
  }
  const auto body = std::make_shared<client::Body>();
  if (verb.reply.empty()) {
    body->tree = tree_of(*reply);
  } else {
    body->tree.emplace_object()[verb.reply] = tree_of(*reply);
  }
  return body;
}

}  // namespace quorate::wire
