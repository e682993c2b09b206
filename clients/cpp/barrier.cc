// SPDX-License-Identifier: Apache-2.0
// The barrier in the keys of a cluster in other processes.
#include <cstdlib>

#include "clients/cpp/lock_barrier.h"
#include "quorate/client.h"
#include "quorate/locks.h"

namespace quorate {

Barrier::Barrier(Client& client, std::string name, uint32_t parties)
    : come_([&client, key = locks::barrier_key(name)] { return client.increment(key).wait(); }),
      arrived_([&client, key = locks::barrier_key(name)]() -> Result<int64_t> {
        const Result<std::optional<std::string>> count = client.get(key).wait();
        RETURN_IF_ERROR(count);
        return count->has_value() ? std::strtoll((*count)->c_str(), nullptr, 10) : 0;
      }),
      parties_(parties) {}

}  // namespace quorate
