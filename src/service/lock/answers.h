// SPDX-License-Identifier: Apache-2.0
// The answers of the lock service. Their bytes follow from fields() (verb/rules.h).
//
// Inside the machine the views of an answer point into it; decoded, into the bytes given.
#pragma once

#include <string_view>
#include <variant>

#include "service/lock/details.h"
#include "service/lock/edges.h"
#include "service/lock/hold_answers.h"
#include "service/lock/queries.h"

namespace quorate::service::lock {

using Answer = std::variant<Status, Owned, Closed, Acquired, Released, Cancelled, Broken, Expired,
                            WaitStatus, LockDetails, LockPage, OwnerDetails, Usage, Alive, Graph>;

[[nodiscard]] inline std::string_view name_of(Mode mode) {
  return kNamesOf<Mode>[static_cast<size_t>(mode)];
}
[[nodiscard]] inline std::string_view name_of(WaitState state) {
  return kNamesOf<WaitState>[static_cast<size_t>(state)];
}

}  // namespace quorate::service::lock
