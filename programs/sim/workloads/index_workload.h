// SPDX-License-Identifier: Apache-2.0
// IndexWorkload: clients that write JSON documents with secondary indexes, and one client that
// watches the changes.
//
// All keys are in one keyspace and one group. Each document has two indexed fields: "owner", which
// several documents may share, and "badge", which has a unique index. The index on owners is
// dropped and rebuilt now and then. The checks, at any node and with any consistency level, are:
//
//   entries     each document that an index returns has the value that was searched for
//   complete    at the same revision, an index has the same documents as a scan, sorted by value
//   unique      no two documents have the same badge
//   watch       revisions grow; each acknowledged write is seen once with its value, unless the
//               watcher was told that its revision is compacted
//   freshness   a linearizable read includes every revision that was acknowledged before it began
#pragma once

#include <map>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "kv/client/api.h"
#include "programs/sim/workloads/services.h"
#include "programs/sim/world/cluster.h"
#include "programs/sim/world/workload.h"

namespace quorate::sim {

class IndexWorkload final : public Workload {
 public:
  explicit IndexWorkload(Cluster& cluster);

  void start() override;
  // Returns true when the final checks are done: an index lookup has been compared with a scan
  // since stop(), and the watcher has caught up. Until then the clients keep reading, and create an
  // index if none exists.
  [[nodiscard]] bool idle() override;
  [[nodiscard]] std::string describe_unfinished() override;

 private:
  using Document = std::pair<std::string, std::string>;  // key, value
  struct Client {
    uint32_t number = 0;
    uint64_t step = 0;  // responses to earlier steps are ignored
  };
  // The results of an index lookup and of a full scan, which are requested together and then
  // compared.
  struct IndexScanComparison {
    std::string index;
    Revision min_revision;  // the read must see at least this revision
    bool failed = false;
    int pending_responses = 2;
    Revision lookup_revision;
    Revision scan_revision;
    // One string per document that the index returned: its encoded field value followed by its key.
    std::vector<std::string> lookup_keys;
    std::vector<Document> scanned_documents;
  };

  void schedule_next(Client& client);
  void begin_operation(Client& client);
  void write(Client& client, LockFrontend& frontend);
  void create_or_drop_index(Client& client, LockFrontend& frontend);
  void count_building_indexes();
  void compare_index_with_scan(Client& client, LockFrontend& frontend);
  void record_hits(IndexScanComparison& comparison, const Status& status,
                   const kv::FindResult& hits);
  void record_scan_page(IndexScanComparison& comparison, const Status& status,
                        const kv::ScanPage& page);
  void end_comparison(const IndexScanComparison& comparison);
  void check_unique(const IndexScanComparison& comparison);
  void watch(Client& client, LockFrontend& frontend);
  void on_changes(const state::ReadMode& mode, const Status& status, const kv::ChangeList& list);
  void check_no_missed_changes(Revision from, Revision through);
  void restart_watch(Client& client, LockFrontend& frontend);
  void record_write(Revision revision, const Document& document);
  void finish_step(Client& client, uint64_t step);
  [[nodiscard]] state::ReadMode random_read_mode();
  [[nodiscard]] LockFrontend* random_lock_frontend();

  std::vector<Client> clients_;
  // The acknowledged writes, by revision. A deletion is stored as a Document without a value.
  std::map<Revision, Document> acknowledged_writes_;
  std::map<Revision, Document> received_changes_;  // the changes that the watcher has received
  Revision newest_revision_;                       // the newest acknowledged revision
  Revision watch_start_;                           // the revision at which the watch last restarted
  Revision watched_through_;
  bool watch_is_compacted_ = false;  // the watch fell behind the compacted history and must restart
  // While this is set, clients only try to create the unique index on the field "badge". If they
  // wrote first, that would usually fail, because two documents would already share a badge.
  bool needs_badge_index_ = false;
  bool did_final_comparison_ = false;  // an index has been compared with a scan since stop()
};

}  // namespace quorate::sim
