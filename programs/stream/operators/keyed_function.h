// SPDX-License-Identifier: Apache-2.0
// KeyedFunctionOperator: calls a Python function that has state and timers for each key. It passes
// the rows in the order of their event time, so the result does not depend on batch boundaries.
//
// The function's process owns the live state, as numbered entries. Each response has the entries
// that have changed. The operator keeps a copy of them for checkpoints, and never looks inside.
//
//   restore:   0, then entries
//   process:   1, until i64, TTL i64, arguments; also fires the timers before `until`
//   response:  time of the next timer or expiry i64, count u32, entries, then result batches
//   entry:     id u64, length u32, bytes; no bytes: the entry was deleted
//
// kernel/functions.h describes arguments and result batches.
#pragma once

#include <string>
#include <string_view>

#include "programs/stream/operators/ordered.h"

namespace quorate::stream {

class KeyedFunctionOperator final : public EventTimeOperator {
 public:
  explicit KeyedFunctionOperator(const kernel::PlanNode& node) : EventTimeOperator(node) {}

 private:
  [[nodiscard]] Status process_round() override;
  // Starts the function's process, and sends it the state of a checkpoint.
  [[nodiscard]] Status start();
  [[nodiscard]] Status process(std::string_view arguments, Time until);
  [[nodiscard]] Status send_request(std::string_view request);

  kernel::ExternalFunctions::Call call_;     // empty until start()
  Time next_timer_at_ = kernel::kEndOfTime;  // the function has no work before this time, but rows
};

}  // namespace quorate::stream
