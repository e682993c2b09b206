// SPDX-License-Identifier: Apache-2.0
// etcd as a peer, and load on it by its own protocol: gRPC, with a connection for each client.
#pragma once

#include <cstdint>
#include <string>

#include "bench/common/resp_load.h"

namespace quorate::bench {

// Three nodes, each with its default settings.
class EtcdStore final : public Store {
 public:
  explicit EtcdStore(const std::string& directory);
  // "none" if it is not in PATH.
  [[nodiscard]] static std::string version();
  [[nodiscard]] uint16_t leader() const override;
};

// Puts of the keys and values that set_workload() has.
[[nodiscard]] Side etcd_puts(const EtcdStore& store, uint32_t clients);
// Each client locks and unlocks a lock of its own, under a lease of its own.
[[nodiscard]] Side etcd_locks(const EtcdStore& store, uint32_t clients);

}  // namespace quorate::bench
