// SPDX-License-Identifier: Apache-2.0
// Fenced: keys that clients of the locks write while they believe that they hold one, and sometimes
// later.
//
// Each write has a fence with the token of its lock, which is mostly in another group than the key.
// The checks, of the writes that were acknowledged, are:
//
//   order     tokens never decrease in the order in which a key was written, however late a write
//   cause     a write is only refused if a larger token was granted
#pragma once

#include <map>
#include <string>
#include <utility>

#include "base/ids.h"
#include "base/status.h"
#include "programs/sim/workloads/lock_frontend.h"
#include "programs/sim/world/world.h"

namespace quorate::sim {

class Fenced {
 public:
  using LockKey = std::pair<uint32_t, std::string>;  // domain, name

  explicit Fenced(World& world) : world_(world) {}

  // Writes through a running process. The token is that of an exclusive hold, which may have
  // expired.
  void write(LockFrontend& via, const LockKey& lock, Token token);
  // The first problem, or "".
  [[nodiscard]] const std::string& complaint() const { return complaint_; }

 private:
  struct Resource {
    Token sent;                         // the greatest
    std::map<Revision, Token> written;  // of the answered ones
  };

  void on_written(const LockKey& lock, Token token, Revision revision);
  void on_refused(const LockKey& lock, Token token);

  World& world_;
  std::map<LockKey, Resource> resources_;
  std::string complaint_;
};

}  // namespace quorate::sim
