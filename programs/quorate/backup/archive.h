// SPDX-License-Identifier: Apache-2.0
// Archive: a directory with backups ("bases") and later changes, in numbered files.
//
//   base-00000001.qb       a backup as of backup_file.h
//   changes-00000002.ql    header, then the changes of groups, each block with where it begins
//   archived               the revision of each group that has reached the disk
//
// Every block of changes has the revision of its group after which it begins and the one with which
// it ends. So the order of blocks follows from revisions, not from a list of files. A file may be
// cut off anywhere (an archiver that was killed begins a new one), and a missing or damaged part
// shows as a gap, unless another file has the same changes. No file follows the newest one, so
// only `archived` shows a gap at the end.
#pragma once

#include <boost/json/object.hpp>
#include <cstdint>
#include <functional>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "base/status.h"
#include "programs/quorate/backup/backup_file.h"
#include "programs/quorate/backup/settings_copy.h"

namespace quorate::cli {

// The revision of each group.
using Revisions = std::map<uint64_t, uint64_t>;

// Everything in a base except its entries.
struct Contents {
  std::string path;
  std::string cluster;
  uint64_t groups = 0;
  uint64_t end_ms = 0;  // nothing in it is younger; 0: one of before says none
  std::vector<boost::json::object> keyspaces;
  std::vector<boost::json::object> indexes;
  std::map<uint64_t, size_t> begins;  // of each group: the block where its last copy begins
  Revisions complete;
  std::map<uint64_t, uint64_t> times;             // of each group: when it was so
  std::map<uint64_t, std::set<uint64_t>> places;  // the groups in which keys of a keyspace are
  uint64_t entries = 0;
  uint64_t queues = 0;
  uint64_t messages = 0;
  SettingsCount settings;
};

// Reads the whole file once, so that nothing is restored from an incomplete file.
[[nodiscard]] Result<Contents> read_contents(const std::string& path);

// The range of a block of changes.
struct Stretch {
  uint64_t group = 0;
  uint64_t after = 0;
  uint64_t through = 0;
  uint64_t to_ms = 0;  // every change up to this time is in it or before it
};

class Archive {
 public:
  struct ChangeFile {
    uint64_t number = 0;
    std::string path;
  };
  struct Base {
    uint64_t number = 0;
    std::string path;
  };

  // kNotFound if there is no such directory. An empty one is an empty archive.
  [[nodiscard]] static Result<Archive> open(const std::string& directory);

  [[nodiscard]] const std::vector<Base>& bases() const { return bases_; }
  [[nodiscard]] const std::vector<ChangeFile>& changes() const { return changes_; }
  // Returns kCorrupted if that file is missing or damaged.
  [[nodiscard]] const Result<Revisions>& archived() const { return archived_; }
  // Raises these revisions. REQUIRES: all changes up to them are durable.
  [[nodiscard]] Status note_archived(const Revisions& revisions);
  [[nodiscard]] uint64_t last_number() const { return last_number_; }
  [[nodiscard]] std::string base_path(uint64_t number) const;
  [[nodiscard]] std::string change_path(uint64_t number) const;

  // The first file with changes that come after these revisions.
  [[nodiscard]] size_t first_after(const Revisions& known) const;
  // The point at which an archiver continues: the revisions up to which everything is here, and the
  // times, of the groups for which they are known.
  struct End {
    Revisions revisions;
    std::map<uint64_t, uint64_t> times;
    std::string cluster;
    // Forgets everything that is not in `known`.
    void step_back(const End& known);
  };
  [[nodiscard]] Result<End> end() const;

 private:
  std::string directory_;
  std::vector<Base> bases_;          // in order of number
  std::vector<ChangeFile> changes_;  // likewise
  uint64_t last_number_ = 0;
  Result<Revisions> archived_ = Revisions();
};

// The header of a file of changes; nothing if it is cut off before its end.
[[nodiscard]] std::optional<boost::json::object> read_header(const std::string& path);
[[nodiscard]] Revisions revisions_of(const boost::json::object& header);

// Passes the blocks to `see` in order. Returns kCorrupted, naming file and byte, if one is damaged;
// earlier blocks were passed on before.
using SeeBlock = std::function<Status(BlockKind kind, const boost::json::object& body)>;
[[nodiscard]] Status read_changes(const std::string& path, const SeeBlock& see);
[[nodiscard]] Stretch stretch_of(const boost::json::object& body);
// The ranges in a header or in a block of times: those of groups without changes.
[[nodiscard]] std::vector<Stretch> stretches_of(const boost::json::object& body);

}  // namespace quorate::cli
