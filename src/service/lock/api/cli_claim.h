// SPDX-License-Identifier: Apache-2.0
// Claim: the locks that "quorate lock run" takes together for its command. The request may wait for
// a day, so it survives lost connections, stopped nodes and a key that the cluster has forgotten.
//
// The owner of the locks lives on after the claim if another process uses it too. So a claim that
// is given up must end its wait, or release what was granted without an answer.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <mutex>
#include <string>
#include <vector>

#include "cli/client/lease_clock.h"
#include "service/lock/api/cli.h"

namespace quorate::cli {

class Claim {
 public:
  using Clock = client::LeaseClock;
  using IsOver = std::function<bool()>;

  // The names of the items must outlive it.
  Claim(const Session& session, const std::string& owner, LockItems items);

  // Notes how often the owner holds each lock, or how many permits.
  void note_held(const service::lock::OwnerDetails& owner);
  // Returns the token, or the error. REQUIRES: the owner is open.
  [[nodiscard]] Result<uint64_t> acquire(Duration wait, const IsOver& is_over);
  // Ends the wait, or releases what was granted. Another thread may call it during acquire(), which
  // asks no more then. Each of its few requests ends within `timeout`.
  void withdraw(Duration timeout);
  // Releases each lock once, with the permits that were taken. Returns false if one was already
  // lost.
  bool release(client::HttpClient& http) const;

 private:
  struct Fate {
    uint64_t token = 0;   // 0: the locks were not granted
    uint64_t ticket = 0;  // of the wait; 0: the owner does not wait
  };
  struct Request {
    service::lock::Acquire verb;
    std::string key = {};  // empty: it was not sent yet
    Clock::time_point sent = {};
  };

  template <class V>
  [[nodiscard]] client::Answered<V> send(client::HttpClient& http, const V& verb,
                                         client::Call how = client::with_key()) const {
    return client::ask(http, verb, std::move(how), domain_of(session_));
  }
  // The owner shows what became of a request whose key is forgotten.
  [[nodiscard]] Result<Fate> fate_of(client::HttpClient& http, const IsOver& is_over) const;
  // Repeats any request under its key. It goes on waiting, but this call does not.
  [[nodiscard]] Result<Fate> ask_again(client::HttpClient& http, Request request) const;

  const Session& session_;
  const std::string owner_;
  const service::lock::OwnerRef who_ = {.owner = owner_};
  const LockItems items_;
  std::map<std::string, uint64_t, std::less<>> held_;  // before the claim
  std::mutex mutex_;
  Request request_;            // the newest one; guarded by mutex_
  bool is_withdrawn_ = false;  // likewise; from then on, the request stays as it is
};

}  // namespace quorate::cli
