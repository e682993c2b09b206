// SPDX-License-Identifier: Apache-2.0
// Claim: tells a group's leader what the command of a blocked client is about to take, so that the
// leader need not log the command if another client has been faster (node/serving/claim_arbiter.h).
//
//   claim = subject bytes, items varint, empty answer bytes
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "base/codec.h"

namespace quorate::state {

inline constexpr uint8_t kClaimLevel = 6;  // the format level from which nodes forward claims

// A command may have a claim only if it has no effect while nothing of the subject is ready, and if
// its client keeps waiting after an empty answer.
struct Claim {
  std::string_view subject;       // see AnyMachine::ready_count()
  uint64_t items_max = 1;         // the number of ready items that the command may take
  std::string_view empty_answer;  // the response to the command if nothing is ready
};

[[nodiscard]] inline std::string encode_claim(const Claim& claim) {
  std::string bytes;
  Writer writer(bytes);
  writer.bytes(claim.subject);
  writer.varint(claim.items_max);
  writer.bytes(claim.empty_answer);
  return bytes;
}

// The result points into `bytes`.
[[nodiscard]] inline std::optional<Claim> decode_claim(std::string_view bytes) {
  Reader reader(bytes);
  const Claim claim{reader.bytes(), reader.varint(), reader.bytes()};
  return reader.done() ? std::optional(claim) : std::nullopt;
}

}  // namespace quorate::state
