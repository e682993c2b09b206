// SPDX-License-Identifier: Apache-2.0
// Proof: why a bench cannot print a figure of requests that failed or stored nothing.
//
// 1. The clients of the benches never return an error for a row to overlook. They call fail(). Only
//    a load that kills a node, and a wait for a server, try again.
// 2. Report::add() takes a Proof, and a Proof exists only if the row's data was found after its
//    load. So a row without that check does not compile.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

namespace quorate::bench {

// A server that does not respond for so long has failed. No figure depends on this bound, and a
// busy machine must not reach it.
inline constexpr int kTimeoutSeconds = 120;

// Ends the run with the code 1, from any thread. The servers end with it, and their logs stay.
[[noreturn]] void fail(std::string_view why);
void require(bool holds, std::string_view otherwise);

class Proof {
 public:
  // Ends the run unless `found` equals `expected`, which must not be zero. `what` is a plural, such
  // as "keys read back". `found` must come from the server.
  Proof(std::string_view what, uint64_t found, uint64_t expected);
  [[nodiscard]] const std::string& text() const { return text_; }

 private:
  std::string text_;
};

}  // namespace quorate::bench
