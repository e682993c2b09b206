// SPDX-License-Identifier: Apache-2.0
// Leftovers: deletes the checkpoints of jobs that were removed from the cluster, or submitted anew.
//
//   PLACE/pool/job/1797994830335/12-9     the file of a checkpoint; the number is when the job was
//                                         submitted, in milliseconds since 1970
//
// The cluster knows neither the files nor the place that its workers share, and other clusters may
// keep theirs in the same place. So a worker remembers which jobs there were: only the files of
// these are deleted when the cluster does not need them any more.
#pragma once

#include <map>
#include <set>
#include <string>

#include "programs/stream/worker/assignment.h"
#include "programs/stream/worker/checkpoint_store.h"

namespace quorate::stream {

class Leftovers {
 public:
  // The times at which jobs of each name were submitted, as texts.
  using Jobs = std::map<std::string, std::set<std::string>>;

  // Both must outlive it.
  Leftovers(Client& client, const WorkerOptions& worker);

  // Looks once. `started`: jobs that this worker got since the last call. It waits for the cluster
  // and for the store, so it belongs on a thread of its own.
  void clean(const Jobs& started);

 private:
  void clean(const std::string& job, std::set<std::string>& submissions);
  // False if some of its files are needed.
  bool clean_folder(const std::string& folder, const std::set<std::string>& needed);
  // The file of a savepoint, or for 0 of the newest checkpoint; empty: there is none.
  [[nodiscard]] Result<std::string> place_of(const std::string& job, uint64_t savepoint);

  Client& client_;
  const WorkerOptions& worker_;
  const std::string folder_;  // of the pool
  CheckpointStore store_;
  Jobs known_;  // that the cluster had, and that may have files
};

}  // namespace quorate::stream
