// SPDX-License-Identifier: Apache-2.0
#include "clients/cpp/remote/lock_fields.h"

#include <boost/json/array.hpp>

#include "clients/cpp/json_bytes.h"

namespace quorate::locks {

namespace json = boost::json;
using client::get_bytes;

namespace {

LockMode mode_of(const json::object& object) {
  const std::string mode = get_bytes(object, "mode");
  return mode == "shared"    ? LockMode::kShared
         : mode == "permits" ? LockMode::kPermits
                             : LockMode::kExclusive;
}

std::vector<LockInfo::Party> parties_of(const json::object& lock, std::string_view name) {
  std::vector<LockInfo::Party> parties;
  const json::value* const list = lock.if_contains(name);
  for (const json::value& each : list && list->is_array() ? list->get_array() : json::array()) {
    if (const json::object* const party = each.if_object()) {
      const bool holds = party->contains("token");
      parties.push_back({.owner = get_bytes(*party, "owner"),
                         .mode = mode_of(*party),
                         .count = number_of(*party, holds ? "count" : "permits"),
                         .token = number_of(*party, "token")});
    }
  }
  return parties;
}

}  // namespace

uint64_t number_of(const json::object& object, std::string_view name) {
  const json::value* const number = object.if_contains(name);
  return number && number->is_number() ? number->to_number<uint64_t>() : 0;
}

LockState state_of(const json::object& lock) {
  return {.name = get_bytes(lock, "name"),
          .mode = mode_of(lock),
          .limit = number_of(lock, "limit"),
          .used = number_of(lock, "used"),
          .holders = number_of(lock, "holders"),
          .waiters = number_of(lock, "waiters"),
          .owner = get_bytes(lock, "owner"),
          .token = number_of(lock, "token")};
}

Owner owner_of(const json::object& owner) {
  Owner now;
  const json::value* const wait = owner.if_contains("wait");
  if (wait && wait->is_object() && get_bytes(wait->get_object(), "state") == "waiting") {
    now.ticket = number_of(wait->get_object(), "ticket");
  }
  const json::value* const list = owner.if_contains("held");
  for (const json::value& each : list && list->is_array() ? list->get_array() : json::array()) {
    if (const json::object* const lock = each.if_object()) {
      now.held[get_bytes(*lock, "name")] = {.token = number_of(*lock, "token"),
                                            .count = number_of(*lock, "count"),
                                            .is_exclusive = mode_of(*lock) == LockMode::kExclusive};
    }
  }
  return now;
}

LockInfo info_of(const json::object& lock) {
  return {.holder_count = number_of(lock, "holder_count"),
          .waiter_count = number_of(lock, "waiter_count"),
          .holders = parties_of(lock, "holders"),
          .waiters = parties_of(lock, "waiters")};
}

}  // namespace quorate::locks
