// SPDX-License-Identifier: Apache-2.0
// Output: the beginning and the end of what a test wrote. A test may write gigabytes; the first and
// the last lines explain most failures.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

namespace quorate::runner {

class Output {
 public:
  void add(std::string_view bytes);
  [[nodiscard]] std::string text() const;
  [[nodiscard]] bool empty() const { return head_.empty(); }
  void clear() { *this = Output(); }

 private:
  std::string head_;
  std::string tail_;  // up to twice its size, so that it is not cut for every piece
  uint64_t total_ = 0;
};

}  // namespace quorate::runner
