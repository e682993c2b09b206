// SPDX-License-Identifier: Apache-2.0
// Closed loop: clients with a connection each that send a request, wait for the answer, and
// continue. The same program loads every server in a comparison, whatever protocol it speaks. So
// the cost of the load, on a machine that it shares with the servers, is the same on both sides.
#pragma once

#include <cmath>
#include <cstddef>
#include <cstdint>
#include <string_view>
#include <vector>

#include "base/histogram.h"

namespace quorate::bench {

// The requests of clients, each of which sends one after the other.
class Conversation {
 public:
  enum class Heard : uint8_t {
    kPart,   // the answer has not come whole
    kWhole,  // it was done
    kWrong,  // it was refused, or makes no sense
  };
  virtual ~Conversation() = default;
  // Called before the first request of each run, whose connections are new.
  virtual void on_connect(size_t /*clients*/) {}
  // The result is valid until the next call.
  [[nodiscard]] virtual std::string_view next(size_t client) = 0;
  // `answer` has all bytes that have come since the request.
  [[nodiscard]] virtual Heard hear(size_t client, std::string_view answer) = 0;
};

// The clients stop sending at whichever of the two they reach first.
struct Extent {
  uint64_t operations = UINT64_MAX;
  double seconds = HUGE_VAL;
};

struct Ran {
  uint64_t operations = 0;  // all that were sent
  double seconds = 0;
  Histogram took;  // ns

  [[nodiscard]] double per_second() const { return static_cast<double>(operations) / seconds; }
};

// Returns when every request has its response. A wrong response or a lost connection ends the run.
// Client n is connected to ports[n % ports.size()].
Ran run_closed_loop(const std::vector<uint16_t>& ports, uint32_t clients, Extent extent,
                    Conversation& conversation);

}  // namespace quorate::bench
