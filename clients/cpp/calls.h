// SPDX-License-Identifier: Apache-2.0
// The common parts of a client's calls: a request, and a place for its answer.
#pragma once

#include <chrono>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/hash.h"
#include "clients/cpp/core.h"

namespace quorate::wire {

using Words = std::vector<std::string_view>;

[[nodiscard]] inline Status not_expected(const Reply& reply) {
  return Status(Code::kInternal, "the node answered something else than was asked for" +
                                     (reply.text.empty() ? "" : ": " + reply.text.substr(0, 100)));
}

template <class T>
[[nodiscard]] Result<T> as_number(Reply reply) {
  if (reply.kind != Reply::Kind::kInteger) {
    return not_expected(reply);
  }
  return static_cast<T>(reply.integer);
}

[[nodiscard]] inline Time after(Duration timeout) { return now() + client::nanos(timeout); }

// Writes the command, behind its fence and its id if it has them.
inline void set_command(const Words& words, const Fence* fence, std::string_view id,
                        Request& request) {
  std::string token;
  std::string domain;
  Words front;
  if (fence != nullptr) {
    token = std::to_string(fence->token);
    domain = std::to_string(fence->domain);
    front = {"FENCE", fence->lock, token, "DOMAIN", domain};
  }
  if (!id.empty()) {
    front.insert(front.end(), {"ONCE", id});
  }
  request.writes = !id.empty();
  request.words = front.size() + words.size();
  append_head(request.words, request.bytes);
  append_words(front, request.bytes);
  request.behind_id = id.empty() ? 0 : request.bytes.size();
  append_words(words, request.bytes);
}

// A request, and a slot for the answer, to which `read` converts the reply.
template <class T>
struct Call {
  RequestRef request = std::make_shared<Request>();
  std::shared_ptr<typename Pending<T>::Slot> slot = std::make_shared<typename Pending<T>::Slot>();

  Call(Result<T> (*read)(Reply), Duration timeout) {
    request->deadline = after(timeout);
    request->done = [slot = slot, read](Parsed reply) {
      slot->fill(reply.ok() ? read(std::move(*reply)) : Result<T>(reply.status()));
    };
  }
  Pending<T> pending() const { return Pending<T>(slot); }
};

// Sends a read that any replica may answer to the next node in turn.
template <class T>
Pending<T> read_at(Core& core, const Words& words, int slot, const GetOptions& how,
                   Result<T> (*read)(Reply)) {
  const Call<T> call(read, how.timeout == Duration() ? core.timeout() : how.timeout);
  const std::string bound = std::to_string(how.bound.millis());
  Words all;
  switch (how.level) {
    case ReadLevel::kLinearizable: break;
    case ReadLevel::kFollower: all = {"READ", "FOLLOWER"}; break;
    case ReadLevel::kBounded: all = {"READ", "BOUNDED", bound}; break;
    case ReadLevel::kEventual: all = {"READ", "EVENTUAL"}; break;
  }
  call.request->slot = all.empty() ? slot : -1;
  all.insert(all.end(), words.begin(), words.end());
  append_command(all, call.request->bytes);
  core.submit(call.request);
  return call.pending();
}

template <class T>
Pending<T> read_of(Core& core, const Words& words, std::string_view key, const GetOptions& how,
                   Result<T> (*read)(Reply)) {
  return read_at(core, words, slot_of(key), how, read);
}

// The key and the fence of a write, besides its words.
struct Target {
  std::string_view key;  // empty: none, any node will do
  const Fence* fence;
};

template <class T>
Pending<T> write_of(Core& core, const Words& words, const Target& target,
                    Result<T> (*read)(Reply)) {
  const Call<T> call(read, core.timeout());
  call.request->slot = target.key.empty() ? -1 : slot_of(target.key);
  set_command(words, target.fence, core.next_id(), *call.request);
  core.submit(call.request);
  return call.pending();
}

// Returns an error for a call that can never succeed: nothing is sent.
template <class T>
Pending<T> refused(std::string why) {
  auto slot = std::make_shared<typename Pending<T>::Slot>();
  slot->fill(Status(Code::kInvalidArgument, std::move(why)));
  return Pending<T>(std::move(slot));
}

}  // namespace quorate::wire
