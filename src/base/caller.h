// SPDX-License-Identifier: Apache-2.0
// Caller: the authenticated sender of a request, with its permissions per service and name prefix.
//
// A protocol frontend creates a Caller from credentials (listener/authenticator.h) and passes it
// with each command. The typed Apis of the services (service/*/api.h) check it for every name that
// a command uses. A null Caller allows everything: the call is internal, or access control is off.
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

namespace quorate {

// Each right is one bit. A role combines them: a reader has kRead, a writer also has kWrite, and an
// admin has all three.
namespace rights {
inline constexpr uint8_t kRead = 1;
inline constexpr uint8_t kWrite = 2;
inline constexpr uint8_t kAdmin = 4;
inline constexpr uint8_t kAll = kRead | kWrite | kAdmin;
// kDangerous is a category of requests, like @dangerous in Redis: those that read or delete a whole
// range of keys at once. Unlike a right, a category need not be granted. A caller with the normal
// rights for such a request may send it, unless one of the caller's grants denies the category.
inline constexpr uint8_t kDangerous = 8;
// kScripting is the category of the commands that run or manage Lua scripts and functions.
inline constexpr uint8_t kScripting = 16;
inline constexpr uint8_t kCategories = kDangerous | kScripting;

struct Name {
  std::string_view name;
  uint8_t bit;
};
inline constexpr Name kCategoryNames[] = {{"dangerous", kDangerous}, {"scripting", kScripting}};
inline constexpr char kUnknownCategoryError[] =
    "'deny' must be a list of categories; the categories are 'dangerous' and 'scripting'";
}  // namespace rights

class Caller {
 public:
  // A service is identified by its number, and a scope (such as a keyspace) by its id.
  static constexpr uint8_t kEveryService = 0;
  static constexpr uint64_t kDefaultScope = 0;
  // The name by which users refer to the default scope. It is not stored in the catalogue, because
  // that scope always exists.
  static constexpr std::string_view kDefaultScopeName = "default";

  struct Grant {
    uint8_t service = kEveryService;
    bool every_scope = false;
    uint64_t scope = kDefaultScope;
    std::string prefix;
    uint8_t rights = 0;
    // The request categories, such as kDangerous, that the caller may not use in this service and
    // scope (such as a keyspace). A denial applies to all prefixes, and no other grant overrides
    // it.
    uint8_t denied_categories = 0;
    bool operator==(const Grant&) const = default;
  };
  // The service and the scope, such as a keyspace, in which a permission is checked.
  struct AccessScope {
    uint8_t service = kEveryService;
    uint64_t scope = kDefaultScope;
  };

  Caller(std::string name, std::vector<Grant> grants)
      : name_(std::move(name)), grants_(std::move(grants)) {}

  [[nodiscard]] const std::string& name() const { return name_; }
  // Returns true if the caller has all of the `required_rights` rights on `name`. Different rights
  // may come from different grants.
  [[nodiscard]] bool is_allowed(uint8_t required_rights, AccessScope scope,
                                std::string_view name) const;
  // Like is_allowed(), for every name n with begin <= n < end. An empty `end` means no upper bound.
  [[nodiscard]] bool is_range_allowed(uint8_t required_rights, AccessScope scope,
                                      std::string_view begin, std::string_view end) const;
  // Returns the request categories, such as kDangerous, that the caller may not use in this service
  // and scope.
  [[nodiscard]] uint8_t denied_categories(AccessScope scope) const;
  [[nodiscard]] const std::vector<Grant>& grants() const { return grants_; }
  // Returns the grants that apply to this service and scope.
  [[nodiscard]] std::vector<const Grant*> grants_in(AccessScope scope) const;
  // True if the caller may manage the cluster itself: members, users, and everything else that
  // belongs to no single service.
  [[nodiscard]] bool is_cluster_admin() const;
  // False if the caller cannot succeed with any destructive or administrative request.
  [[nodiscard]] bool may_destroy_or_configure() const;
  // True if this caller still has each grant that the same user had earlier, or a wider one.
  [[nodiscard]] bool has_all_grants_of(const Caller& earlier) const;

 private:
  [[nodiscard]] bool has_required_rights(uint8_t granted, uint8_t required_rights,
                                         AccessScope scope) const;

  std::string name_;
  std::vector<Grant> grants_;
};

using CallerRef = std::shared_ptr<const Caller>;

// Returns the number by which nodes tell users apart when they share time among them. It is zero if
// there is no user.
[[nodiscard]] uint32_t user_hash_of(std::string_view name);
[[nodiscard]] inline uint32_t user_hash_of(const Caller* caller) {
  if (caller == nullptr) {
    return 0;
  }
  return user_hash_of(caller->name());
}

}  // namespace quorate
