// SPDX-License-Identifier: Apache-2.0
// Comparison: a table of figures for several sizes of a cluster, each beside what another system
// has published; as text, and as one HTML page with a plot per table.
#pragma once

#include <cstdint>
#include <map>
#include <string>
#include <vector>

#include "bench/report.h"

namespace quorate::bench {

struct Cell {
  double published = 0;  // zero: nothing was published
  double measured = 0;   // zero: it was not measured
};

struct Comparison {
  struct Line {
    std::string what;
    std::map<uint32_t, Cell> cells = {};  // by the number of nodes
  };
  std::string id;
  std::string title;
  std::string unit;
  Better better = Better::kLower;
  std::vector<Line> lines = {};
};

[[nodiscard]] std::string text_of(const Comparison& table);
[[nodiscard]] std::string page_of(const std::vector<Comparison>& tables,
                                  const std::vector<std::pair<std::string, std::string>>& facts);

}  // namespace quorate::bench
