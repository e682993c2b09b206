// SPDX-License-Identifier: Apache-2.0
// Closed-loop load: each client has one connection, sends a request, waits for the response, and
// repeats. All servers in a comparison are driven by this same code, whatever their protocol, so
// the overhead of the load generator is the same for each.
#pragma once

#include <cmath>
#include <cstddef>
#include <cstdint>
#include <string_view>
#include <vector>

#include "base/histogram.h"
#include "bench/common/report.h"

namespace quorate::bench {

// Generates the requests of all clients and checks the responses.
class LoadGenerator {
 public:
  enum class ResponseParseStatus : uint8_t {
    kIncomplete,  // the response is incomplete
    kComplete,    // the request succeeded
    kError,       // an error or an invalid response
  };
  virtual ~LoadGenerator() = default;
  // Called at the start of each run, which uses new connections.
  virtual void on_connect(size_t /*clients*/) {}
  // Returns the next request of `client`. The bytes are valid until the next call.
  [[nodiscard]] virtual std::string_view next(size_t client) = 0;
  // Checks the response to the request of `client`. `response` has all bytes received since that
  // request. If the result is kIncomplete (incomplete), this is called again when more bytes have
  // arrived.
  [[nodiscard]] virtual ResponseParseStatus read_response(size_t client,
                                                          std::string_view response) = 0;
};

// The length of a run. The clients stop sending when either limit is reached.
struct RunLength {
  uint64_t operations = UINT64_MAX;
  double seconds = HUGE_VAL;
  double per_second = 0;  // if not zero, requests are sent at this rate
};

struct LoadRunResult {
  uint64_t operations = 0;  // completed requests; a run waits for all that it has sent
  double seconds = 0;
  Histogram latency;  // latency of each request, in nanoseconds

  [[nodiscard]] double per_second() const { return static_cast<double>(operations) / seconds; }
};

// Runs the clients, and returns once all requests have been answered. An error response or a lost
// connection aborts the benchmark. Client n connects to ports[n % ports.size()].
LoadRunResult run_closed_loop(const std::vector<uint16_t>& ports, uint32_t clients,
                              RunLength length, LoadGenerator& generator);

}  // namespace quorate::bench
