// SPDX-License-Identifier: Apache-2.0
// Request: one call of a client, through all its attempts.
#pragma once

#include <chrono>
#include <cstdint>
#include <list>
#include <memory>
#include <string>

#include "base/function.h"
#include "clients/cpp/remote/reply.h"

namespace quorate::wire {

using Time = std::chrono::steady_clock::time_point;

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

  // ---- the state of its tries
  int tries = 0;
  Time begun;             // when it was sent first; else zero
  bool reached = false;   // some node may have had it
  bool doubtful = false;  // ... and nobody said what came of an earlier try
  Time next_try;
  std::list<std::shared_ptr<Request>>::iterator place;  // among all that are under way
  std::shared_ptr<Link> link;                           // of its own
};
using RequestRef = std::shared_ptr<Request>;

// Appends the command for the next attempt. A cluster may have forgotten the id of a write, so a
// repetition says how old it is: then it is refused rather than done twice.
void append_attempt(Request& request, Time now, std::string& out);

}  // namespace quorate::wire
