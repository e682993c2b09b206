// SPDX-License-Identifier: Apache-2.0
#include "programs/sim/promises.h"

#include "rpc/frame.h"

namespace quorate::sim {
namespace {

std::string who(NodeId id, GroupId group) {
  return "node " + std::to_string(id.value()) + " group " + std::to_string(group.value()) + ": ";
}

bool promises(const Buffer& bytes) {
  const auto kind = bytes.empty() ? uint8_t{0} : static_cast<uint8_t>(bytes.view().front());
  return kind == raft::VoteAnswer::kKind || kind == raft::AppendAnswer::kKind;
}

}  // namespace

std::string Promises::note(NodeId from, NodeId to, std::string_view frame) {
  rpc::FrameReader reader(Buffer::copy(frame));
  rpc::Item item;
  while (reader.next(item)) {
    if (item.kind != rpc::ItemKind::kRaft || !promises(item.bytes)) {
      continue;
    }
    Result<raft::Message> message = raft::decode_message(item.bytes);
    if (message.ok()) {
      message->to = to;
      const std::string broken = note(from, item.group, *message);
      if (!broken.empty()) {
        return broken;
      }
    }
  }
  return "";
}

std::string Promises::note(NodeId from, GroupId group, const raft::Message& message) {
  const auto* const vote = message.as<raft::VoteAnswer>();
  const auto* const answer = message.as<raft::AppendAnswer>();
  if ((vote == nullptr || vote->refused) && (answer == nullptr || answer->refused)) {
    return "";
  }
  Made& made = made_[{from, group}];
  if (vote != nullptr) {
    if (message.term == made.voted_in && message.to != made.candidate) {
      return who(from, group) + "votes for node " + std::to_string(message.to.value()) +
             " in term " + std::to_string(message.term.value()) + ", and voted for node " +
             std::to_string(made.candidate.value());
    }
    if (message.term > made.voted_in) {
      made.voted_in = message.term;
      made.candidate = message.to;
    }
    return "";
  }
  if (message.term > made.acked_in) {
    made.acked_in = message.term;
    made.acked = answer->matched;
  } else if (message.term == made.acked_in) {
    made.acked = std::max(made.acked, answer->matched);
  }
  return "";
}

std::string Promises::check(NodeId id, GroupId group, const raft::Node& raft) const {
  const auto found = made_.find({id, group});
  if (found == made_.end()) {
    return "";
  }
  const Made& made = found->second;
  const bool voted = raft.term() == made.voted_in && raft.vote() == made.candidate;
  if (raft.term() < made.voted_in || (raft.term() == made.voted_in && !voted)) {
    return who(id, group) + "was restarted and has forgotten its vote in term " +
           std::to_string(made.voted_in.value());
  }
  if (raft.term() == made.acked_in && raft.last_index() < made.acked) {
    return who(id, group) + "was restarted and has entries up to " +
           std::to_string(raft.last_index().value()) + ", but had acknowledged " +
           std::to_string(made.acked.value());
  }
  return "";
}

}  // namespace quorate::sim
