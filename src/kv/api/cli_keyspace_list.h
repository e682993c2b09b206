// SPDX-License-Identifier: Apache-2.0
// Keyspaces: their list, for the commands that go through all of them.
#pragma once

#include <boost/json/object.hpp>
#include <functional>

#include "cli/session.h"

namespace quorate::cli {

// Passes on every keyspace of the cluster, in the order of their names.
[[nodiscard]] Status each_keyspace(Session& session,
                                   const std::function<void(const boost::json::object&)>& take);

}  // namespace quorate::cli
