// SPDX-License-Identifier: Apache-2.0
// RoutingHeader: a request prefix with which the cache of release 0.2 and older lets a group detect
// requests that were routed with outdated settings. The group rejects the request unless its own
// epoch is the same. This release sends no such prefix, but must apply old logs with the same
// result.
//
// A request with the prefix is encoded as follows; struct RoutingHeader explains the fields.
//
//   routed = 0xfe, owner u8, subject varint, epoch varint, the command or query
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include "base/status.h"
#include "state/machine.h"

namespace quorate::state {

struct RoutingHeader {
  ServiceId owner = ServiceId::kNode;  // the service that holds the epoch; kNode: no check
  uint64_t subject = 0;                // what the settings are about, such as a keyspace
  uint64_t epoch = 0;

  [[nodiscard]] bool none() const { return owner == ServiceId::kNode; }
  bool operator==(const RoutingHeader&) const = default;
};

// Removes the routing prefix, if any, from `body`, and returns the decoded prefix.
[[nodiscard]] RoutingHeader consume_routing(std::string_view& body);
[[nodiscard]] inline std::string_view without_routing(std::string_view body) {
  (void)consume_routing(body);
  return body;
}

// Returns true if the request, or one operation of a batch, was rejected because it was routed with
// outdated settings. It had no effect and may be sent again.
[[nodiscard]] inline bool is_misrouted(const Status& status) {
  return status.reason() == Reason::kSettingsChanged;
}
// Returns a copy of `failure` with the given code, and with `prefix` prepended to the message. The
// Reason is dropped, except for the two that decide about a retry: kSettingsChanged and
// kOutsideDedupWindow.
[[nodiscard]] Status with_code(const Status& failure, Code code, std::string_view prefix = {});

}  // namespace quorate::state
