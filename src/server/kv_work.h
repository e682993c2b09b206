// SPDX-License-Identifier: Apache-2.0
// The work of a command on keys that its size does not show: how many bytes of present values each
// replica has to copy for it.
#pragma once

#include <cstdint>
#include <string_view>

#include "base/time.h"
#include "state/machine.h"

namespace quorate::server {

// Returns false for the commands that clients send most often.
[[nodiscard]] bool may_copy(std::string_view command);
// According to this node's replica, which may lag.
[[nodiscard]] uint64_t copied_by(std::string_view command, const service::Hosted& machine,
                                 Stamp now);
// Returns false for queries that clients send most often. The edges read a large value by a
// GetMany.
[[nodiscard]] bool may_read_much(std::string_view query);
// True if the query reads a range, so that read_by() has to walk through it.
[[nodiscard]] bool is_search(std::string_view query);
// The size of the values in the answer, according to this node's replica.
[[nodiscard]] uint64_t read_by(std::string_view query, const service::Hosted& machine, Stamp now);

}  // namespace quorate::server
