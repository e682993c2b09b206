// SPDX-License-Identifier: Apache-2.0
// WhenAll: waits for several asynchronous calls, and collects their results in a `Total`.
//
//   WhenAll<uint64_t> all;
//   for (const GroupId group : groups) {
//     count_keys(group, all.add([](uint64_t& sum, uint64_t count) { sum += count; }));
//   }
//   all.then([](uint64_t& sum) { ... });
//
// A call may complete at once, and there may be no calls. The callbacks keep the total alive, so
// the WhenAll itself can be a local variable.
#pragma once

#include <cstddef>
#include <memory>
#include <utility>

#include "base/function.h"
#include "base/status.h"

namespace quorate {

template <class Total>
class WhenAll {
 public:
  explicit WhenAll(Total initial = {}) : join_(std::make_shared<Join>(std::move(initial))) {}

  // Returns the callback for one call. It must run once, and passes the total and its own arguments
  // to `collect`.
  template <class Collect>
  [[nodiscard]] auto add(Collect collect) {
    ++join_->pending;
    return [join = join_, collect = std::move(collect)](const auto&... arguments) {
      collect(join->total, arguments...);
      join->end_call();
    };
  }
  // Calls `finish` when all calls have completed. No add() may follow.
  void then(UniqueFunction<void(Total&)> finish) {
    join_->finish = std::move(finish);
    join_->end_call();
  }

  [[nodiscard]] Total& total() { return join_->total; }

 private:
  struct Join {
    explicit Join(Total initial) : total(std::move(initial)) {}
    void end_call() {
      if (--pending == 0) {
        finish(total);
      }
    }

    Total total;
    size_t pending = 1;  // then() counts as a call
    UniqueFunction<void(Total&)> finish;
  };

  std::shared_ptr<Join> join_;
};

// Collects the first error. The first argument of the callback is a Status or a Result.
inline constexpr auto keep_first_error = [](Status& error, const auto& outcome, const auto&...) {
  if (!error.ok() || outcome.ok()) {
    return;
  }
  if constexpr (requires { outcome.status(); }) {
    error = outcome.status();
  } else {
    error = outcome;
  }
};

}  // namespace quorate
