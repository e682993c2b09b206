// SPDX-License-Identifier: Apache-2.0
// AuditLog: a file that records who changed the cluster and who was denied access, as one JSON
// object per line. The lines form a hash chain: each line's "chain" is the SHA-256 of the previous
// chain value and the line itself. So `quorate audit verify` detects a line that was changed,
// removed or inserted. The chain begins at line 1, so a missing beginning is detected too. The log
// alone cannot show that its newest lines were cut off: store the last chain value elsewhere (GET
// /access/audit).
//
// A line is in the file when record() returns, and durable after the next sync(), at most a second
// later. Denials are rate-limited, and the excess is only counted, so that failed logins cannot
// fill the disk. Likewise, identical events between two calls of sync() are logged once and then
// only counted. At kFileBytesMax the file is rotated to audit-<number of its last line>.log, and
// the chain continues in the new file.
#pragma once

#include <array>
#include <cstdint>
#include <map>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "env/clock.h"

namespace quorate::server {

inline constexpr std::string_view kAuditStart =
    "0000000000000000000000000000000000000000000000000000000000000000";

struct AuditEvent {
  std::string_view caller;  // empty: unknown
  std::string_view peer;
  std::string_view action;
  std::string_view outcome;
  bool is_denied = false;
};

class AuditLog {
 public:
  static constexpr uint64_t kFileBytesMax = 64 * 1024 * 1024;
  // The logging of denied requests is rate-limited to one per second, with this burst size.
  static constexpr int64_t kRefusalsAtOnce = 100;
  // Requests are logged before they run, with the outcome "asked". These lines are rate-limited per
  // caller, with this burst size. Requests above the limit are logged without their details.
  static constexpr int64_t kRequestsAtOnce = 1'000;

  // Opens `directory`/audit.log for appending. Returns kCorrupted if the last line is invalid, so
  // that an operator can inspect the file before anything is appended.
  [[nodiscard]] static Result<std::unique_ptr<AuditLog>> open(const env::Clock& clock,
                                                              const std::string& directory,
                                                              uint32_t node);
  ~AuditLog();
  AuditLog(const AuditLog&) = delete;
  AuditLog& operator=(const AuditLog&) = delete;

  void record(const AuditEvent& event);
  // Syncs all lines to the disk. Must be called regularly. It first adds lines that say how many
  // events were only counted, because they were repeats or exceeded the rate limit.
  void sync();

  [[nodiscard]] uint64_t lines() const { return next_ - 1; }
  [[nodiscard]] const std::string& chain_hash() const { return chain_hash_; }
  [[nodiscard]] bool failed() const { return failed_; }

 private:
  AuditLog(const env::Clock& clock, std::string directory, uint32_t node);

  [[nodiscard]] Status open_file();
  [[nodiscard]] bool take_request_token(std::string_view caller, int64_t second);
  void append(const AuditEvent& event);
  void make_durable();
  void rotate();

  const env::Clock& clock_;
  const std::string directory_;
  const uint32_t node_;
  int file_ = -1;
  uint64_t file_bytes_ = 0;
  uint64_t next_ = 1;
  std::string chain_hash_{kAuditStart};
  int64_t current_second_ = 0;
  int64_t denial_tokens_ = kRefusalsAtOnce;  // denials that may be logged now (token bucket)
  uint64_t dropped_ = 0;
  // The state of the per-caller rate limit (see kRequestsAtOnce): the time, in seconds, at which
  // each caller's token bucket will be full again.
  std::map<std::string, int64_t> bucket_full_at_;
  // Counts how often each event has repeated since the last sync(). The key is the event's caller,
  // peer, action and outcome.
  std::map<std::array<std::string, 4>, uint64_t> repeats_;
  bool unsynced_ = false;
  bool failed_ = false;
};

// Returns the paths of the audit log's files in `directory`, oldest first.
[[nodiscard]] std::vector<std::string> audit_files(const std::string& directory);

// Verifies the files of an audit log in order. Each line has a hash that also covers the lines
// before it. Returns kCorrupted, with the line number, if a hash is wrong or a line is missing
// (including line 1).
class AuditLogVerifier {
 public:
  struct KnownHashes {
    std::string initial;   // chain value before the first line; empty for line 1
    std::string required;  // chain value that some line must have; may be empty
  };
  explicit AuditLogVerifier(KnownHashes known);

  [[nodiscard]] Status add(std::string_view text);
  // Call this after all files were added.
  [[nodiscard]] Status finish() const;

  [[nodiscard]] uint64_t first() const { return first_; }
  [[nodiscard]] uint64_t last() const { return last_; }
  [[nodiscard]] const std::string& chain_hash() const { return chain_hash_; }

 private:
  [[nodiscard]] Status add_line(std::string_view line);

  const KnownHashes known_;
  uint64_t first_ = 0;
  uint64_t last_ = 0;
  std::string chain_hash_;  // after the last line
  bool found_required_hash_ = false;
};

}  // namespace quorate::server
