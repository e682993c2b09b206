// SPDX-License-Identifier: Apache-2.0
// Request: one call of a client, through all its attempts.
#pragma once

#include <chrono>
#include <cstdint>
#include <list>
#include <memory>
#include <string>

#include "base/function.h"
#include "cli/client/lease_clock.h"
#include "clients/cpp/reply.h"

namespace quorate::wire {

using Time = std::chrono::steady_clock::time_point;
[[nodiscard]] inline Time now() { return std::chrono::steady_clock::now(); }

class Link;

// A request with many answers: a watch. It has a connection of its own.
class Stream {
 public:
  virtual ~Stream() = default;
  virtual void on_event(Reply event) = 0;
  // If this returns false, no more is read until Core::resume().
  [[nodiscard]] virtual bool has_room() = 0;
  // The command for the next attempt.
  [[nodiscard]] virtual std::string command() = 0;
};

struct Request {
  enum class Again : uint8_t {
    kFreely,     // it reads, or carries the id by which a cluster knows it again
    kIfNotDone,  // it might be done twice
  };

  std::string bytes;
  size_t behind_id = 0;  // the place in `bytes` where a repetition says its age; 0: it does not
  size_t words = 0;      // in `bytes`, if it does
  int slot = -1;         // of its key; none: any node
  Again again = Again::kFreely;
  bool writes = false;
  Time deadline;
  UniqueFunction<void(Parsed)> done;  // empty once it was called
  std::shared_ptr<Stream> stream;     // of a watch; then `done` tells only how it ended
  // How long it may wait at the node, which answers nothing else on its connection meanwhile.
  std::chrono::milliseconds waits{};
  // Applies to its connection if it is shorter than that of the client.
  std::chrono::nanoseconds silence_max = std::chrono::nanoseconds::max();
  // If set, it decides instead of the core whether an error is worth another attempt.
  bool (*passes)(const Status& error) = nullptr;

  // ---- the state of its tries
  int tries = 0;
  size_t node = 0;  // of the last one
  // When its id was sent first; else zero. The age of an id grows while the machine sleeps.
  client::LeaseClock::time_point begun;
  bool reached = false;   // some node may have had it
  bool doubtful = false;  // ... and nobody said what came of an earlier try
  Time next_try;
  Time next_probe;                                      // of a long wait
  std::list<std::shared_ptr<Request>>::iterator place;  // among all that are under way
  std::shared_ptr<Link> link;                           // of its own
};
using RequestRef = std::shared_ptr<Request>;

}  // namespace quorate::wire
