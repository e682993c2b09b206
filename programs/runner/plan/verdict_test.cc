// SPDX-License-Identifier: Apache-2.0
#include "programs/runner/plan/verdict.h"

#include <gtest/gtest.h>

namespace quorate::runner {
namespace {

struct VerdictRow {
  const char* what;
  VerdictRules rules;
  ProcessExit process_exit;
  Outcome outcome;
};

VerdictRules will_fail() {
  VerdictRules rules;
  rules.will_fail = true;
  return rules;
}

VerdictRules with_pass(bool also_will_fail = false) {
  VerdictRules rules;
  rules.pass_patterns = {"ok"};
  rules.will_fail = also_will_fail;
  return rules;
}

VerdictRules with_skip(int code) {
  VerdictRules rules;
  rules.skip_code = code;
  return rules;
}

ProcessExit ending(int code, int signal = 0) {
  ProcessExit made;
  made.exit_code = code;
  made.signal = signal;
  return made;
}

ProcessExit found(bool pass, bool fail, bool skip, int code = 0) {
  ProcessExit made = ending(code);
  made.matched_pass_pattern = pass;
  made.matched_fail_pattern = fail;
  made.matched_skip_pattern = skip;
  return made;
}

TEST(verdict, pass_and_fail_rules_have_the_same_precedence_as_in_ctest) {
  ProcessExit late = ending(0);
  late.timed_out = true;
  const VerdictRow rows[] = {
      {"plain success", {}, ending(0), Outcome::kPassed},
      {"plain failure", {}, ending(3), Outcome::kFailed},
      {"expected failure", will_fail(), ending(3), Outcome::kPassed},
      {"unexpected success", will_fail(), ending(0), Outcome::kFailed},
      {"a signal is no expected failure", will_fail(), ending(0, 11), Outcome::kCrashed},
      {"a signal beats a pass expression", with_pass(), ending(0, 6), Outcome::kCrashed},
      {"the time limit beats all", will_fail(), late, Outcome::kTimedOut},
      {"skip code", with_skip(77), ending(77), Outcome::kSkipped},
      {"another code", with_skip(77), ending(76), Outcome::kFailed},
      {"skip expression beats failure", {}, found(false, true, true, 1), Outcome::kSkipped},
      {"pass expression ignores the code", with_pass(), found(true, false, false, 1),
       Outcome::kPassed},
      {"pass expression not found", with_pass(), found(false, false, false), Outcome::kFailed},
      {"fail expression beats pass", with_pass(), found(true, true, false), Outcome::kFailed},
      {"a fail expression can be expected", will_fail(), found(false, true, false),
       Outcome::kPassed},
      {"missing pass can be expected", with_pass(true), found(false, false, false),
       Outcome::kPassed}};
  for (const VerdictRow& row : rows) {
    AttemptReport report;
    apply_verdict_rules(row.rules, row.process_exit, report);
    EXPECT_EQ(name_of(report.outcome), name_of(row.outcome)) << row.what;
  }
}

TEST(environment, modifications_are_applied_after_the_variables_are_set) {
  const Environment inherited = {{"PATH", "/bin"}, {"HOME", "/root"}, {"A", "old"}};
  LaunchSpec command;
  command.environment = {"A=1", "LIST=x"};
  command.environment_modifications = {"PATH=path_list_prepend:/mine",
                                       "PATH=path_list_append:/last",
                                       "HOME=unset:",
                                       "A=string_append:2",
                                       "B=set:b=c:d",
                                       "LIST=cmake_list_append:y",
                                       "NEW=path_list_append:/one",
                                       "LIST=reset:"};
  const Environment expected = {
      {"PATH", "/mine:/bin:/last"}, {"A", "12"}, {"B", "b=c:d"}, {"LIST", "x"}, {"NEW", "/one"}};
  EXPECT_EQ(environment_of(command, inherited), expected);
}

struct ExplainRow {
  const char* output;
  const char* place;
  const char* message;
};

TEST(explain, the_failed_assertion_and_its_location_are_extracted_from_test_output) {
  const ExplainRow rows[] = {
      {"noise\n/src/a_test.cc:12: Failure\nExpected equality\n  Which is: 1\n[  FAILED  ] a.b\n",
       "/src/a_test.cc:12", "Expected equality Which is: 1"},
      {"prog: a.c:7: int main(): Assertion `x == 1' failed.\n", "a.c:7",
       "int main(): Assertion `x == 1' failed."},
      {"a.cpp:5: FAILED:\n  REQUIRE( a )\n", "a.cpp:5", "FAILED:"},
      {"at 12:30 an error: happened\n", "", ""}};
  for (const ExplainRow& row : rows) {
    AttemptReport report;
    report.output = row.output;
    extract_failure_details(report);
    EXPECT_EQ(report.location, row.place) << row.output;
    EXPECT_EQ(report.message, row.message) << row.output;
    EXPECT_FALSE(report.detail.empty());
  }
}

}  // namespace
}  // namespace quorate::runner
