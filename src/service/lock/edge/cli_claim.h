// SPDX-License-Identifier: Apache-2.0
// Claim: the locks that "quorate lock run" takes together for its command. The request may wait for
// a day, so it survives lost connections, stopped nodes and a key that the cluster has forgotten.
//
// The owner of the locks lives on after the claim if another process uses it too. So a claim that
// is given up must end its wait, or release what was granted without an answer.
#pragma once

#include <boost/json/object.hpp>
#include <cstdint>
#include <functional>
#include <map>
#include <mutex>
#include <string>
#include <vector>

#include "cli/session.h"
#include "clients/cpp/lease_clock.h"

namespace quorate::cli {

class Claim {
 public:
  using Clock = client::LeaseClock;
  using IsOver = std::function<bool()>;

  // `body`: see acquire_body().
  Claim(const Session& session, std::vector<std::string> names, const std::string& owner,
        boost::json::object body);

  // How often the owner holds each lock, or how many permits, according to its route.
  void note_held(const boost::json::object& owner);
  // Returns the answer with the token, or the error. Before: the owner is open.
  [[nodiscard]] Result<client::Answer> acquire(Duration wait, const IsOver& is_over);
  // Ends the wait, or releases what was granted. Another thread may call it during acquire(), which
  // asks no more then. Each of its few requests ends within `patience`.
  void withdraw(Duration patience);
  // Releases each lock once, with the permits that were taken. Returns false if one was already
  // lost.
  bool release(client::HttpClient& http) const;

 private:
  struct Fate {
    uint64_t token = 0;   // 0: the locks were not granted
    uint64_t ticket = 0;  // of the wait; 0: the owner does not wait
  };
  struct Request {
    boost::json::object body;
    std::string key = {};  // empty: it was not sent yet
    Clock::time_point sent = {};
  };

  [[nodiscard]] client::Call call_of(const Request& request) const;
  [[nodiscard]] client::Call change(std::string target, const boost::json::object& body) const;
  // The owner shows what became of a request whose key is forgotten.
  [[nodiscard]] Result<Fate> fate_of(client::HttpClient& http, const IsOver& is_over) const;
  // Repeats any request under its key. It goes on waiting, but this call does not.
  [[nodiscard]] Result<Fate> ask_again(client::HttpClient& http, Request request) const;

  const Session& session_;
  const std::vector<std::string> names_;
  const std::string owner_;
  std::map<std::string, uint64_t> held_;  // before the claim
  std::mutex mutex_;
  Request request_;            // the newest one; guarded by mutex_
  bool is_withdrawn_ = false;  // likewise; from then on, the request stays as it is
};

}  // namespace quorate::cli
