// SPDX-License-Identifier: Apache-2.0
// The messages with which a node refuses a large request because there are too many of them. The
// cluster is healthy then, so an edge may treat these differently from an outage.
#pragma once

namespace quorate::service {

inline constexpr char kTooManyLarge[] = "too many large commands wait at this node";
inline constexpr char kBehindLarge[] =
    "other large commands were before this one for too long; nothing changed";

}  // namespace quorate::service
