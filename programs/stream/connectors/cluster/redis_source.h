// SPDX-License-Identifier: Apache-2.0
// A source that reads a Redis stream of the cluster by position, so that any number of jobs can
// read the same stream, and each sees every entry exactly once.
//
// The position consists of the ID of the last entry read, and the total number of entries that were
// added to the stream up to that entry. IDs are not consecutive, so the count is needed to detect
// that unread entries were removed.
#pragma once

#include <memory>

#include "programs/stream/connectors/source.h"
#include "quorate/client.h"

namespace quorate::stream {

// The client must outlive the source.
[[nodiscard]] Result<std::unique_ptr<Source>> open_redis_source(
    Client& client, kernel::Engine& engine, const kernel::ConnectorTable& table);

}  // namespace quorate::stream
