// SPDX-License-Identifier: Apache-2.0
// ClusterCopy: copies all keys, queues, keyspaces, indexes and settings of a cluster into a backup
// file, page by page, while the cluster serves. Other requests for backups are here, too.
#pragma once

#include <boost/json/array.hpp>
#include <boost/json/object.hpp>
#include <map>
#include <string>
#include <vector>

#include "cli/session.h"
#include "programs/quorate/backup/backup_file.h"
#include "programs/quorate/backup/queue_copy.h"
#include "programs/quorate/backup/settings_copy.h"

namespace quorate::cli {

struct ClusterShape {
  std::string cluster;  // its identity
  uint64_t groups = 0;  // that hold keys: 1, 2, ...
};

[[nodiscard]] Result<boost::json::object> ask(Session& session, client::Call call);
[[nodiscard]] Result<ClusterShape> shape_of(Session& session);
// Returns the keyspaces in the form of GET /v1/keyspaces, including those that are being dropped,
// but not the databases 1 to 15.
[[nodiscard]] Result<std::vector<boost::json::object>> keyspaces_of(Session& session);
// Returns the indexes in the form of GET /v1/kv:indexes, without those that have failed.
[[nodiscard]] Result<std::vector<boost::json::object>> indexes_of(Session& session,
                                                                  const std::string& keyspace);

class ClusterCopy {
 public:
  // The copy has the group's state at a revision, and nothing that is newer than the time.
  struct Copied {
    uint64_t revision = 0;
    uint64_t at_ms = 0;
  };

  ClusterCopy(Session& session, BackupWriter file, ClusterShape shape)
      : session_(session), file_(std::move(file)), shape_(std::move(shape)), queues_(session) {}

  // Copies the next page, or the parts before and after all pages. Returns true once the file is
  // complete. After a failure that may be retried, the next call continues at the same place,
  // unless the file is broken.
  [[nodiscard]] Result<bool> step();
  [[nodiscard]] bool is_broken() const { return file_.is_broken(); }

  [[nodiscard]] uint64_t entries() const { return entries_; }
  [[nodiscard]] const QueueCopy& queues() const { return queues_; }
  [[nodiscard]] const SettingsCount& settings() const { return settings_; }
  [[nodiscard]] const std::map<uint64_t, Copied>& complete() const { return complete_; }
  [[nodiscard]] uint64_t end_ms() const { return end_ms_; }
  [[nodiscard]] const std::string& path() const { return file_.path(); }

 private:
  [[nodiscard]] Status begin_group();
  [[nodiscard]] Status copy_page();
  [[nodiscard]] Status take_page(const boost::json::object& page);
  [[nodiscard]] Status take_time();
  [[nodiscard]] Status finish();
  [[nodiscard]] Status write(BlockKind kind, const boost::json::object& body);

  Session& session_;
  BackupWriter file_;
  const ClusterShape shape_;
  uint64_t group_ = 0;  // that is being copied; 0: none was yet
  std::string cursor_;  // in it
  bool in_group_ = false;
  int tries_ = 0;  // of the group
  uint64_t entries_ = 0;
  SettingsCount settings_;
  uint64_t end_ms_ = 0;
  std::map<uint64_t, Copied> complete_;
  QueueCopy queues_;
};

}  // namespace quorate::cli
