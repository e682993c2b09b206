// SPDX-License-Identifier: Apache-2.0
#include "http/host_allowlist.h"

#include <gtest/gtest.h>

namespace quorate::http {
namespace {

struct Row {
  const char* host;
  bool is_taken;
};

TEST(hosts, only_configured_names_and_names_safe_from_dns_rebinding_are_accepted) {
  const Row rows[] = {
      {"127.0.0.1:8001", true},
      {"10.0.0.1", true},
      {"[::1]:8001", true},
      {"[fe80::1]", true},
      {"localhost:8001", true},
      {"LOCALHOST", true},
      {"a.localhost:1", true},
      {"node1:8001", true},
      {"db1.example:8001", true},
      {"DB1.Example.", true},
      {"", true},
      {"evil.example:8001", false},
      {"db1.example.evil", false},
      {"127.0.0.1.evil.example", false},
      {"localhost.evil.com", false},
      {"adb1.example", false},
      {"[::1].evil.example", false},
      {"evil.example.:8001", false},
  };
  const HostAllowlist hosts({"db1.Example", "other"});
  for (const Row& row : rows) {
    EXPECT_EQ(hosts.allows(row.host), row.is_taken) << row.host;
  }
}

TEST(hosts, a_wildcard_accepts_every_host_name) {
  EXPECT_TRUE(HostAllowlist({"*"}).allows("evil.example:8001"));
}

}  // namespace
}  // namespace quorate::http
