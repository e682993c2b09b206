// SPDX-License-Identifier: Apache-2.0
// Upload: many keys sent in batches of a size that the server takes, with one batch in memory.
#pragma once

#include <boost/json/array.hpp>
#include <boost/json/object.hpp>
#include <optional>
#include <set>
#include <string>

#include "cli/session.h"

namespace quorate::cli {

// The time of this machine, since 1970.
[[nodiscard]] uint64_t now_millis();

class Upload {
 public:
  // Ends are as far away as they were `then` (milliseconds since 1970); if that is not given, where
  // they were.
  Upload(Session& session, std::string keyspace, std::optional<uint64_t> then = {});

  // {"key","value","expires_at_ms" or "ttl"}, or {"key","gone":true}; bytes also as "..._base64".
  // What has ended is deleted, or passed over if leave_ended() was called. A later entry of a key
  // replaces an earlier one. kInvalidArgument without a key.
  [[nodiscard]] Status add(const boost::json::object& entry);
  [[nodiscard]] Status finish();
  void leave_ended() { leaves_ended_ = true; }
  // Keys that exist stay as they are. Each key is then a request of its own.
  void keep_existing() { keeps_existing_ = true; }
  [[nodiscard]] uint64_t stored() const { return stored_; }
  [[nodiscard]] uint64_t ended() const { return ended_; }
  [[nodiscard]] uint64_t kept() const { return kept_; }

 private:
  [[nodiscard]] Status send_items();
  [[nodiscard]] Status send_gone();
  [[nodiscard]] std::string target(std::string path) const;

  Session& session_;
  const std::string keyspace_;
  const std::optional<uint64_t> then_;
  std::string items_;  // in the making, separated by commas
  size_t items_count_ = 0;
  boost::json::array gone_;
  std::set<std::string> gone_keys_;
  uint64_t stored_ = 0;
  bool leaves_ended_ = false;
  uint64_t ended_ = 0;  // passed over
  bool keeps_existing_ = false;
  uint64_t kept_ = 0;  // that existed
};

}  // namespace quorate::cli
