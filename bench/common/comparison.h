// SPDX-License-Identifier: Apache-2.0
// Comparison: a table of figures for several sizes of a cluster, each beside what another system
// has published; as text, and as one HTML page with a plot per table.
#pragma once

#include <cstdint>
#include <map>
#include <string>
#include <vector>

#include "bench/common/report.h"

namespace quorate::bench {

struct Cell {
  double published = 0;  // zero: nothing was published
  double measured = 0;   // zero: it was not measured
};

struct Comparison {
  struct Line {
    std::string what;
    std::map<uint32_t, Cell> cells = {};  // by column
  };
  std::string id;
  std::string title;
  std::string unit;
  Better better = Better::kLower;
  std::vector<Line> lines = {};
  std::string column_unit = {};  // empty: the columns are numbers of nodes
};

struct Comparing {
  const char* title;
  const char* about;
};
// Calls run_bench(), prints the tables, and writes their page if the arguments name one.
[[nodiscard]] int run_comparison(
    const Arguments& arguments, const Comparing& comparing,
    const std::function<std::vector<Comparison>(Report& report, const std::string& directory)>&
        run);

}  // namespace quorate::bench
