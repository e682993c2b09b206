// SPDX-License-Identifier: Apache-2.0
// Plan: the data that restores a cluster's state at a moment: a base, the changes after it up to
// the moment, keyspaces, indexes. Everything is read once to make it, so that nothing is restored
// from incomplete files.
#pragma once

#include <boost/json/object.hpp>
#include <functional>
#include <map>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "base/status.h"
#include "programs/quorate/backup/archive.h"
#include "programs/quorate/backup/restore_point.h"

namespace quorate::cli {

// A key by the number of its keyspace.
using PlacedKey = std::pair<uint64_t, std::string>;

[[nodiscard]] bool is_row(const boost::json::object& entry);

class Plan {
 public:
  struct Wishes {
    RestorePoint point = {};
    std::optional<std::string> keyspace = {};  // this one alone
    bool takes_less = false;  // as far as everything is known, if that is before the moment
  };
  // `path` is the file of a backup, or the directory of an archive. Returns kCorrupted, naming the
  // file, if a needed part is damaged, and kPreconditionFailed, with the available range, if the
  // moment is not in it.
  [[nodiscard]] static Result<Plan> make(const std::string& path, const Wishes& wishes);

  [[nodiscard]] const Contents& base() const { return base_; }
  // The keyspaces at the moment, in the form of GET /v1/keyspaces.
  [[nodiscard]] std::vector<boost::json::object> keyspaces() const;
  struct IndexWish {
    uint64_t keyspace = 0;
    boost::json::object body;  // as POST /v1/kv:create_index takes it
  };
  [[nodiscard]] std::vector<IndexWish> indexes() const;
  // The last revision of each group.
  [[nodiscard]] const Revisions& through() const { return through_; }
  // The time of the newest change in it.
  [[nodiscard]] uint64_t to_ms() const { return to_ms_; }
  // The time up to which every group is known.
  [[nodiscard]] uint64_t known_ms() const;
  // The reason why the plan ends before the moment, if the caller accepts that.
  [[nodiscard]] const Status& shortfall() const { return shortfall_; }

  // Visits every entry, so that a later one of a key replaces an earlier one: with "key", "value"
  // and "expires_at_ms", or with "key" and "gone". A collection has "head" instead of "value", and
  // its rows, which belong to no keyspace, have "row" instead of "key".
  using SeeEntry =
      std::function<Status(uint64_t group, uint64_t keyspace, const boost::json::object& entry)>;
  [[nodiscard]] Status replay(const SeeEntry& see) const;

 private:
  struct Named {
    std::map<uint64_t, boost::json::object> by_revision;  // of its settings
    uint64_t revision = 0;                                // that it had
    bool exists = false;
  };
  struct Touched {
    uint64_t revision = 0;
    uint64_t expires_at_ms = 0;  // 0: never
  };

  [[nodiscard]] Status choose_base(const Archive& archive, const RestorePoint& point);
  [[nodiscard]] Status take_base(Contents contents);
  [[nodiscard]] Status read_trail(const Archive& archive, const RestorePoint& point);
  void take_stretch(const Stretch& stretch, const boost::json::object& body,
                    const RestorePoint& point);
  void take_command(uint64_t group, const std::vector<boost::json::object>& changes,
                    const RestorePoint& point);
  void take_change(uint64_t group, const boost::json::object& change);
  [[nodiscard]] Status check_reached(const RestorePoint& point, const Status& damage) const;
  [[nodiscard]] bool has_reached(const RestorePoint& point, uint64_t group) const;
  [[nodiscard]] uint64_t time_of(uint64_t group) const;
  [[nodiscard]] Status choose_keyspace(const std::string& name, const RestorePoint& point);
  void name_keyspace(const boost::json::object& keyspace, bool exists);
  void name_databases();
  [[nodiscard]] bool is_wanted(uint64_t keyspace) const;
  [[nodiscard]] Status replay_base(const SeeEntry& see) const;
  [[nodiscard]] Status replay_changes(const std::string& path, Revisions& done,
                                      const SeeEntry& see) const;
  [[nodiscard]] boost::json::object with_end(uint64_t keyspace, boost::json::object entry,
                                             uint64_t revision) const;

  Contents base_;
  std::vector<std::string> changes_;  // files, in order
  Revisions through_;
  Revisions seen_;                        // up to which the files have no gap
  std::map<uint64_t, uint64_t> times_;    // up to when, by group
  std::map<uint64_t, std::string> gaps_;  // what ends the reading of a group
  std::map<uint64_t, bool> passed_;       // groups with a change beyond the moment
  // Changes of a command whose last one has not been read yet.
  std::map<uint64_t, std::vector<boost::json::object>> begun_;
  uint64_t to_ms_ = 0;
  Status shortfall_;
  std::map<uint64_t, Named> keyspaces_;
  std::map<PlacedKey, boost::json::object> indexes_;
  std::map<PlacedKey, Touched> touched_;  // keys whose last change before the moment was a touch
  std::optional<uint64_t> only_;          // this keyspace
};

}  // namespace quorate::cli
