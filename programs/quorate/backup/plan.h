// SPDX-License-Identifier: Apache-2.0
// Plan: selects the data that restores a cluster to a restore point (a time, or a revision in each
// group): a base backup, the later changes up to that point, and the keyspaces and indexes that
// existed then. Making a plan reads all these files once, so that damage is found before anything
// is written to the cluster.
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

// A keyspace id, and the name of a key or an index in that keyspace.
using PlacedKey = std::pair<uint64_t, std::string>;

// Returns true if the entry is not a key but an internal table row, such as one element of a list
// or a hash.
[[nodiscard]] bool is_row(const boost::json::object& entry);

class Plan {
 public:
  struct Wishes {
    RestorePoint point = {};
    std::optional<std::string> keyspace = {};  // if set, restore only this keyspace
    // If the archive ends before `point`, plan as far as it reaches instead of failing.
    bool takes_less = false;
  };
  // `path` is a backup file or an archive directory. Returns kCorrupted if data that is needed is
  // damaged or missing. Returns kPreconditionFailed if the archive does not cover the restore
  // point; the message says where the archive begins or ends.
  [[nodiscard]] static Result<Plan> make(const std::string& path, const Wishes& wishes);

  [[nodiscard]] const Contents& base() const { return base_; }
  // Returns the keyspaces that existed at the restore point, in the format of GET /v1/keyspaces.
  [[nodiscard]] std::vector<boost::json::object> keyspaces() const;
  struct IndexWish {
    uint64_t keyspace = 0;
    boost::json::object body;  // the request body for POST /v1/kv:create_index
  };
  [[nodiscard]] std::vector<IndexWish> indexes() const;
  // Returns the last revision of each group that the plan restores.
  [[nodiscard]] const Revisions& through() const { return through_; }
  // Returns the time of the newest change that the plan restores, or that of the base if later.
  [[nodiscard]] uint64_t to_ms() const { return to_ms_; }
  // Returns the time up to which the archive has the changes of all groups.
  [[nodiscard]] uint64_t known_ms() const;
  // With Wishes::takes_less, returns the reason why the plan ends before the restore point. Returns
  // success if it reaches that point.
  [[nodiscard]] const Status& shortfall() const { return shortfall_; }

  // replay() calls `see` for each entry of the base and then for each change. A later entry for a
  // key replaces an earlier one. An entry is a JSON object with these fields:
  //   - for a string: "key", "value" and, if it expires, "expires_at_ms";
  //   - for a deleted key: "key" and "gone";
  //   - for a collection: as for a string, but with "head" (its metadata) instead of "value";
  //   - for an element of a collection: "row" instead of "key", and no keyspace.
  using SeeEntry =
      std::function<Status(uint64_t group, uint64_t keyspace, const boost::json::object& entry)>;
  [[nodiscard]] Status replay(const SeeEntry& see) const;

 private:
  struct Named {
    std::map<uint64_t, boost::json::object> by_revision;  // each known version of the settings
    uint64_t revision = 0;  // the version in effect at the restore point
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
  std::vector<std::string> changes_;  // paths of the files of changes, in order
  Revisions through_;
  Revisions seen_;                        // the files have no gap up to these revisions
  std::map<uint64_t, uint64_t> times_;    // per group, the time up to which changes are known
  std::map<uint64_t, std::string> gaps_;  // for each group with a gap, the error message
  std::map<uint64_t, bool> passed_;       // true once a change after the restore point was read
  // For each group, the changes read so far of a command whose last change is still to come.
  std::map<uint64_t, std::vector<boost::json::object>> begun_;
  uint64_t to_ms_ = 0;
  Status shortfall_;
  std::map<uint64_t, Named> keyspaces_;
  std::map<PlacedKey, boost::json::object> indexes_;
  // Keys whose last change before the restore point was a touch, which sets only the expiry time.
  std::map<PlacedKey, Touched> touched_;
  std::optional<uint64_t> only_;  // if set, the id of the only keyspace to restore
};

}  // namespace quorate::cli
