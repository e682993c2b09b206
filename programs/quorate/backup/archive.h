// SPDX-License-Identifier: Apache-2.0
// Archive: a directory that holds full backups ("bases") and the changes that followed them, in
// numbered files.
//
//   base-00000001.qb       a full backup, in the format of backup_file.h
//   changes-00000002.ql    a header, followed by blocks of changes
//   archived               for each group, the last revision that was synced to disk
//
// Each block of changes covers a range of revisions of one Raft group, and records that range. A
// reader uses these ranges to check that nothing is missing, so the archive needs no index of its
// files.
//
// A file of changes may be truncated anywhere, because the archiver may be killed; it starts a new
// file when it restarts. A missing or damaged block shows up as a gap between two ranges, unless
// another file has the same changes. Blocks that are missing at the very end leave no such gap. The
// file `archived` exists to detect that case.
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

// Maps the id of a Raft group to a revision, which is the number of changes to its keys so far.
using Revisions = std::map<uint64_t, uint64_t>;

// A summary of one backup file: its metadata and counts, without the keys and messages.
struct Contents {
  std::string path;
  std::string cluster;
  uint64_t groups = 0;
  // The time at which the backup was completed; it has no later data. 0 if the file does not say.
  uint64_t end_ms = 0;
  std::vector<boost::json::object> keyspaces;
  std::vector<boost::json::object> indexes;
  // For each group, the index of the block at which its copy begins. If the copy of a group was
  // restarted, this is the start of the last attempt.
  std::map<uint64_t, size_t> begins;
  // For each group that was copied completely, the revision that the copy represents.
  Revisions complete;
  std::map<uint64_t, uint64_t> times;  // for each group, the time of its `complete` revision
  std::map<uint64_t, std::set<uint64_t>> places;  // for each keyspace id, the groups with its keys
  uint64_t entries = 0;
  uint64_t queues = 0;
  uint64_t messages = 0;
  SettingsCount settings;
};

// Reads and checks the whole backup file. Returns kCorrupted if it is damaged or incomplete, so
// that a restore fails before it has written anything.
[[nodiscard]] Result<Contents> read_contents(const std::string& path);

// The revisions that one block of changes covers: those of `group` above `after`, up to and
// including `through`.
struct Stretch {
  uint64_t group = 0;
  uint64_t after = 0;
  uint64_t through = 0;
  uint64_t to_ms = 0;  // all changes up to this time are in this block or in earlier ones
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

  // Returns kNotFound if the directory cannot be read. An empty directory is a valid, empty
  // archive.
  [[nodiscard]] static Result<Archive> open(const std::string& directory);

  [[nodiscard]] const std::vector<Base>& bases() const { return bases_; }
  [[nodiscard]] const std::vector<ChangeFile>& changes() const { return changes_; }
  // Returns the contents of the file `archived`: for each group, the revision up to which changes
  // were synced to disk. Returns kCorrupted if that file is missing or damaged.
  [[nodiscard]] const Result<Revisions>& archived() const { return archived_; }
  // Records these revisions in the file `archived`. The revision of a group is never lowered.
  // REQUIRES: all changes up to these revisions are durable.
  [[nodiscard]] Status note_archived(const Revisions& revisions);
  [[nodiscard]] uint64_t last_number() const { return last_number_; }
  [[nodiscard]] std::string base_path(uint64_t number) const;
  [[nodiscard]] std::string change_path(uint64_t number) const;

  // Returns the index in changes() of the file at which to start reading in order to find all
  // changes after the revisions `known`.
  [[nodiscard]] size_t first_after(const Revisions& known) const;
  // The position at which a restarted archiver resumes. For each group, it has the last revision in
  // the archive and, if known, the time up to which the archive is complete.
  struct End {
    Revisions revisions;
    std::map<uint64_t, uint64_t> times;
    std::string cluster;
    // Lowers each revision and time to at most its value in `known`, and drops the groups that
    // `known` does not have.
    void step_back(const End& known);
  };
  [[nodiscard]] Result<End> end() const;

 private:
  std::string directory_;
  std::vector<Base> bases_;          // sorted by file number
  std::vector<ChangeFile> changes_;  // sorted by file number
  uint64_t last_number_ = 0;
  Result<Revisions> archived_ = Revisions();
};

// Returns the header block of a file of changes, or nullopt if the header cannot be read, for
// example because the file is truncated.
[[nodiscard]] std::optional<boost::json::object> read_header(const std::string& path);
[[nodiscard]] Revisions revisions_of(const boost::json::object& header);

// read_changes() calls `see` for each block of the file, in order. At a damaged block it stops and
// returns kCorrupted; `see` has already received the blocks before it.
using SeeBlock = std::function<Status(BlockKind kind, const boost::json::object& body)>;
[[nodiscard]] Status read_changes(const std::string& path, const SeeBlock& see);
[[nodiscard]] Stretch stretch_of(const boost::json::object& body);
// Converts a header or a kTimes block into one empty range for each group. Such a range states that
// the group was still at this revision at the time `to_ms`.
[[nodiscard]] std::vector<Stretch> stretches_of(const boost::json::object& body);

}  // namespace quorate::cli
