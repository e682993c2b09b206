// SPDX-License-Identifier: Apache-2.0
// The rows of bench core, one function each. Every row starts a cluster of its own in a directory
// of its own, so that rows do not disturb each other and can be run alone.
#pragma once

#include <string>

#include "bench/common/link.h"
#include "bench/common/load.h"
#include "bench/common/report.h"

namespace quorate::bench {

class CoreBench {
 public:
  CoreBench(Report& report, const Arguments& arguments, std::string directory)
      : report_(report), arguments_(arguments), directory_(std::move(directory)) {}

  void put1();
  void put64();
  void bulk1() { bulk(1); }
  void bulk3() { bulk(3); }
  void lease_reads();
  void scale();
  void failover();
  void many_groups();
  void restart();
  void catch_up();
  void idle();

 private:
  void bulk(uint32_t members);
  [[nodiscard]] HostOptions fresh(uint32_t groups);
  [[nodiscard]] Duration span(int64_t full_ms, int64_t quick_ms) const {
    return Duration::millis(arguments_.sized(full_ms, quick_ms, 10));
  }
  [[nodiscard]] LoadResult load64(uint32_t members, uint32_t groups);
  // Three nodes as processes, and a gateway here that holds nothing and forwards everything.
  struct Outside;
  struct Spread {
    LoadResult few;   // 4,096 clients
    LoadResult many;  // four times as many
  };
  [[nodiscard]] Spread spread_over(uint32_t groups);
  void add(Row row, const Proof& proof) { report_.add(std::move(row), proof); }
  [[nodiscard]] uint32_t crowd() const { return arguments_.sized(4'096U, 4'096, 16); }

  Report& report_;
  const Arguments& arguments_;
  const uint16_t ports_ = take_ports();
  const std::string directory_;
  int clusters_ = 0;
  double put64_ = 0;  // of this run, if that row has run
};

}  // namespace quorate::bench
