// SPDX-License-Identifier: Apache-2.0
// Sources that generate rows, either from expressions over a counter or as events of the Nexmark
// benchmark (an auction house with persons, auctions and bids). The same options always yield the
// same rows.
#pragma once

#include <memory>

#include "programs/stream/connectors/source.h"

namespace quorate::stream {

[[nodiscard]] Result<std::unique_ptr<Source>> open_generator(kernel::Engine& engine,
                                                             const kernel::ConnectorTable& table);
[[nodiscard]] Result<std::unique_ptr<Source>> open_nexmark(kernel::Engine& engine,
                                                           const kernel::ConnectorTable& table);

}  // namespace quorate::stream
