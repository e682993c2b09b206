// SPDX-License-Identifier: Apache-2.0
// Conclusion: whether a run has passed. Every exit code of 0 after a run comes from here, on one
// machine and on a cluster.
//
// The tool's own checks of the whole run, such as a threshold of coverage, are records of the
// ledger if they fail. So they count here, and they appear in all reports.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "programs/runner/plan/ledger.h"
#include "programs/runner/plan/process.h"

namespace quorate::runner {

enum class Conclusion : uint8_t {
  kPassed,      // there are tests, and each has passed or was skipped
  kFailed,      // a test or a check has failed
  kIncomplete,  // nothing has failed, but a test has no result
  kEmpty,       // there is no test
};

[[nodiscard]] Conclusion conclude(const Progress& run);

// The name of the record for a failure of pytest that belongs to no test.
inline constexpr std::string_view kPytestSession = "pytest session";
// The results of a pytest process that is lost say nothing about the end of its session, which may
// have failed. So its tests run again, at most so many times.
inline constexpr int kRepetitionsMax = 10;
[[nodiscard]] std::string repetition_in_words(size_t tests);
// Makes the failure for tests whose session still has no known end after that.
[[nodiscard]] Report loss_of_session(size_t tests);
// Returns the failure that the end of a pytest process without a file stands for, if any.
[[nodiscard]] std::optional<Report> failure_of_session(const Event& ended);

}  // namespace quorate::runner
