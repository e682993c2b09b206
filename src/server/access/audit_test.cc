// SPDX-License-Identifier: Apache-2.0
#include "server/access/audit.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <cstdlib>
#include <filesystem>
#include <fstream>
#include <iterator>

#include "os/clock.h"

namespace quorate::server {
namespace {

Result<AuditLogVerifier> verify_audit(const std::string& text,
                                      AuditLogVerifier::KnownHashes known = {}) {
  AuditLogVerifier check(std::move(known));
  RETURN_IF_ERROR(check.add(text));
  RETURN_IF_ERROR(check.finish());
  return check;
}

class AuditTest : public ::testing::Test {
 protected:
  static constexpr uint64_t kBytesMax = 1 << 20;

  AuditTest() {
    char name[] = "/tmp/quorate-audit-XXXXXX";
    directory_ = ::mkdtemp(name);
  }
  ~AuditTest() override { std::filesystem::remove_all(directory_); }

  std::unique_ptr<AuditLog> open() {
    auto audit = AuditLog::open(clock_, directory_, 7, kBytesMax);
    EXPECT_TRUE(audit.ok());
    return audit.ok() ? std::move(*audit) : nullptr;
  }
  std::string text() const { return text_of(directory_ + "/audit.log"); }
  static std::string text_of(const std::string& path) {
    std::ifstream file(path, std::ios::binary);
    return {std::istreambuf_iterator<char>(file), {}};
  }
  // Returns the contents of all files of a chain.
  std::string all_text(std::string_view name) const {
    std::string all;
    for (const std::string& path : audit_files(directory_, name)) {
      all += text_of(path);
    }
    return all;
  }
  void store(const std::string& text) const {
    std::ofstream(directory_ + "/audit.log", std::ios::binary) << text;
  }
  // Writes three lines, with a restart after the first.
  void fill() {
    open()->record({"ada", "127.0.0.1:1", "PUT /access/users/bob", "200"});
    const auto audit = open();
    audit->record({"", "127.0.0.1:2", "GET /v1/kv/\"a\"\n\xff", "401"});
    audit->record({"bob", "127.0.0.1:3", "DELETE /cluster/nodes/1", "403"});
  }

