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
// The first source has no name. It holds the versions of the tables in place of a signature, and
// the time u64 and the StateDescription (plan/state_description.h) in place of a position. The
// other signatures are read only if there is no description, so they are written empty.
#pragma once

#include <cstdint>
#include <string>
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
  std::string_view description;     // empty up to 0.2.0
  std::vector<SavedSource> sources;
  std::vector<SavedQuery> queries;
  std::string_view state_log;
  [[nodiscard]] static Result<CheckpointImage> read(std::string_view bytes);
  // Returns the beginning of a checkpoint, up to its first named source.
  [[nodiscard]] std::string encode_head(size_t source_count) const;
  // Returns a checkpoint that has only the description, which suffices to check an edit.
  [[nodiscard]] std::string outline() const { return encode_head(0) + '\0'; }
};

}  // namespace quorate::stream
