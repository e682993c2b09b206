// SPDX-License-Identifier: Apache-2.0
// Stand-in: the form in which the log has a tried command (machine.h), if the dedup gate needs to
// recognise the original. Two trials of one request may have different replacements.
//
//   stand-in = 0xfd, fingerprint of the original u64, the replacement
//
// It follows the routing; no body below has one. Without a replacement it stands for a command that
// was not tried, because the gate would not have run it. If the gate lets it pass after all, it
// answers kUnavailable.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include "state/batch.h"

namespace quorate::service {

// Tells one request from another. That of a stand-in is the original's.
[[nodiscard]] uint64_t fingerprint_of(const BatchCommand& command);
// Returns the bytes before the replacement.
[[nodiscard]] std::string begin_stand_in(const BatchCommand& original);
// Returns the replacement, or the body itself if it is no stand-in.
[[nodiscard]] std::string_view without_stand_in(std::string_view body);

}  // namespace quorate::service
