// SPDX-License-Identifier: Apache-2.0
// Keys: how often each key was seen among some of the rows. A job whose rows have the same key for
// the most part is slow however many threads it has, and people want to know that key.
#pragma once

#include <cstddef>
#include <cstdint>
#include <map>
#include <string>

namespace quorate::stream {

class Keys {
 public:
  struct Hot {
    std::string key = {};  // empty: too few rows were seen
    uint64_t share = 0;    // percent of the rows
  };

  void add(const std::string& key, uint64_t rows = 1);
  void add(const Keys& other);
  [[nodiscard]] Hot hottest() const;

 private:
  static constexpr size_t kKeysMax = 1'000;  // a hot key is among the first ones
  static constexpr uint64_t kRowsLeast = 50;
  std::map<std::string, uint64_t> rows_;
  uint64_t all_ = 0;
};

// A long text is cut, between two characters.
[[nodiscard]] std::string shortened(std::string text);

// Chooses one row in 256, on average. The distances differ, because keys may come in turns.
class Sample {
 public:
  template <class Visit>
  void choose(size_t rows, const Visit& visit) {
    for (; next_ < rows; next_ += distance()) {
      visit(next_);
    }
    next_ -= rows;
  }

 private:
  [[nodiscard]] size_t distance() {
    random_ = random_ * 6'364'136'223'846'793'005 + 1'442'695'040'888'963'407;
    return 1 + (random_ >> 32) % 511;
  }
  uint64_t random_ = 1;
  size_t next_ = 0;
};

}  // namespace quorate::stream
