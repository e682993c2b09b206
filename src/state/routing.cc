// SPDX-License-Identifier: Apache-2.0
#include "state/routing.h"

#include "base/codec.h"

namespace quorate::state {
namespace {

// The first byte of the optional request prefix that holds the version of the sender's routing
// settings. It cannot be mistaken for the type tag with which a command begins, because no service
// has enough commands to reach this value.
constexpr uint8_t kRoutingHeaderTag = 0xfe;

}  // namespace

RoutingHeader consume_routing(std::string_view& body) {
  if (body.empty() || static_cast<uint8_t>(body.front()) != kRoutingHeaderTag) [[likely]] {
    return {};
  }
  Reader reader(body.substr(1));
  const RoutingHeader routing{static_cast<ServiceId>(reader.u8()), reader.varint(),
                              reader.varint()};
  if (!reader.ok()) {
    return {};  // malformed: the body stays unchanged, and the state machine will reject it
  }
  body = reader.rest();
  return routing;
}

Status with_code(const Status& failure, Code code, std::string_view prefix) {
  // Without the reason kOutsideDedupWindow, the client would retry a request that is always
  // refused.
  const bool keeps_reason =
      is_misrouted(failure) ||
      (code == Code::kUnknownOutcome && failure.reason() == Reason::kOutsideDedupWindow);
  return Status(code, std::string(prefix) + failure.message(),
                keeps_reason ? failure.reason() : Reason::kNone);
}

}  // namespace quorate::state
