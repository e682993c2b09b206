// SPDX-License-Identifier: Apache-2.0
#include "clients/cpp/verbs.h"

#include <boost/json/monotonic_resource.hpp>

namespace quorate::wire {
namespace {

// Converts a Redis reply to a JSON value. The strings may contain bytes that are not valid UTF-8,
// which is safe because the value is never serialized.
void reply_to_json(const Reply& reply, boost::json::value& tree) {
  if (reply.kind == Reply::Kind::kArray) {
    boost::json::array& items = tree.emplace_array();
    // Use reserve() and not resize(). In Boost.JSON, resize(0) writes to storage that all empty
    // arrays share, which is a data race.
    items.reserve(reply.items.size());
    for (const Reply& item : reply.items) {
      reply_to_json(item, items.emplace_back(nullptr));
    }
  } else if (reply.kind == Reply::Kind::kInteger) {
    tree.emplace_int64() = reply.integer;
  } else if (reply.kind == Reply::Kind::kText) {
    tree.emplace_string().assign(reply.text);
  }
}

}  // namespace

Result<std::shared_ptr<client::ResponseBody>> body_of(const verb::Verb& verb,
                                                      const Result<Reply>& reply) {
  RETURN_IF_ERROR(reply);
  if (reply->kind == Reply::Kind::kNull) {
    return Status(Code::kNotFound, "not found");
  }
  // Use an arena allocator: a batch of messages has thousands of values, which are all freed
  // together.
  const auto body = std::make_shared<client::ResponseBody>(client::ResponseBody{
      boost::json::value(boost::json::make_shared_resource<boost::json::monotonic_resource>())});
  reply_to_json(*reply, verb.reply_field.empty() ? body->tree
                                                 : body->tree.emplace_object()[verb.reply_field]);
  return body;
}

}  // namespace quorate::wire
