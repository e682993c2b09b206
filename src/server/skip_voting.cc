// SPDX-License-Identifier: Apache-2.0
#include "server/skip_voting.h"

#include <algorithm>
#include <set>

#include "base/codec.h"
#include "base/format.h"
#include "server/console/sample.h"
#include "server/halted_commands.h"

namespace quorate::server {

void SkipVoting::poll() {
  std::erase_if(rounds_, [this](const auto& entry) {
    const VoteRound& round = *entry.second;
    const bool is_complete = round.votes.size() == round.voter_count;
    if (is_complete && awaits_vote(round.command)) {
      end_round(round);
    }
    return is_complete;
  });
  for (const node::SkippedCommand& skip : node_.replicas().skipped_commands()) {
    if (!skip.is_confirmed && awaits_vote(skip.command) && !rounds_.contains(skip.command.group)) {
      begin_round(skip.command);
    }
  }
}

bool SkipVoting::awaits_vote(const node::CommandId& command) const {
  const node::Group* const group = node_.group(command.group);
  return group != nullptr && group->crash_guard().awaited_skip() == command;
}

void SkipVoting::begin_round(const node::CommandId& command) {
  constexpr Duration kTimeout = Duration::seconds(2);
  const raft::Config& config = node_.group(command.group)->raft().config();
  std::set<NodeId> others;
  for (const auto* members : {&config.voters, &config.outgoing, &config.learners}) {
    others.insert(members->begin(), members->end());
  }
  others.erase(node_.id());
  const auto round = std::make_shared<VoteRound>(VoteRound{command, others.size() + 1});
  round->votes[node_.id()] = vote_on(command);
  rounds_[command.group] = round;
  for (const NodeId other : others) {
    node_.dispatcher().query_node(other, static_cast<char>(kSkipVoteRequestTag) + command.text(),
                                  kTimeout,
                                  [round, other](const Status& status, std::string_view response) {
                                    round->votes[other] = decode_vote(status, response);
                                  });
  }
}

void SkipVoting::end_round(const VoteRound& round) {
  std::string objections;
  bool is_decided = false;
  for (const auto& [voter, vote] : round.votes) {
    is_decided = is_decided || vote.kind == Vote::Kind::kHasSkipped;
    if (vote.kind == Vote::Kind::kRefuses) {
      objections += objections.empty() ? "node " : "; node ";
      objections += str_format("{} {}", voter, vote.reason);
    }
  }
  if (is_decided || objections.empty()) {
    const Status record_status = confirm_skip_file(disk_, round.command);
    if (record_status.ok()) {
      return node_.replicas().confirm_skip(round.command);
    }
    objections = record_status.message();
  }
  node_.replicas().set_halt_reason(
      round.command.group,
      str_format("command {} is not skipped: {}", round.command.text(), objections));
}

SkipVoting::Vote SkipVoting::vote_on(const node::CommandId& command) const {
  const std::vector<node::SkippedCommand>& skips = node_.replicas().skipped_commands();
  const auto skip = std::ranges::find(skips, command, &node::SkippedCommand::command);
  if (skip != skips.end() && skip->is_confirmed) {
    return {Vote::Kind::kHasSkipped};
  }
  const node::Group* const group = node_.group(command.group);
  if (group == nullptr) {
    return {.reason = "has no replica of the group"};
  }
  if (const Status status = group->check_never_completed(command); !status.ok()) {
    return {.reason = status.message()};
  }
  if (skip == skips.end()) {
    return {.reason =
                "has not been restarted with the file " + node::SkippedCommand::file_name(command)};
  }
  return {Vote::Kind::kAgrees};
}

std::string SkipVoting::handle_peer_request(std::string_view request) const {
  const std::optional<node::CommandId> command = node::CommandId::parse(request.substr(1));
  const Vote vote = command ? vote_on(*command) : Vote{.reason = "cannot decode the request"};
  return std::string{static_cast<char>(kSkipVoteRequestTag), static_cast<char>(vote.kind)} +
         vote.reason;
}

SkipVoting::Vote SkipVoting::decode_vote(const Status& status, std::string_view response) {
  if (!status.ok()) {
    return {.reason = "does not respond"};
  }
  Reader reader(response);
  const bool is_vote = reader.u8() == kSkipVoteRequestTag;
  const Vote vote{static_cast<Vote::Kind>(reader.u8()), std::string(reader.rest())};
  const bool is_valid = is_vote && reader.ok() && vote.kind <= Vote::Kind::kHasSkipped &&
                        (vote.kind == Vote::Kind::kRefuses || vote.reason.empty());
  if (is_valid) {
    return vote;
  }
  return Vote{.reason = "runs a release that cannot vote on a skip"};
}

}  // namespace quorate::server
