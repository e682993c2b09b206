// SPDX-License-Identifier: Apache-2.0
// Cursors: the positions of SCANs.
//
// A cursor of Redis is a 64-bit number, but a scan here continues after a key. So this node
// remembers the key of each number that it returned, and drops those that were used longest ago if
// there are too many. An unknown number, for example one of another machine, is refused, and the
// client starts again; that is better than a wrong scan.
#pragma once

#include <cstdint>
#include <list>
#include <optional>
#include <string>
#include <unordered_map>

#include "base/limits.h"

namespace quorate::resp {

class Cursors {
 public:
  explicit Cursors(size_t max = limits::kRespCursorsMax) : size_max_(max) {}

  // The number of a place: never 0, and never given before by this process.
  [[nodiscard]] uint64_t remember(std::string key);
  [[nodiscard]] std::optional<std::string> find(uint64_t number);
  // Numbers begin here, so that those of an earlier process are not taken for new ones.
  void begin_at(uint64_t number) { next_ = number; }
  [[nodiscard]] size_t size() const { return by_number_.size(); }

 private:
  struct Place {
    uint64_t number;
    std::string key;
  };
  const size_t size_max_;
  uint64_t next_ = 1;
  std::list<Place> places_;  // the one used last is the first
  std::unordered_map<uint64_t, std::list<Place>::iterator> by_number_;
};

}  // namespace quorate::resp
