// SPDX-License-Identifier: Apache-2.0
// Closed-loop load: each client has one connection, sends a request, waits for the response, and
// repeats. The same code loads every server in a comparison, whatever its protocol, so the load
// generator takes the same share of the machine on both sides.
#pragma once

#include <cmath>
#include <cstddef>
#include <cstdint>
#include <string_view>
#include <vector>

#include "base/histogram.h"

namespace quorate::bench {

// Generates the requests of all clients and checks the responses.
class Conversation {
 public:
  enum class Heard : uint8_t {
    kPart,   // the response is incomplete
    kWhole,  // the request succeeded
    kWrong,  // an error or an invalid response
  };
  virtual ~Conversation() = default;
  // Called at the start of each run, which uses new connections.
  virtual void on_connect(size_t /*clients*/) {}
  // Returns the next request of `client`. The bytes are valid until the next call.
  [[nodiscard]] virtual std::string_view next(size_t client) = 0;
  // Checks the response to the request of `client`. `answer` has all bytes received since that
  // request. After kPart, this is called again when more bytes have arrived.
  [[nodiscard]] virtual Heard hear(size_t client, std::string_view answer) = 0;
};

// The length of a run. The clients stop sending when either limit is reached.
struct Extent {
  uint64_t operations = UINT64_MAX;
  double seconds = HUGE_VAL;
};

struct Ran {
  uint64_t operations = 0;  // completed requests; a run waits for all that it has sent
  double seconds = 0;
  Histogram took;  // latency of each request, in nanoseconds

  [[nodiscard]] double per_second() const { return static_cast<double>(operations) / seconds; }
};

// Returns when every request has its response. An error response or a lost connection fails the
// run. Client n connects to ports[n % ports.size()].
Ran run_closed_loop(const std::vector<uint16_t>& ports, uint32_t clients, Extent extent,
                    Conversation& conversation);

}  // namespace quorate::bench
