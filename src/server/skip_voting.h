// SPDX-License-Identifier: Apache-2.0
// SkipVoting: lets a replica skip a command only if that loses no acknowledged write.
//
// A replica that reaches a command with a skip file (halted_commands.h) halts, and asks all members
// of its group to vote. A member agrees if it has never completed the command, and has the skip
// file too, so that it never will. The vote must be unanimous, because a single node may have
// acknowledged the command or later ones. The replica also skips the command if any member reports
// that such a vote has already succeeded.
//
//   request  = kSkipVoteRequestTag, the text of the CommandId
//   response = kSkipVoteRequestTag, Vote::Kind u8, the reason for a refusal
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <string>
#include <string_view>

#include "env/disk.h"
#include "node/node.h"

namespace quorate::server {

class SkipVoting {
 public:
  // `node` and `disk` must outlive this object.
  SkipVoting(node::Node& node, env::Disk& disk) : node_(node), disk_(disk) {}

  // Starts a vote for each replica that waits for one. Should be called several times a second.
  void poll();
  // Responds to the request of another node.
  [[nodiscard]] std::string handle_peer_request(std::string_view request) const;

 private:
  struct Vote {
    enum class Kind : uint8_t { kRefuses, kAgrees, kHasSkipped };
    Kind kind = Kind::kRefuses;
    std::string reason = {};  // continues a sentence whose subject is the voter
  };
  struct VoteRound {
    node::CommandId command;
    size_t voter_count = 0;
    std::map<NodeId, Vote> votes = {};
  };

  [[nodiscard]] static Vote decode_vote(const Status& status, std::string_view response);
  [[nodiscard]] Vote vote_on(const node::CommandId& command) const;
  [[nodiscard]] bool awaits_vote(const node::CommandId& command) const;
  void begin_round(const node::CommandId& command);
  void end_round(const VoteRound& round);

  node::Node& node_;
  env::Disk& disk_;
  // Shared with the callbacks of the requests.
  std::map<GroupId, std::shared_ptr<VoteRound>> rounds_;
};

}  // namespace quorate::server
