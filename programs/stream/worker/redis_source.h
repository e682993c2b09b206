// SPDX-License-Identifier: Apache-2.0
// A source that reads a Redis stream of the cluster by position, so that any number of jobs can
// read the same stream, and each sees every entry exactly once.
//
// The position is the id of the last entry that was read, and the number of entries that had been
// added up to it. Ids have gaps, so only that number shows whether entries were removed unread.
#pragma once

#include <memory>

#include "programs/stream/connectors/source.h"
#include "quorate/client.h"

namespace quorate::stream {

// The client must outlive the source.
[[nodiscard]] Result<std::unique_ptr<Source>> open_redis_source(Client& client,
                                                                kernel::Engine& engine,
                                                                const kernel::Table& table);

}  // namespace quorate::stream
