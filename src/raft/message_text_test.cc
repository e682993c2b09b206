// SPDX-License-Identifier: Apache-2.0
// Formats messages as text for the traces of a Cluster.
#include <string>
#include <variant>

#include "raft/cluster_test.h"

namespace quorate::raft::testing {
namespace {

// Fields that are zero or depend on the clock are omitted.
std::string field(const char* name, uint64_t value) {
  return value == 0 ? "" : std::string(" ") + name + " " + std::to_string(value);
}
template <class Tag>
std::string field(const char* name, StrongInteger<Tag> value) {
  return field(name, value.value());
}
std::string mark(const char* name, bool value) { return value ? std::string(" ") + name : ""; }
std::string field(const Entries& entries) {
  return entries.empty() ? ""
                         : " entries " + std::to_string(entries.front().index.value()) + ".." +
                               std::to_string(entries.back().index.value());
}

std::string fields(const PreVoteRequest& question) {
  return field("last", question.last) + field("last_term", question.last_term);
}
std::string fields(const PreVoteAnswer& answer) { return mark("refused", answer.refused); }
std::string fields(const VoteRequest& question) {
  return field("last", question.last) + field("last_term", question.last_term) +
         mark("forced", question.is_transfer);
}
std::string fields(const VoteAnswer& answer) { return mark("refused", answer.refused); }
std::string fields(const Append& append) {
  return field("previous", append.previous) + field("previous_term", append.previous_term) +
         field("commit", append.commit) + field(append.entries);
}
std::string fields(const AppendAnswer& answer) {
  return mark("refused", answer.refused) + field("previous", answer.previous) +
         field("matched", answer.matched) + field("hint", answer.hint) +
         field("hint_term", answer.hint_term) + mark("suspect", answer.suspect);
}
std::string fields(const Heartbeat& heartbeat) {
  return field("commit", heartbeat.commit) + field("commit_term", heartbeat.commit_term) +
         mark("quiet", heartbeat.quiet);
}
std::string fields(const HeartbeatAnswer& answer) {
  return field("durable", answer.durable) + field("applied", answer.applied) +
         field("matched", answer.matched) + mark("doubted", answer.vote_unreliable) +
         mark("suspect", answer.suspect);
}
std::string fields(const ReadIndexRequest& question) {
  return mark("quorum", question.needs_quorum);
}
std::string fields(const ReadIndexAnswer& answer) {
  return field("index", answer.index) + field("commit", answer.commit) +
         mark("refused", answer.refused);
}
std::string fields(const TimeoutNow&) { return ""; }
std::string fields(const InstallSnapshot& snapshot) {
  const SnapshotChunk& piece = *snapshot.chunk;
  return field("index", piece.snapshot.index) + field("offset", piece.offset) +
         field("bytes", piece.data.size()) + mark("last", piece.last);
}
std::string fields(const SnapshotAnswer& answer) {
  return field("index", answer.index) + field("offset", answer.offset) +
         mark("installed", answer.installed) + mark("failed", answer.failed) +
         mark("suspect", answer.suspect);
}
std::string fields(const RepairRequest& question) {
  return field("first", question.first) + field("last", question.last);
}
std::string fields(const RepairAnswer& answer) { return field(answer.entries); }

}  // namespace

std::string render(const Message& message) {
  static const char* kNames[] = {"?",
                                 "pre-vote",
                                 "pre-vote-answer",
                                 "vote",
                                 "vote-answer",
                                 "append",
                                 "append-answer",
                                 "heartbeat",
                                 "heartbeat-answer",
                                 "read-index",
                                 "read-index-answer",
                                 "timeout-now",
                                 "snapshot",
                                 "snapshot-answer",
                                 "repair",
                                 "repair-answer"};
  return std::visit(
      [&message](const auto& body) {
        return std::to_string(message.from.value()) + "->" + std::to_string(message.to.value()) +
               " " + kNames[body.kKind] + " term " + std::to_string(message.term.value()) +
               fields(body);
      },
      message.body);
}

}  // namespace quorate::raft::testing
