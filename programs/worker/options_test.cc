// SPDX-License-Identifier: Apache-2.0
#include "programs/worker/options.h"

#include <gtest/gtest.h>

namespace quorate::worker {
namespace {

TEST(test_options, known_flags_are_consumed_and_the_rest_is_passed_on) {
  const Result<TestOptions> options = parse_test_options(
      "pytest", {"-k", "a or b", "-j4", "--retries=2", "tests", "-x", "--junit", "r.xml",
                 "--timeout", "1500ms", "--junitxml=p.xml", "--", "--html"});
  ASSERT_TRUE(options.ok()) << options.status().message();
  EXPECT_EQ(options->tool_args,
            (std::vector<std::string>{"-k", "a or b", "tests", "--junitxml=p.xml", "--html"}));
  EXPECT_EQ(options->slots, 4U);
  EXPECT_EQ(options->retries, 2U);
  EXPECT_EQ(options->failures_max, 1U);
  EXPECT_EQ(options->junit_path, "r.xml");
  EXPECT_EQ(options->time_limit, Duration::millis(1'500));
}

TEST(test_options, a_wrong_value_names_its_flag) {
  const std::pair<std::vector<std::string>, const char*> rows[] = {
      {{"--slots", "0x"}, "--slots must be a number up to 4096"},
      {{"--shard", "0/3"}, "--shard must be I/N"},
      {{"--deadline", "soon"}, "--deadline must be a duration"},
      {{"--env", "A=1"}, "--env must be 'all' or names of variables"},
      {{"--env=jsdom"}, "--env names the variable jsdom, which is not set"},
      {{"--junit"}, "--junit needs a value"},
      {{"--alone=yes"}, "--alone takes no value"}};
  for (const auto& [words, error] : rows) {
    const std::string message = parse_test_options("ctest", words).status().message();
    EXPECT_TRUE(message.starts_with(error)) << message;
  }
}

TEST(test_options, the_last_failed_flag_is_not_saved_with_the_command_line) {
  const Result<TestOptions> options = parse_test_options("ctest", {"b", "--lf", "-j2"});
  ASSERT_TRUE(options.ok());
  EXPECT_TRUE(options->last_failed);
  EXPECT_EQ(options->original_args, (std::vector<std::string>{"ctest", "b", "-j2"}));
}

}  // namespace
}  // namespace quorate::worker
