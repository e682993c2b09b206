// SPDX-License-Identifier: Apache-2.0
// Membership changes: computes the configuration that results from a change, and keeps the history
// of the configurations in the log.
//
// A change of one voter takes one step. A larger change goes through a joint configuration (&):
//
//   voters {1 2 3} --add 4--> {1 2 3 4}
//   voters {1 2 3} --add 4, remove 1--> {2 3 4} & {1 2 3} --leave joint--> {2 3 4}
//
// A configuration takes effect as soon as its entry is appended, and is undone if the entry is
// truncated. The class ConfigHistory therefore keeps one configuration per config entry in the log.
#pragma once

#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/codec.h"
#include "base/status.h"
#include "raft/types.h"

namespace quorate::raft {

// Returns the configuration after `change`. An invalid change fails with kInvalidArgument,
// kAlreadyExists, kNotFound, kTooLarge or kPreconditionFailed (changing a joint configuration, or
// leaving one that is not joint).
[[nodiscard]] Result<Config> apply_change(const Config& config, const ConfigChange& change);

[[nodiscard]] bool contains(const std::vector<NodeId>& sorted, NodeId node);
// These functions consider both the old and the new voters of a joint configuration.
[[nodiscard]] bool is_voter(const Config& config, NodeId node);
[[nodiscard]] bool is_member(const Config& config, NodeId node);
// Returns all voters and learners, sorted.
[[nodiscard]] std::vector<NodeId> members(const Config& config);
// Returns true if each list of nodes is sorted, free of duplicates and within its size limit, no
// learner is also a voter, and `learners_next` is a subset of `outgoing`. A configuration that was
// read from a disk or a socket must pass this check before it is used.
[[nodiscard]] bool is_well_formed(const Config& config);

void encode(const Config& config, Writer& out);
[[nodiscard]] Config decode_config(Reader& in);
// The payload of a config entry is the change followed by the resulting configuration, so that a
// new replica does not need the earlier changes. The entry that creates a group holds only the
// change.
[[nodiscard]] std::string encode(const ConfigChange& change);
[[nodiscard]] std::string encode(const ConfigChange& change, const Config& result);
[[nodiscard]] Result<ConfigChange> decode_config_change(std::string_view bytes);
// Returns the resulting configuration, if the payload contains it.
[[nodiscard]] std::optional<Config> decode_config_result(std::string_view bytes);

// The configurations in the log, oldest first. The first is that of the snapshot and always exists.
class ConfigHistory {
 public:
  ConfigHistory(Index base, Config config);

  // Records a kConfig entry that was appended, or that repairs a lost entry in the middle of the
  // log. An invalid payload is ignored. Every replica ignores it, so they still agree on the
  // configuration.
  void add(const Entry& entry);
  // Undoes the entries after `last`. Returns true if the newest configuration changed.
  bool truncate(Index last);
  // Called when the log is compacted up to index `base`. Drops the configurations that are older
  // than the one in effect at `base`.
  void compact(Index base);
  // Adopts the configuration of a received snapshot whose last index is `base`. The configuration
  // entries after `base` are kept.
  void rebase(Index base, Config config);
  // Applies a received snapshot that replaces the whole log.
  void reset(Index base, Config config);

  [[nodiscard]] const Config& newest() const { return entries_.back().config; }
  [[nodiscard]] Index newest_index() const { return entries_.back().index; }
  [[nodiscard]] const Config& at(Index index) const;

 private:
  struct ConfigEntry {
    Index index;
    ConfigChange change;
    Config config;
    // `config` was read from the entry, not computed from `change`.
    bool is_config_from_entry = false;
  };
  // Recomputes the configurations in entries_[first] and later, each by applying its change to the
  // configuration before it.
  void replay(size_t first);

  std::vector<ConfigEntry> entries_;
};

}  // namespace quorate::raft
