// SPDX-License-Identifier: Apache-2.0
// The common parts of a client's calls: a request, and a place for its answer. `Core` is a
// parameter because that of Client is private.
#pragma once

#include <chrono>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/hash.h"
#include "clients/cpp/remote/request.h"
#include "quorate/client.h"

namespace quorate::wire {

using Words = std::vector<std::string_view>;

[[nodiscard]] inline Status not_expected(const Reply& reply) {
  return Status(Code::kInternal, "the node answered something else than was asked for" +
                                     (reply.text.empty() ? "" : ": " + reply.text.substr(0, 100)));
}

[[nodiscard]] inline Time after(Duration timeout) {
  return std::chrono::steady_clock::now() + std::chrono::nanoseconds(timeout.nanos());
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
template <class T, class Core>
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

template <class T, class Core>
Pending<T> read_of(Core& core, const Words& words, std::string_view key, const GetOptions& how,
                   Result<T> (*read)(Reply)) {
  return read_at(core, words, slot_of(key), how, read);
}

// The key and the fence of a write, besides its words.
struct Target {
  std::string_view key;  // empty: none, any node will do
  const Fence* fence;
};

template <class T, class Core>
Pending<T> write_of(Core& core, const Words& words, const Target& target,
                    Result<T> (*read)(Reply)) {
  const Call<T> call(read, core.timeout());
  call.request->slot = target.key.empty() ? -1 : slot_of(target.key);
  call.request->writes = true;
  const std::string id = core.next_id();
  std::string token;
  std::string domain;
  Words all;
  if (target.fence != nullptr) {
    token = std::to_string(target.fence->token);
    domain = std::to_string(target.fence->domain);
    all = {"FENCE", target.fence->lock, token, "DOMAIN", domain};
  }
  all.insert(all.end(), {"ONCE", id});
  Request& request = *call.request;
  request.words = all.size() + words.size();
  append_head(request.words, request.bytes);
  append_words(all, request.bytes);
  request.behind_id = request.bytes.size();
  append_words(words, request.bytes);
  core.submit(call.request);
  return call.pending();
}

// Returns an error for a call that can never succeed: nothing is sent.
template <class T>
Pending<T> refused(const char* why) {
  auto slot = std::make_shared<typename Pending<T>::Slot>();
  slot->fill(Status(Code::kInvalidArgument, why));
  return Pending<T>(std::move(slot));
}

}  // namespace quorate::wire
