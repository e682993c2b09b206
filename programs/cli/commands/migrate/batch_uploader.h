// SPDX-License-Identifier: Apache-2.0
// BatchUploader: writes many keys to a cluster. It splits them into batches within the server's
// size limits, and keeps only one batch in memory.
#pragma once

#include <boost/json/array.hpp>
#include <boost/json/object.hpp>
#include <optional>
#include <set>
#include <string>

#include "programs/cli/command_context.h"

namespace quorate::cli {

// The wall-clock time of this machine, in milliseconds since 1970.
[[nodiscard]] uint64_t now_millis();

class BatchUploader {
 public:
  // By default, keys keep their absolute expiry times. If `as_of_ms` (Unix milliseconds) is set,
  // their TTLs resume from that moment: a key that had 10 s left at `as_of_ms` expires 10 s from
  // now.
  BatchUploader(CommandContext& context, std::string keyspace,
                std::optional<uint64_t> as_of_ms = {});

  // Adds a write, {"key","value"}, or a deletion, {"key","gone":true}. A write may also have
  // "expires_at_ms" or "ttl". Binary data goes into "key_base64" and "value_base64". An entry that
  // has already expired deletes its key; after skip_expired(), such entries are skipped. The last
  // entry for a key wins. Returns kInvalidArgument if the entry has no key.
  [[nodiscard]] Status add(const boost::json::object& entry);
  [[nodiscard]] Status finish();
  void skip_expired() { skips_expired_ = true; }
  // From now on, entries are only counted. Fails if the keyspace does not exist.
  [[nodiscard]] Status begin_dry_run();
  [[nodiscard]] uint64_t deletions() const { return deletions_count_; }
  [[nodiscard]] uint64_t stored() const { return stored_; }
  [[nodiscard]] uint64_t expired() const { return expired_; }

 private:
  [[nodiscard]] Status send_items();
  [[nodiscard]] Status send_deletions();
  [[nodiscard]] std::string url_for(std::string path) const;

  CommandContext& context_;
  const std::string keyspace_;
  const std::optional<uint64_t> as_of_ms_;
  std::string items_;  // the current batch, separated by commas
  size_t items_count_ = 0;
  boost::json::array deletions_;
  std::set<std::string> deleted_keys_;
  uint64_t stored_ = 0;
  uint64_t deletions_count_ = 0;
  bool is_dry_run_ = false;
  bool skips_expired_ = false;
  uint64_t expired_ = 0;  // expired keys that were skipped
};

}  // namespace quorate::cli
