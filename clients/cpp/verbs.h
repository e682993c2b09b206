// SPDX-License-Identifier: Apache-2.0
// Sends the typed commands and queries of the services (clients/http/verbs.h) over the
// connections of a Client.
#pragma once

#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "clients/http/verbs.h"
#include "quorate/client.h"

namespace quorate::wire {

// Converts a Redis reply to the JSON tree from which a typed result is decoded. A null reply
// becomes not_found.
[[nodiscard]] Result<std::shared_ptr<client::ResponseBody>> body_of(const verb::Verb& verb,
                                                                    const Result<Reply>& reply);

template <verb::DeclaredVerb V>
[[nodiscard]] client::ResponseOrError<V> decode_response(const Result<Reply>& reply) {
  return client::decode_response<client::AnswerOf<V>>(body_of(V::kVerb, reply));
}

// A command or query that has been sent, and whose result is pending. A query is retried like any
// read. Like Client::command(), a command is retried only if it is known not to have been executed.
template <verb::DeclaredVerb V>
class PendingCall {
 public:
  // `wait` is how long the node may block if it has nothing to return.
  PendingCall(Client& client, std::string_view service, const V& verb, Duration wait = {})
      : reply_(send(client,
                    client::to_redis_command(service, V::kVerb, client::RequestFields(verb)),
                    wait)) {}

  [[nodiscard]] bool ready() const { return reply_.ready(); }
  [[nodiscard]] client::ResponseOrError<V> wait() { return decode_response<V>(reply_.wait()); }

 private:
  static Pending<Reply> send(Client& client, std::vector<std::string> words, Duration wait) {
    if (wait != Duration()) {
      words.insert(words.end(), {"WAIT", std::to_string(wait.millis())});
    }
    if (V::kVerb.http.starts_with("GET")) {
      return client.read(words, /*key_index=*/0);
    }
    return client.command(words);
  }

  Pending<Reply> reply_;
};

}  // namespace quorate::wire
