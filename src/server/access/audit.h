// SPDX-License-Identifier: Apache-2.0
// AuditLog: files that record who changed the cluster and who was denied access, as one JSON object
// per line. Changes, denials and requests whose outcome is still open go to separate AuditChains.
// Each has its own share of the size limit, so that no rejected request can push out a change.
//
// In an AuditChain, each line's "chain" is the SHA-256 of the previous chain value and the line
// itself. So `quorate audit verify` detects a line that was changed, removed or inserted. The chain
// begins at line 1, and a later line records each removal of an old file, so a missing beginning is
// detected too. The log alone cannot show that its newest lines were cut off: store the last chain
// value elsewhere (GET /access/audit).
//
// A line is in the file when record() returns, and durable after the next sync, which the node
// begins once a second. Only that sync waits for the disk, also when a file is rotated. Denials are
// rate-limited, and the excess is only counted. Likewise, identical events between two calls of
// log_counts() are logged once and then only counted.
#pragma once

#include <array>
#include <cstdint>
#include <map>
#include <memory>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "base/function.h"
#include "base/status.h"
#include "env/clock.h"

namespace quorate::server {

inline constexpr std::string_view kInitialChainHash =
    "0000000000000000000000000000000000000000000000000000000000000000";

struct AuditEvent {
  std::string_view caller;  // empty: unknown
  std::string_view peer;
  std::string_view action;
  std::string_view outcome;
  bool is_denied = false;
};

// The names of the chains, with which the names of their files begin.
inline constexpr std::string_view kAuditChanges = "audit";
inline constexpr std::string_view kAuditDenials = "audit_rejected";
inline constexpr std::string_view kAuditStarts = "audit_started";

// Syncs the lines that had been written when the job was created, and then removes old files. It
// may run on any thread.
using AuditSyncJob = UniqueFunction<Status()>;

// One sequence of lines. They are appended to <name>.log, which is renamed to <name>-<number of its
// last line>.log when it is full. The oldest files are removed to stay within `bytes_max`.
class AuditChain {
 public:
  struct Options {
    std::string directory;
    std::string_view name;
    uint32_t node = 0;
    uint64_t bytes_max = 0;
  };
  AuditChain(const env::Clock& clock, Options options);
  AuditChain(const AuditChain&) = delete;
  AuditChain& operator=(const AuditChain&) = delete;

  [[nodiscard]] Status open();
  void append(const AuditEvent& event);
  // Counts an event that gets no line. log_dropped() logs the count.
  void count_dropped() { ++dropped_; }
  void log_dropped();
  [[nodiscard]] AuditSyncJob begin_sync();
  // Keeps the retired files, because the lines that record their removal may not be durable.
  void set_failed() {
    failed_ = true;
    retired_paths_.clear();
  }

  [[nodiscard]] uint64_t lines() const { return next_line_ - 1; }
  [[nodiscard]] const std::string& chain_hash() const { return chain_hash_; }
  [[nodiscard]] uint64_t bytes() const { return rotated_bytes_ + file_bytes_; }
  [[nodiscard]] bool failed() const { return failed_; }

 private:
  class File;

  [[nodiscard]] std::string path_of(std::string_view suffix) const;
  void write_line(const AuditEvent& event);
  void rotate();
  void retire_old_files();

  const env::Clock& clock_;
  const Options options_;
  const uint64_t file_bytes_max_;
  std::shared_ptr<File> file_;
  // The files that have new lines since the last begin_sync(), oldest first.
  std::vector<std::shared_ptr<File>> unsynced_files_;
  // The files whose removal has been logged, oldest first. A sync job removes them.
  std::vector<std::string> retired_paths_;
  uint64_t file_bytes_ = 0;
  uint64_t rotated_bytes_ = 0;  // as of the last retire_old_files(), without the retired files
  uint64_t next_line_ = 1;
  std::string chain_hash_{kInitialChainHash};
  uint64_t dropped_ = 0;
  bool has_rotated_ = false;  // since the last retire_old_files()
  bool has_new_file_ = true;  // the directory may have changed since the last begin_sync()
  bool failed_ = false;
};

class AuditLog {
 public:
  // The logging of denied requests is rate-limited to one per second, with this burst size.
  static constexpr int64_t kDenialBurstMax = 100;
  // A request is logged with the outcome "started" before it runs, and with "requested" once it may
  // have taken effect. Both kinds of lines are rate-limited per caller, with this burst size.
  // Requests above the limit are logged without their details.
  static constexpr int64_t kRequestBurstMax = 1'000;

