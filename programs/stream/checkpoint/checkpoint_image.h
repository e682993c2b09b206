// SPDX-License-Identifier: Apache-2.0
// CheckpointImage: a parsed checkpoint. Its fields are views into the checkpoint's bytes.
//
// JobCheckpoints::save() writes this format:
//
//   version u8, engine
//   number of sources, for each: table, its signature, SourceDispatcher::save()
//   number of queries, for each: target, the kind of its sink, the query's signature, Sink::seal()
//   the state of each query (from OperatorGraph::save()), as encoded by CheckpointChain::add()
//
// An edited script can resume from the checkpoint only if the signatures of the remaining tables
// and queries are unchanged (plan/signature.h).
#pragma once

#include <cstdint>
#include <string_view>
#include <vector>

#include "base/status.h"

namespace quorate::stream {

struct CheckpointImage {
  static constexpr uint8_t kVersion = 7;

  struct SavedSource {
    std::string_view table;
    std::string_view signature;
    std::string_view state;
  };
  struct SavedQuery {
    std::string_view target;
    std::string_view sink_kind;
    std::string_view signature;
    std::string_view sink_rows;
  };
  std::string_view engine_version;
  uint64_t taken_at = 0;  // wall clock time of the checkpoint; 0 (very old) if it was not saved
  std::string_view table_versions;  // the result of ClusterConnector::save_table_versions()
  std::vector<SavedSource> sources;
  std::vector<SavedQuery> queries;
  std::string_view state_log;
  [[nodiscard]] static Result<CheckpointImage> read(std::string_view bytes);
};

}  // namespace quorate::stream
