// SPDX-License-Identifier: Apache-2.0
// Forwards requests for a Raft leadership transfer. A client may ask any node, but only the group's
// leader can perform the transfer.
#pragma once

#include <string>
#include <string_view>

#include "base/ids.h"
#include "base/status.h"
#include "node/node.h"

namespace quorate::server {

[[nodiscard]] std::string encode_transfer(GroupId group, NodeId target);
// Runs on the leader, and handles a request for a leadership transfer that another node has
// forwarded. That node decodes the returned bytes with decode_transfer_response().
[[nodiscard]] std::string handle_transfer_request(node::Node& node, std::string_view request);
[[nodiscard]] Status decode_transfer_response(std::string_view answer);

}  // namespace quorate::server
