// SPDX-License-Identifier: Apache-2.0
// Membership arithmetic: the configuration that a change leads to, and the history of
// configurations in the log.
//
//   voters {1 2 3} --add 4--> {1 2 3 4}                            one voter: at once
//   voters {1 2 3} --add 4, remove 1--> {2 3 4} & {1 2 3} --leave--> {2 3 4}     through joint
//
// A configuration is in effect from the moment its entry is appended, so a truncated entry takes
// its configuration with it: Configs keeps one per entry that can still be undone.
#pragma once

#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/codec.h"
#include "base/status.h"
#include "raft/types.h"

namespace quorate::raft {

// Refuses what makes no sense: kInvalidArgument, kAlreadyExists, kNotFound, kPreconditionFailed
// (a change while joint, leaving while not), kTooLarge.
[[nodiscard]] Result<Config> apply_change(const Config& config, const ConfigChange& change);

[[nodiscard]] bool contains(const std::vector<NodeId>& sorted, NodeId node);
// These look at both halves of a joint configuration.
[[nodiscard]] bool is_voter(const Config& config, NodeId node);
[[nodiscard]] bool is_member(const Config& config, NodeId node);
// Everybody who receives the log, sorted.
[[nodiscard]] std::vector<NodeId> members(const Config& config);
// True if the lists are sorted, distinct, within limits, and subsets where they must be.
// Configurations from a disk or a socket are checked by it before they are used.
[[nodiscard]] bool well_formed(const Config& config);

void encode(const Config& config, Writer& out);
[[nodiscard]] Config decode_config(Reader& in);
// The payload of a config entry: the change, and after it what it makes of the configuration, so
// that a replica that joins needs none of the history. (A founding entry is the change alone.)
[[nodiscard]] std::string encode(const ConfigChange& change);
[[nodiscard]] std::string encode(const ConfigChange& change, const Config& result);
[[nodiscard]] Result<ConfigChange> decode_config_change(std::string_view bytes);
// The second part, if it is there.
[[nodiscard]] std::optional<Config> decode_config_result(std::string_view bytes);

// The configurations of the log, oldest first. Never empty: the first is the snapshot's.
class Configs {
 public:
  Configs(Index base, Config config);

  // Called when an entry of kind kConfig is appended, or when a lost one is recovered: then it
  // belongs in the middle. An invalid payload changes nothing, on any replica.
  void add(const Entry& entry);
  // Entries after `last` are gone. True if the newest configuration changed.
  bool truncate(Index last);
  // Everything through `base` is in a snapshot.
  void compact(Index base);
  // A snapshot from elsewhere covers `base`; later entries stay.
  void rebase(Index base, Config config);
  // The log restarts after a snapshot.
  void reset(Index base, Config config);

  [[nodiscard]] const Config& newest() const { return all_.back().config; }
  [[nodiscard]] Index newest_index() const { return all_.back().index; }
  [[nodiscard]] const Config& at(Index index) const;

 private:
  struct Step {
    Index index;
    ConfigChange change;
    Config config;
    bool stated = false;  // the entry says what the configuration is; else the change is applied
  };
  // Computes the configurations from step `first` on.
  void replay(size_t first);

  std::vector<Step> all_;
};

}  // namespace quorate::raft
