// SPDX-License-Identifier: Apache-2.0
#include "server/console/leadership_transfer.h"

#include <optional>

#include "base/codec.h"
#include "server/console/sample.h"

namespace quorate::server {

std::string encode_transfer(GroupId group, NodeId target) {
  std::string bytes;
  Writer writer(bytes);
  writer.u8(kTransferRequestTag);
  writer.id(group);
  writer.id(target);
  return bytes;
}

std::string handle_transfer_request(node::Node& node, std::string_view request) {
  Reader reader(request);
  const bool has_expected_kind = reader.u8() == kTransferRequestTag;
  const GroupId id = reader.id<GroupId>();
  const NodeId target = reader.id<NodeId>();
  Status status(Code::kCorrupted, "cannot decode a leadership transfer request");
  if (has_expected_kind && reader.done()) {
    node::Group* const group = node.group(id);
    if (group != nullptr && group->is_leader()) {
      status = group->transfer_leadership(target);
    } else {
      status = Status(Code::kUnavailable, "the leader of the group has just changed; try again");
    }
  }
  std::string answer;
  Writer writer(answer);
  writer.u8(static_cast<uint8_t>(status.code()));
  writer.bytes(status.message());
  return answer;
}

Status decode_transfer_response(std::string_view answer) {
  Reader reader(answer);
  const std::optional<Code> code = code_from_number(reader.u8());
  std::string message(reader.bytes());
  if (!reader.done() || !code) {
    return Status(Code::kUnknownOutcome, "cannot decode the response of the group's leader");
  }
  if (*code != Code::kOk) {
    return Status(*code, std::move(message));
  }
  return Status::success();
}

}  // namespace quorate::server
