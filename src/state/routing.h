// SPDX-License-Identifier: Apache-2.0
// Routing: the epoch of the settings by which a node has chosen where a request goes.
//
// Each node has its own copy of the catalogue, and that copy may lag. So a request that depends on
// settings carries their epoch, and the group refuses it unless it has the same one. The group's
// epoch changes by an entry of its log, which gives every request one place before or after it.
//
//   routed = 0xfe, owner u8, subject varint, epoch varint, the command or query
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include "base/status.h"
#include "state/machine.h"

namespace quorate::state {

struct Routing {
  ServiceId owner = ServiceId::kNode;  // whose machine has the epoch; kNode: nothing is checked
  uint64_t subject = 0;                // what the settings are about, such as a keyspace
  uint64_t epoch = 0;

  [[nodiscard]] bool none() const { return owner == ServiceId::kNode; }
  bool operator==(const Routing&) const = default;
};

// Appends the bytes that come before a request; none if there is nothing to check.
void begin_routed(const Routing& routing, std::string& out);

// Removes these bytes from the front of `body`, if it has them.
[[nodiscard]] Routing take_routing(std::string_view& body);
[[nodiscard]] inline std::string_view without_routing(std::string_view body) {
  (void)take_routing(body);
  return body;
}

// True for the refusal of a request with another epoch, and of a batch with such a part. Nothing
// was done, and it may be sent again.
[[nodiscard]] inline bool is_misrouted(const Status& status) {
  return status.reason() == Reason::kSettingsChanged;
}
// The failure with another code. It stays misrouted if it was; other reasons belong to their code.
[[nodiscard]] Status recoded(const Status& failure, Code code, std::string_view prefix = {});

}  // namespace quorate::state
