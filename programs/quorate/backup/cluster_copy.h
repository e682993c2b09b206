// SPDX-License-Identifier: Apache-2.0
// ClusterCopy: copies all keys, queues, keyspaces, indexes and settings of a running cluster into a
// backup file, page by page. This file also declares the HTTP requests that backup and restore
// share.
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
  std::string cluster;  // the id of the cluster
  uint64_t groups = 0;  // number of Raft groups that hold keys; their ids start at 1
};

// Sends a read request and returns the JSON object in the response. With --survivor, the request
// asks for eventual consistency, so that it needs no quorum.
[[nodiscard]] Result<boost::json::object> ask(Session& session, client::Call call);
[[nodiscard]] Result<ClusterShape> shape_of(Session& session);
// Returns the keyspaces as GET /v1/keyspaces lists them. The result includes keyspaces that are
// being dropped, but not the built-in ones for the Redis databases 1 to 15.
[[nodiscard]] Result<std::vector<boost::json::object>> keyspaces_of(Session& session);
// Returns the indexes in the form of GET /v1/kv:indexes, without those that have failed.
[[nodiscard]] Result<std::vector<boost::json::object>> indexes_of(Session& session,
                                                                  const std::string& keyspace);

class ClusterCopy {
 public:
  // Describes the finished copy of one group: it is the group's state at `revision`, and has no
  // change that is later than `at_ms`.
  struct Copied {
    uint64_t revision = 0;
    uint64_t at_ms = 0;
  };

  ClusterCopy(Session& session, BackupWriter file, ClusterShape shape)
      : session_(session), file_(std::move(file)), shape_(std::move(shape)), queues_(session) {}

  // Does the next small piece of the copy, such as one page of keys or messages. Returns true once
  // the file is complete. After a retryable error, the next call resumes at the same place, unless
  // a write to the file has failed (see is_broken()).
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
  uint64_t group_ = 0;  // the group that is being copied; 0 before the first
  std::string cursor_;  // where the next page of that group starts
  bool in_group_ = false;
  int tries_ = 0;  // how often the copy of that group has had to restart
  uint64_t entries_ = 0;
  SettingsCount settings_;
  uint64_t end_ms_ = 0;
  std::map<uint64_t, Copied> complete_;
  QueueCopy queues_;
};

}  // namespace quorate::cli
