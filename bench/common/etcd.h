// SPDX-License-Identifier: Apache-2.0
// An etcd cluster for comparisons, and workloads for it over gRPC with one connection per client.
#pragma once

#include <cstdint>
#include <string>

#include "bench/common/resp_load.h"

namespace quorate::bench {

// A cluster of three etcd processes on this machine, with default settings.
class EtcdStore final : public StoreUnderTest {
 public:
  explicit EtcdStore(const std::string& directory);
  // Returns "none" if etcd is not in PATH.
  [[nodiscard]] static std::string version();
  [[nodiscard]] uint16_t leader() const override;
};

// Returns a workload of etcd puts, with the same keys and values as set_workload() uses for SET.
[[nodiscard]] ComparedServer etcd_puts(const EtcdStore& store, uint32_t clients);
// Returns a workload in which each client locks and unlocks its own lock, under its own lease.
[[nodiscard]] ComparedServer etcd_locks(const EtcdStore& store, uint32_t clients);

}  // namespace quorate::bench