  os::Clock clock_;
  std::string directory_;
};

TEST_F(AuditTest, the_hash_chain_continues_across_restarts) {
  fill();
  const auto report = verify_audit(text());
  ASSERT_TRUE(report.ok()) << report.status().message();
  EXPECT_EQ(report->first_line_number(), 1u);
  EXPECT_EQ(report->last_line_number(), 3u);
  EXPECT_EQ(report->chain_hash(), open()->chain_hash());
}

TEST_F(AuditTest, any_changed_byte_is_detected) {
  fill();
  const std::string good = text();
  for (size_t at = 0; at < good.size(); ++at) {
    std::string bad = good;
    bad[at] = static_cast<char>(bad[at] ^ 1);
    EXPECT_FALSE(verify_audit(bad).ok()) << "byte " << at;
  }
}

TEST_F(AuditTest, a_removed_or_moved_line_is_detected) {
  fill();
  const std::string good = text();
  const size_t first = good.find('\n') + 1;
  const size_t second = good.find('\n', first) + 1;
  const std::string without = good.substr(0, first) + good.substr(second);
  const std::string swapped =
      good.substr(first, second - first) + good.substr(0, first) + good.substr(second);
  EXPECT_FALSE(verify_audit(without).ok());
  EXPECT_FALSE(verify_audit(swapped).ok());
  EXPECT_TRUE(verify_audit(good.substr(0, second)).ok()) << "a cut end is not seen by itself";
}

TEST_F(AuditTest, a_missing_beginning_is_detected) {
  fill();
  const std::string good = text();
  const std::string rest = good.substr(good.find('\n') + 1);
  const Status cut = verify_audit(rest);
  EXPECT_EQ(cut.code(), Code::kCorrupted);
  EXPECT_NE(cut.message().find("line 1 is missing"), std::string::npos) << cut.message();
  EXPECT_FALSE(verify_audit("").ok()) << "all of it was cut off";
}

TEST_F(AuditTest, a_log_that_continues_a_known_chain_hash_is_valid) {
  fill();
  const std::string good = text();
  const size_t first = good.find('\n') + 1;
  const size_t second = good.find('\n', first) + 1;
  const std::string chain = verify_audit(good.substr(0, first))->chain_hash();
  const auto report = verify_audit(good.substr(first), {.initial = chain, .required = ""});
  ASSERT_TRUE(report.ok()) << report.status().message();
  EXPECT_EQ(report->first_line_number(), 2u);
  EXPECT_FALSE(verify_audit(good.substr(second), {.initial = chain, .required = ""}).ok());
}

TEST_F(AuditTest, a_truncated_end_is_detected_given_a_later_chain_hash) {
  fill();
  const std::string good = text();
  const std::string chain = verify_audit(good)->chain_hash();
  EXPECT_TRUE(verify_audit(good, {.initial = "", .required = chain}).ok());
  const std::string cut = good.substr(0, good.rfind('\n', good.size() - 2) + 1);
  EXPECT_TRUE(verify_audit(cut).ok());
  EXPECT_FALSE(verify_audit(cut, {.initial = "", .required = chain}).ok());
}

TEST_F(AuditTest, the_hash_chain_continues_across_files_despite_interruptions) {
  fill();
  // Simulate a crash after the old file was rotated, but before the new one got its first line.
  std::filesystem::rename(directory_ + "/audit.log", directory_ + "/audit-3.log");
  open()->record({"ada", "", "again", "200"});
  std::string all;
  for (const std::string& path : audit_files(directory_)) {
    all += text_of(path);
  }
  const auto report = verify_audit(all);
  ASSERT_TRUE(report.ok()) << report.status().message();
  EXPECT_EQ(report->last_line_number(), 4u);
  EXPECT_EQ(verify_audit(text()).status().message().substr(0, 26), "lines 1 to 3 are missing: ");
}

// A clock that the test advances, so that it can fill a file despite the rate limit.
class FastClock : public env::Clock {
 public:
  [[nodiscard]] Instant now() const override { return Instant(); }
  [[nodiscard]] Stamp wall() const override { return Stamp::from_millis(1'000 * seconds); }
  int64_t seconds = 1;
};

TEST_F(AuditTest, denials_stay_within_their_share_and_do_not_push_out_a_change) {
  FastClock clock;
  const std::string rude(1'000, '\x01');  // six times as long in JSON
  {
    const std::unique_ptr<AuditLog> audit = AuditLog::open(clock, directory_, 7, kBytesMax).value();
    audit->record({"ada", "", "POST /access/tokens", "200"});
    for (int i = 0; i < 100; ++i) {
      audit->record({rude, rude, rude, "401", true});
      ++clock.seconds;
      ASSERT_LE(all_text(kAuditDenials).size(), kBytesMax / 4);
      audit->end_sync(audit->begin_sync()());
    }
    EXPECT_EQ(audit->bytes(), all_text(kAuditDenials).size() + text().size());
  }
  EXPECT_NE(text().find("POST /access/tokens"), std::string::npos);
  const auto report = verify_audit(all_text(kAuditDenials));
  ASSERT_TRUE(report.ok()) << report.status().message();
  EXPECT_GT(report->first_line_number(), 1u);
  EXPECT_NE(open(), nullptr) << "after a long line";
}

TEST_F(AuditTest, only_the_node_can_remove_old_files_without_breaking_the_chain) {
  const auto record_changes = [this](uint64_t bytes_max) {
    const auto audit = AuditLog::open(clock_, directory_, 7, bytes_max).value();
    for (int i = 0; i < 1'500; ++i) {
      audit->record({"ada", std::to_string(i), std::string(1'000, 'x'), "200"});
    }
  };
  record_changes(16 * kBytesMax);
  EXPECT_EQ(verify_audit(all_text(kAuditChanges))->first_line_number(), 1u);
  record_changes(kBytesMax);
  const std::string rest = all_text(kAuditChanges);
  EXPECT_LE(rest.size(), kBytesMax * 3 / 4);
  EXPECT_GT(rest.size(), kBytesMax / 2);
  const auto report = verify_audit(rest);
  ASSERT_TRUE(report.ok()) << report.status().message();
  EXPECT_GT(report->first_line_number(), 1'500u);

  std::string changed = rest;
  changed.replace(changed.find("ada"), 3, "eve");
  EXPECT_FALSE(verify_audit(changed).ok()) << "the first line is checked too";
  EXPECT_FALSE(verify_audit(rest.substr(rest.find('\n') + 1)).ok());
  std::filesystem::remove(audit_files(directory_).front());
  EXPECT_FALSE(verify_audit(all_text(kAuditChanges)).ok());
}

TEST_F(AuditTest, an_old_file_is_removed_only_by_the_sync_job) {
  const auto audit = open();
  for (int i = 0; i < 1'000; ++i) {
    audit->record({"ada", std::to_string(i), std::string(1'000, 'x'), "200"});
  }
  AuditSyncJob job = audit->begin_sync();
  EXPECT_EQ(verify_audit(all_text(kAuditChanges))->first_line_number(), 1u);
  EXPECT_TRUE(job().ok());
  EXPECT_GT(verify_audit(all_text(kAuditChanges))->first_line_number(), 1u);
  EXPECT_EQ(audit->bytes(), all_text(kAuditChanges).size());
}

TEST_F(AuditTest, a_half_written_line_in_a_rotated_file_is_dropped_at_open) {
  fill();
  store(text() + "{\"line\":4,\"at");
  std::filesystem::rename(directory_ + "/audit.log", directory_ + "/audit-4.log");
  open()->record({"ada", "", "again", "200"});
  const auto report = verify_audit(all_text(kAuditChanges));
  ASSERT_TRUE(report.ok()) << report.status().message();
  EXPECT_EQ(report->last_line_number(), 4u);
}

TEST_F(AuditTest, a_backup_is_logged_once_per_user_host_and_minute) {
  FastClock clock;
  const std::unique_ptr<AuditLog> audit = AuditLog::open(clock, directory_, 7, kBytesMax).value();
  const auto lines_after = [&audit](std::string_view user, std::string_view peer) {
    audit->record({user, peer, "GET /cluster/backup/log", "served"});
    audit->log_counts();
    return audit->lines();
  };
  EXPECT_EQ(lines_after("ada", "10.0.0.1:1"), 1u);
  EXPECT_EQ(lines_after("ada", "10.0.0.1:2"), 1u);
  EXPECT_EQ(lines_after("ada", "10.0.0.2:1"), 2u);
  EXPECT_EQ(lines_after("bob", "10.0.0.1:1"), 3u);
  clock.seconds += 60;
  EXPECT_EQ(lines_after("ada", "10.0.0.1:1"), 4u);
}

TEST_F(AuditTest, a_flood_of_refused_requests_does_not_keep_an_action_out_of_the_log) {
  FastClock clock;
  const std::unique_ptr<AuditLog> audit = AuditLog::open(clock, directory_, 7, kBytesMax).value();
  for (int i = 0; i < 1'000; ++i) {
    audit->record({"", "", "GET /v1/kv/x", "401", true});
  }
  audit->record({"ada", "", "POST /access/tokens", "200"});
  audit->log_counts();
  const auto denial_lines = [this] { return std::ranges::count(all_text(kAuditDenials), '\n'); };
  EXPECT_EQ(denial_lines(), AuditLog::kDenialBurstMax + 1);
  EXPECT_NE(text().find("POST /access/tokens"), std::string::npos);
  EXPECT_NE(all_text(kAuditDenials).find("900 more events were not logged"), std::string::npos);
  clock.seconds += 3;
  for (int i = 0; i < 10; ++i) {
    audit->record({"", "", "GET /v1/kv/x", "401", true});
  }
  EXPECT_EQ(denial_lines(), AuditLog::kDenialBurstMax + 4);
}

TEST_F(AuditTest, repeated_actions_of_one_user_are_logged_as_a_count) {
  const auto audit = open();
  for (int i = 0; i < 1'000; ++i) {
    audit->record({"ada", "127.0.0.1:9", "resp flushdb default", "requested"});
  }
  audit->record({"bob", "127.0.0.1:8", "resp flushdb default", "requested"});
  EXPECT_EQ(audit->lines(), 2u);
  audit->log_counts();
  EXPECT_EQ(audit->lines(), 3u);
  EXPECT_NE(text().find("requested, 999 more"), std::string::npos);
}

TEST_F(AuditTest, a_half_written_line_is_dropped_at_open) {
  fill();
  store(text() + "{\"line\":4,\"at");
  open()->record({"ada", "", "again", "200"});
  const auto report = verify_audit(text());
  ASSERT_TRUE(report.ok()) << report.status().message();
  EXPECT_EQ(report->last_line_number(), 4u);
}

TEST_F(AuditTest, a_file_that_is_not_an_audit_log_is_not_appended_to) {
  store("what is this\n");
  EXPECT_EQ(AuditLog::open(clock_, directory_, 7, kBytesMax).status().code(), Code::kCorrupted);
  EXPECT_EQ(text(), "what is this\n");
}

TEST_F(AuditTest, events_over_the_rate_limit_are_counted_and_not_written) {
  const auto audit = open();
  for (int i = 0; i < 5'000; ++i) {
    audit->record({"", "127.0.0.1:9", "GET /", "401", true});
  }
  audit->log_counts();
  const std::string denials = all_text(kAuditDenials);
  EXPECT_LT(verify_audit(denials)->last_line_number(), 1'000u);
  EXPECT_NE(denials.find("more events were not logged"), std::string::npos);
}

}  // namespace
}  // namespace quorate::server
