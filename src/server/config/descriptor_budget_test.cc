// SPDX-License-Identifier: Apache-2.0
#include "server/config/descriptor_budget.h"

#include <gtest/gtest.h>

namespace quorate::server {
namespace {

Config config_with_three_ports() {
  Config config;
  config.resp_listen = Address{"127.0.0.1", 7001};
  config.sentinel_listen = Address{"127.0.0.1", 26379};
  config.http_connections_max = config.resp_connections_max = 20'000;
  config.segment_bytes = 64 * 1024 * 1024;
  return config;
}

uint64_t descriptors_in(const DescriptorBudget& budget) {
  return budget.reserved_for_files + budget.reserved_for_peers + budget.http_connections_max +
         2 * budget.resp_connections_max;
}

TEST(descriptor_budget, the_default_settings_fit_the_limit_of_the_systemd_unit) {
  const auto budget =
      divide_descriptors(config_with_three_ports(), {.descriptor_limit = 65'536}).value();
  EXPECT_FALSE(budget.is_below_configured);
  EXPECT_EQ(budget.http_connections_max, 20'000u);
  EXPECT_EQ(budget.resp_connections_max, 20'000u);
}

TEST(descriptor_budget, connection_limits_are_lowered_to_fit) {
  for (const uint64_t limit : {512u, 513u, 1'024u, 4'096u, 60'000u}) {
    const auto budget =
        divide_descriptors(config_with_three_ports(), {.descriptor_limit = limit}).value();
    EXPECT_TRUE(budget.is_below_configured) << limit;
    EXPECT_EQ(descriptors_in(budget), limit);
    EXPECT_GT(budget.resp_connections_max, limit / 8);
    EXPECT_GT(budget.http_connections_max, budget.resp_connections_max);
  }
}

TEST(descriptor_budget, a_port_with_a_low_limit_leaves_its_share_to_the_others) {
  for (const auto low : {&Config::http_connections_max, &Config::resp_connections_max}) {
    Config config = config_with_three_ports();
    config.*low = 10;
    EXPECT_EQ(descriptors_in(divide_descriptors(config, {.descriptor_limit = 4'096}).value()),
              4'096u);
  }
}

TEST(descriptor_budget, an_embedded_node_uses_only_half_of_the_file_descriptor_limit) {
  const Config config = config_with_three_ports();
  DescriptorBudget::ProcessProfile process{.descriptor_limit = 1'024, .owns_process = false};
  EXPECT_EQ(descriptors_in(divide_descriptors(config, process).value()), 512u);
  process.has_http = process.has_resp = false;
  EXPECT_FALSE(divide_descriptors(config, process)->is_below_configured);
}

TEST(descriptor_budget, too_low_a_limit_is_refused) {
  const Config config = config_with_three_ports();
  EXPECT_EQ(divide_descriptors(config, {.descriptor_limit = 511}).status().code(),
            Code::kPreconditionFailed);
  EXPECT_FALSE(divide_descriptors(config, {.descriptor_limit = 1'023, .owns_process = false}).ok());
}

}  // namespace
}  // namespace quorate::server
