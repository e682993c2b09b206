// SPDX-License-Identifier: Apache-2.0
#include "base/caller.h"

#include <algorithm>

#include "base/hash.h"
#include "base/limits.h"

namespace quorate {
namespace {

constexpr uint8_t kKvService = 1;

bool covers_scope(const Caller::Grant& grant, Caller::AccessScope access_scope) {
  // A grant on a keyspace also covers its Redis databases 1 to 15, which have their own ids. Map
  // such an id back to the keyspace, with the same formula as kv::parent_keyspace().
  constexpr uint64_t kExtraDatabases = 15;
  constexpr uint64_t kFirstExtraDatabaseId = limits::kKeyspacesMax - kExtraDatabases + 1;
  const uint64_t scope =
      access_scope.service == kKvService && access_scope.scope >= kFirstExtraDatabaseId
          ? (access_scope.scope - kFirstExtraDatabaseId) / kExtraDatabases
          : access_scope.scope;
  return (grant.service == Caller::kEveryService || grant.service == access_scope.service) &&
         (grant.every_scope || grant.scope == scope);
}

// Returns true if every name in [begin, end) starts with `prefix`. To decide that, it compares
// `end` with the smallest string that is larger than all strings with the prefix.
bool is_range_in_prefix(std::string_view begin, std::string_view end, std::string_view prefix) {
  if (prefix.empty()) {
    return true;
  }
  if (!begin.starts_with(prefix)) {
    return false;
  }
  std::string prefix_successor(prefix);
  while (!prefix_successor.empty() && prefix_successor.back() == '\xff') {
    prefix_successor.pop_back();
  }
  if (prefix_successor.empty()) {
    return true;
  }
  prefix_successor.back() =
      static_cast<char>(static_cast<unsigned char>(prefix_successor.back()) + 1);
  return !end.empty() && end <= prefix_successor;
}

bool grant_includes(const Caller::Grant& outer, const Caller::Grant& inner) {
  return (outer.service == Caller::kEveryService || outer.service == inner.service) &&
         (outer.every_scope || (!inner.every_scope && outer.scope == inner.scope)) &&
         inner.prefix.starts_with(outer.prefix) && (inner.rights & ~outer.rights) == 0 &&
         (outer.denied_categories & ~inner.denied_categories) == 0;
}

}  // namespace

bool Caller::is_allowed(uint8_t required_rights, AccessScope scope, std::string_view name) const {
  uint8_t held_rights = 0;
  for (const Grant& grant : grants_) {
    if (covers_scope(grant, scope) && name.starts_with(grant.prefix)) {
      held_rights |= grant.rights;
    }
  }
  return has_required_rights(held_rights, required_rights, scope);
}

bool Caller::is_range_allowed(uint8_t required_rights, AccessScope scope, std::string_view begin,
                              std::string_view end) const {
  uint8_t held_rights = 0;
  for (const Grant& grant : grants_) {
    if (covers_scope(grant, scope) && is_range_in_prefix(begin, end, grant.prefix)) {
      held_rights |= grant.rights;
    }
  }
  return has_required_rights(held_rights, required_rights, scope);
}

bool Caller::has_required_rights(uint8_t granted, uint8_t required_rights,
                                 AccessScope scope) const {
  const bool is_denied = (required_rights & rights::kCategories) != 0 &&
                         (required_rights & denied_categories(scope)) != 0;
  return !is_denied && (required_rights & ~(granted | rights::kCategories)) == 0;
}

uint8_t Caller::denied_categories(AccessScope scope) const {
  uint8_t denied = 0;
  for (const Grant& grant : grants_) {
    if (covers_scope(grant, scope)) {
      denied |= grant.denied_categories;
    }
  }
  return denied;
}

std::vector<const Caller::Grant*> Caller::grants_in(AccessScope scope) const {
  std::vector<const Grant*> found;
  for (const Grant& grant : grants_) {
    if (covers_scope(grant, scope)) {
      found.push_back(&grant);
    }
  }
  return found;
}

bool Caller::has_all_grants_of(const Caller& earlier) const {
  return this == &earlier || std::ranges::all_of(earlier.grants_, [this](const Grant& grant) {
           return std::ranges::any_of(grants_, [&grant](const Grant& own_grant) {
             return grant_includes(own_grant, grant);
           });
         });
}

bool Caller::is_cluster_admin() const {
  for (const Grant& grant : grants_) {
    if (grant.service == kEveryService && grant.prefix.empty() &&
        (grant.rights & rights::kAdmin) != 0) {
      return true;
    }
  }
  return false;
}

bool Caller::may_destroy_or_configure() const {
  return std::ranges::any_of(grants_, [](const Grant& grant) {
    // Each destructive request, also one of a cache, needs the right to write keys.
    const bool may_destroy = (grant.service == kEveryService || grant.service == kKvService) &&
                             (grant.rights & rights::kWrite) != 0 &&
                             (grant.denied_categories & rights::kDangerous) == 0;
    return may_destroy || (grant.rights & rights::kAdmin) != 0;
  });
}

uint32_t user_hash_of(std::string_view name) {
  if (name.empty()) {
    return 0;
  }
  return static_cast<uint32_t>(hash64(name)) | 1;
}

}  // namespace quorate
