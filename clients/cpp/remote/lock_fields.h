// SPDX-License-Identifier: Apache-2.0
// The JSON of locks, as HTTP has it.
#pragma once

#include <boost/json/object.hpp>
#include <string>
#include <string_view>

#include "clients/cpp/remote/lock_door.h"
#include "quorate/locks.h"

namespace quorate::locks {

// 0 if there is none.
[[nodiscard]] uint64_t number_of(const boost::json::object& object, std::string_view name);

[[nodiscard]] LockState state_of(const boost::json::object& lock);
[[nodiscard]] LockInfo info_of(const boost::json::object& lock);
[[nodiscard]] Owner owner_of(const boost::json::object& owner);

}  // namespace quorate::locks
