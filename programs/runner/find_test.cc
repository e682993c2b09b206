// SPDX-License-Identifier: Apache-2.0
#include <gtest/gtest.h>

#include "programs/runner/ctest.h"
#include "programs/runner/programs.h"

namespace quorate::runner {
namespace {

constexpr std::string_view kCtest = R"({"kind": "ctestInfo", "tests": [
  {"name": "cleanup", "command": ["true"], "properties": [
    {"name": "DEPENDS", "value": ["setup", "user"]},
    {"name": "FIXTURES_CLEANUP", "value": ["f"]}]},
  {"name": "setup", "command": ["true"], "properties": [
    {"name": "FIXTURES_SETUP", "value": ["f"]}, {"name": "TIMEOUT", "value": 0.0}]},
  {"name": "user", "command": ["/bin/x", "1"], "properties": [
    {"name": "DEPENDS", "value": ["setup", "missing"]},
    {"name": "FIXTURES_REQUIRED", "value": ["f"]},
    {"name": "TIMEOUT", "value": 2.5}, {"name": "PROCESSORS", "value": 3},
    {"name": "RESOURCE_LOCK", "value": ["l"]}, {"name": "FAIL_REGULAR_EXPRESSION", "value": ["(x"]},
    {"name": "RESOURCE_GROUPS", "value": [{"requirements": [{".type": "gpus", "slots": 2}]}]}]},
  {"name": "not_built"}]})";

TEST(ctest, ctest_properties_are_parsed_into_dependencies_resources_and_timeouts) {
  const Result<DiscoveredTests> found = parse_ctest_listing(kCtest, Duration::seconds(9));
  ASSERT_TRUE(found.ok()) << found.status().message();
  ASSERT_EQ(found->tests.size(), 4U);
  const runner::TestSpec& cleanup = found->tests[0];
  EXPECT_EQ(cleanup.run_after, (std::vector<TestId>{1, 2}));
  EXPECT_TRUE(cleanup.prerequisites.empty());
  EXPECT_EQ(cleanup.cleaned_up_setups, (std::vector<TestId>{1}));
  EXPECT_EQ(cleanup.command.time_limit, Duration::seconds(9));
  EXPECT_EQ(found->tests[1].command.time_limit, Duration());
  const runner::TestSpec& user = found->tests[2];
  EXPECT_EQ(user.prerequisites, (std::vector<TestId>{1}));
  EXPECT_TRUE(user.run_after.empty());
  EXPECT_EQ(user.slots, 3U);
  EXPECT_EQ(user.locks, (std::vector<std::string>{"l"}));
  EXPECT_EQ(user.resource_groups.at(0).at(0).slots, 2U);
  EXPECT_EQ(user.command.time_limit, Duration::millis(2'500));
  EXPECT_EQ(found->tests[3].unrunnable_reason, "not built: its program does not exist");
  ASSERT_EQ(found->warnings.size(), 1U);
  EXPECT_NE(found->warnings[0].find("'(x' is invalid"), std::string::npos);
}

TEST(ctest, a_malformed_test_listing_is_an_error) {
  for (const char* text : {"", "{}", "{\"tests\": [1]}", "{\"tests\": [{}]}"}) {
    EXPECT_FALSE(parse_ctest_listing(text, {}).ok()) << text;
  }
}

TEST(test_list, a_parse_error_names_the_invalid_line_and_field) {
  const std::pair<const char*, const char*> rows[] = {
      {"{\"name\": \"x\"}", "line 1: command is missing"},
      {"\n{x", "line 2: this is not a JSON object"},
      {"{\"command\": []}", "line 1: command must be"},
      {"{\"command\": \"x\", \"timeout\": -1}", "line 1: timeout is unknown"},
      {"{\"command\": \"x\", \"env\": {\"A\": 1}}", "line 1: env.A must be a string"},
      {"{\"command\": \"x\", \"needs\": {\"slots\": 0}}", "line 1: 'needs' accepts 'slots'"}};
  for (const auto& [text, error] : rows) {
    const std::string message = parse_test_list(text, {}).status().message();
    EXPECT_TRUE(message.starts_with(error)) << text << ": " << message;
  }
}

TEST(gtest, the_test_listing_has_names_and_source_locations) {
  const auto cases = read_gtest_list(R"({"testsuites": [{"name": "s", "testsuite": [
      {"name": "a", "file": "x.cc", "line": 7}, {"name": "b/0"}]}]})");
  ASSERT_TRUE(cases.ok());
  EXPECT_EQ(cases->at(0).name + " " + cases->at(0).location, "s.a x.cc:7");
  EXPECT_EQ(cases->at(1).name, "s.b/0");
  EXPECT_FALSE(read_gtest_list("Usage: true").ok());
}

}  // namespace
}  // namespace quorate::runner
