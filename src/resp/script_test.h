// SPDX-License-Identifier: Apache-2.0
// Test support: runs the transcripts of Redis connections. A line is sent as an inline command.
// Replies are shown with a space for each CRLF and \xHH for each unprintable byte.
//
//   NAME> GET k               sends over this connection instead of "a"
//   array GET k               sends the command as a RESP array; also after "NAME> "
//   leave NAME                disconnects
//   delay NAME, deliver NAME  holds back the replies written to this connection; delivers them
//   advance 10s               advances time, but runs no timer
//   run, run 10s              advances time, and runs the event loop until it is idle
//   tick, poll                run each timer once, due or not; poll also wakes waiting services
//   hold, flow, held          holds requests to the groups; stops holding new ones; counts them
//   release N, release_back N serves the N oldest or newest held requests
//   failure unavailable | unknown | none      sets the result of all requests
//   led no, leaderless yes, stalled yes       see TwoGroups
//   keyspace NAME [partitions], drop NAME, cleanup
//   guarded, forget           turns access control on; deletes the user ann
//   gate waits | goes_on      defers credential checks; does them at once
//   gate answers              completes the deferred checks
#pragma once

#include <string>

#include "base/text.h"
#include "resp/harness_test.h"
#include "testing/transcript.h"

namespace quorate::resp {

inline std::string shown(std::string_view bytes) {
  std::string text;
  for (size_t at = 0; at < bytes.size(); ++at) {
    const auto byte = static_cast<uint8_t>(bytes[at]);
    if (bytes.substr(at, 2) == "\r\n") {
      text += ' ';
      ++at;
    } else if (byte == '\n') {
      text += "\n";
    } else if (byte < 0x20 || byte >= 0x7f) {
      text += "\\x" + hex(bytes.substr(at, 1));
    } else {
      text += bytes[at];
    }
  }
  return text;
}

template <class Services>
class ScriptOf final : public testing::TranscriptInterpreter {
 public:
  using Line = testing::Line;

  std::string run(const Line& line) override {
    if (configure(line)) {
      return "";
    }
    if (drive(line)) {
      return received();
    }
    if (line.verb == "keyspace" || line.verb == "drop") {
      return change_keyspace(line);
    }
    return line.verb == "held" ? std::to_string(rig_.groups.held()) + " held" : send(line.raw);
  }

 private:
  static Duration duration_of(const Line& line) {
    return Duration::micros(line.has_arg(0) ? testing::parse_duration_micros(line.arg(0)) : 0);
  }
  // Handles the lines that produce no output.
  bool configure(const Line& line) {
    TwoGroups& groups = rig_.groups;
    if (line.verb == "advance") {
      rig_.clock.advance(duration_of(line));
    } else if (line.verb == "hold" || line.verb == "flow") {
      groups.holds = line.verb == "hold";
    } else if (line.verb == "cleanup") {
      kv::run_cleanup(groups);
    } else if (line.verb == "leave") {
      rig_.peer(line.arg(0)).hang_up();
    } else if (line.verb == "led") {
      groups.led = line.arg(0) == "yes";
    } else if (line.verb == "stalled") {
      groups.is_leader_disk_stalled = line.arg(0) == "yes";
    } else if (line.verb == "leaderless") {
      groups.leaderless = line.arg(0) == "yes";
    } else if (line.verb == "failure") {
      groups.failure = line.arg(0) == "none" ? Status()
                       : line.arg(0) == "unknown"
                           ? Status(Code::kUnknownOutcome, "no response in time")
                           : Status(Code::kUnavailable, "timed out waiting for a Raft leader");
    } else if (line.verb == "guarded") {
      rig_.context().authenticator = &rig_.gate;
    } else if (line.verb == "forget") {
      rig_.gate.knows_ann = false;
    } else if (line.verb == "gate" && line.arg(0) == "answers") {
      rig_.gate.answer_all();
    } else if (line.verb == "gate") {
      rig_.gate.wait(line.arg(0) == "waits");
    } else {
      return false;
    }
    return true;
  }
  // Handles the lines whose output is what the connections receive.
  bool drive(const Line& line) {
    if (line.verb == "release" || line.verb == "release_back") {
      rig_.groups.release(line.arg_number(0), line.verb == "release_back");
    } else if (line.verb == "run") {
      rig_.run(duration_of(line));
    } else if (line.verb == "poll") {
      rig_.groups.notify();
      rig_.services.poll(rig_.clock.now());
      rig_.timer.fire();
    } else if (line.verb == "tick") {
      rig_.groups.notify();
      rig_.timer.fire();
    } else if (line.verb == "delay" || line.verb == "deliver") {
      rig_.peer(line.arg(0)).set_delaying(line.verb == "delay");
    } else {
      return false;
    }
    return true;
  }
  std::string change_keyspace(const Line& line) {
    std::string printed = "(nothing)";
    const auto tell = [&printed](const Status& status, const kv::Keyspace& keyspace) {
      printed =
          status.ok() ? "keyspace " + std::to_string(keyspace.id.value()) : status.to_string();
    };
    if (line.verb == "drop") {
      rig_.keyspaces.drop(line.arg(0), tell);
    } else {
      const auto partitions = line.args.size() > 1 ? line.arg_number(1) : 1;
      rig_.keyspaces.create({.name = line.arg(0), .partitions = static_cast<uint32_t>(partitions)},
                            tell);
    }
    return printed;
  }
  std::string send(std::string_view raw) {
    const size_t mark = raw.find("> ");
    const bool is_named = mark != std::string_view::npos && mark < 8;
    TestPeer& peer = rig_.peer(is_named ? std::string(raw.substr(0, mark)) : "a");
    std::string bytes = std::string(raw.substr(is_named ? mark + 2 : 0)) + "\r\n";
    if (Parser parser;
        bytes.starts_with("array ") && parser.next(bytes) == Parser::Outcome::kCommand) {
      bytes = command_of({parser.arguments().begin() + 1, parser.arguments().end()});
    }
    const std::string replies = shown(peer.round_trip(bytes));
    if (!replies.empty()) {
      return replies;
    }
    return peer.socket().closed ? "(closed)" : "(nothing)";
  }
  std::string received() {
    std::string all;
    for (const auto& [name, peer] : rig_.peers) {
      const std::string text = shown(peer->receive());
      all += text.empty() ? "" : (rig_.peers.size() > 1 ? name + ": " : "") + text + "\n";
    }
    return all.empty() ? "(nothing)" : all;
  }

  HarnessOf<Services> rig_;
};

}  // namespace quorate::resp
