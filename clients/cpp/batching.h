// SPDX-License-Identifier: Apache-2.0
// Batching: merges the calls that the I/O thread finds waiting together into one command. No call
// waits for others to arrive.
//
// The reply to a batch has a positive number for each call that succeeded. Any other call is sent
// again by itself, so that it gets its own error and does not make its neighbours fail.
#pragma once

#include <string>
#include <vector>

#include "clients/cpp/core.h"

namespace quorate::wire {

// Lets the request be sent as the part "count arguments..." of a command that begins with
// `command_prefix`.
void allow_batching(std::vector<std::string> command_prefix, const Words& arguments,
                    Request& request);

// Returns the requests to send in place of `requests`. The calls on one hash slot stay in order.
[[nodiscard]] std::vector<RequestRef> merge_requests(ClientCore& core,
                                                     std::vector<RequestRef> requests);

}  // namespace quorate::wire
