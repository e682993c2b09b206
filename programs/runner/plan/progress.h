// SPDX-License-Identifier: Apache-2.0
// Progress: what a screen shows of a run, whether this machine runs the tests or a cluster does.
#pragma once

#include <cstddef>
#include <cstdint>
#include <string>
#include <vector>

#include "base/time.h"
#include "programs/runner/plan/ledger.h"

namespace quorate::runner {

struct Running {
  std::string name;
  uint32_t slot = 0;
  Instant started;
  std::string worker = {};  // empty: this machine
};

// A machine of a cluster that runs tests.
struct WorkerState {
  std::string name;
  uint32_t slots = 0;
  uint32_t busy = 0;  // processors that tests of any run use
  bool is_lost = false;
  Instant lost_at = {};
  std::string address = {};  // of its output server
};

class Progress {
 public:
  virtual ~Progress() = default;

  [[nodiscard]] virtual const Ledger& ledger() const = 0;
  // Returns whether every test has its final result.
  [[nodiscard]] virtual bool is_complete() const = 0;
  [[nodiscard]] virtual uint32_t slots() const = 0;
  [[nodiscard]] virtual std::vector<Running> running() const = 0;
  // Empty if this machine runs the tests.
  [[nodiscard]] virtual std::vector<WorkerState> workers() const { return {}; }
  // Returns how many tests there will be, or zero if that is not known yet.
  [[nodiscard]] virtual size_t planned() const = 0;
  // Files of pytest, or commands whose tests are not known before they run.
  [[nodiscard]] virtual size_t files() const = 0;
  [[nodiscard]] virtual bool has_suites() const = 0;
  [[nodiscard]] virtual size_t files_done() const = 0;
  // The sum of the recorded times: of the whole plan, and of what is left of it. Zero if too few
  // tests have one.
  [[nodiscard]] virtual Duration expected() const = 0;
  [[nodiscard]] virtual Duration expected_left(Instant now) const = 0;
};

}  // namespace quorate::runner