  // Opens the log in `directory` for appending. Its files take at most `bytes_max` bytes together.
  // Returns kCorrupted if a last line is invalid, so that an operator can inspect the file before
  // anything is appended.
  [[nodiscard]] static Result<std::unique_ptr<AuditLog>> open(const env::Clock& clock,
                                                              const std::string& directory,
                                                              uint32_t node, uint64_t bytes_max);
  ~AuditLog();
  AuditLog(const AuditLog&) = delete;
  AuditLog& operator=(const AuditLog&) = delete;

  void record(const AuditEvent& event);
  // Adds lines that say how many events were only counted, because they were repeats or exceeded
  // the rate limit. Must be called regularly.
  void log_counts();
  // A sync waits for the disk, so the caller runs the job outside the event loop, and then passes
  // its result to end_sync(). The job must run exactly once.
  [[nodiscard]] AuditSyncJob begin_sync();
  void end_sync(const Status& status);

  // These three describe the chain of changes.
  [[nodiscard]] uint64_t lines() const { return changes_.lines(); }
  [[nodiscard]] const std::string& chain_hash() const { return changes_.chain_hash(); }
  [[nodiscard]] bool failed() const { return changes_.failed(); }
  // The size of the files of all chains.
  [[nodiscard]] uint64_t bytes() const {
    return changes_.bytes() + denials_.bytes() + starts_.bytes();
  }

 private:
  AuditLog(const env::Clock& clock, const std::string& directory, uint32_t node,
           uint64_t bytes_max);

  [[nodiscard]] AuditChain& chain_for(std::string_view outcome) {
    return outcome == "started" ? starts_ : changes_;
  }
  [[nodiscard]] bool take_request_token(const AuditEvent& event, int64_t second);
  [[nodiscard]] bool is_first_in_minute(const AuditEvent& event, int64_t minute);

  const env::Clock& clock_;
  AuditChain changes_;
  AuditChain denials_;
  AuditChain starts_;
  int64_t current_second_ = 0;
  int64_t denial_tokens_ = kDenialBurstMax;  // denials that may be logged now (token bucket)
  // The state of the per-caller rate limit (see kRequestBurstMax): the time, in seconds, at which
  // the token bucket of each caller and outcome will be full again.
  std::map<std::array<std::string, 2>, int64_t> bucket_full_at_;
  // Counts how often each event has repeated since the last log_counts(). The key is the event's
  // caller, peer, action and outcome.
  std::map<std::array<std::string, 4>, uint64_t> repeats_;
  // The caller, host and action of each event with the outcome "served" in `served_minute_`.
  std::set<std::array<std::string, 3>> served_;
  int64_t served_minute_ = 0;
};

// Returns the paths of the files of one chain in `directory`, oldest first.
[[nodiscard]] std::vector<std::string> audit_files(const std::string& directory,
                                                   std::string_view name = kAuditChanges);

// Verifies the files of an audit log in order. Each line has a hash that also covers the lines
// before it. Returns kCorrupted, with the line number, if a hash is wrong or a line is missing
// (including line 1, unless a later line records its removal).
class AuditLogVerifier {
 public:
  struct KnownHashes {
    std::string initial;   // chain value before the first line; empty for line 1
    std::string required;  // chain value that some line must have; may be empty
  };
  explicit AuditLogVerifier(KnownHashes known_hashes);

  [[nodiscard]] Status add(std::string_view text);
  // Call this after all files were added.
  [[nodiscard]] Status finish() const;

  [[nodiscard]] uint64_t first_line_number() const { return first_line_number_; }
  [[nodiscard]] uint64_t last_line_number() const { return last_line_number_; }
  [[nodiscard]] const std::string& chain_hash() const { return chain_hash_; }

 private:
  [[nodiscard]] Status add_line(std::string_view line);
  [[nodiscard]] Status check_removal(std::string_view body);

  const KnownHashes known_hashes_;
  uint64_t first_line_number_ = 0;
  uint64_t last_line_number_ = 0;
  std::string chain_hash_;  // after the last line
  bool found_required_hash_ = false;
  // If the log does not begin at line 1, its first line can only be checked against the line that
  // records the removal of the earlier ones. Until then, these are its body and its chain value.
  std::string unchecked_body_;
  std::string unchecked_hash_;
};

}  // namespace quorate::server
