// SPDX-License-Identifier: Apache-2.0
// Permit: checks whether a caller may use a command or query (a "verb"). The fields that name the
// objects that a verb acts on, such as a queue, are marked as resources in their Rule. The caller
// needs Verb::rights for every such name. If the required rights depend on the fields, the verb has
// a method `uint8_t rights() const` instead. No caller may use an internal verb, unless it declares
// the rights that it requires with need().
#pragma once

#include <string>
#include <string_view>
#include <variant>

#include "base/caller.h"
#include "base/status.h"
#include "state/machine.h"
#include "verb/fence.h"
#include "verb/field_table.h"
#include "verb/hooks.h"
#include "verb/rules.h"

namespace quorate::verb {

// Calls visit(scope, name) for each object, such as a queue, that a request names (see
// Rule::resource). Use the same `Visit` type for all requests, so that this template is not
// instantiated again for each one.
template <class Visit>
class ResourceVisitor {
 public:
  explicit ResourceVisitor(Visit& visit) : visit_(visit) {}

  [[nodiscard]] uint64_t scope() const { return scope_; }

  template <class T>
  void operator()(std::string_view name, const T& value, const Rule& rule = kAnyValue) {
    if constexpr (std::same_as<T, std::string_view>) {
      if (rule.resource == ResourceRole::kName) {
        visit_(scope_, value);
      }
    } else if constexpr (kIsId<T>) {
      if (rule.resource == ResourceRole::kScope) {
        scope_ = value.value();
      }
    } else if constexpr (kIsList<T>) {
      if (rule.resource == ResourceRole::kName) {
        for (const auto& item : value) {
          descend(item, item_rule_of(rule));
        }
      }
    } else if constexpr (requires { T::fields(value, *this); }) {
      if (name.empty()) {
        T::fields(value, *this);
      }
    }
  }

 private:
  template <class T>
  void descend(const T& item, const Rule& rule) {
    if constexpr (requires { T::fields(item, *this); }) {
      T::fields(item, *this);
    } else {
      (*this)("", item, rule);
    }
  }

  Visit& visit_;
  uint64_t scope_ = Caller::kDefaultScope;
};

struct FirstResourceFinder {
  void operator()(uint64_t, std::string_view resource) {
    if (!is_found) {
      name = resource;
      is_found = true;
    }
  }

  std::string_view name = {};
  bool is_found = false;
};

// Returns the name of the first object, such as a queue, that a command or query acts on. Returns
// an empty string if there is none.
template <class V>
[[nodiscard]] std::string_view first_resource_name(const V& verb) {
  FirstResourceFinder first;
  ResourceVisitor io(first);
  V::fields(verb, io);
  return first.name;
}

// Returns the id of the scope, such as a lock domain, that contains the objects named in a request.
template <class V>
[[nodiscard]] uint64_t scope_of(const V& verb) {
  FirstResourceFinder first;
  ResourceVisitor io(first);
  V::fields(verb, io);
  return io.scope();
}

// Returns an error such as "ada may not call extend on 'jobs'".
[[nodiscard]] Status permission_error(const Caller& caller, std::string_view verb,
                                      std::string_view name);

// Determines at compile time whether a request has a field that names an access-controlled object
// (see Rule::resource).
struct HasResource {
  template <class T>
  constexpr void operator()(std::string_view, const T&, const Rule& rule = kAnyValue) {
    found = found || rule.resource == ResourceRole::kName;
  }
  // Also searches a nested struct that is declared with an empty name, as in io("", self.who). Its
  // fields count as fields of the request.
  template <class T>
    requires requires(const T& part, HasResource& io) { T::fields(part, io); }
  constexpr void operator()(const char (&)[1], const T& part) {
    T::fields(part, *this);
  }

  bool found = false;
};

template <class V>
consteval bool has_resource() {
  const V verb;
  HasResource io;
  V::fields(verb, io);
  return io.found;
}

template <class Sink>
struct RequiredRightsVisitor {
  void operator()(uint64_t scope, std::string_view name) const {
    needs.name(rights, StrongInteger<struct ScopeTag, uint64_t>(scope), name);
  }

  Sink& needs;
  uint8_t rights;
};

// Reports to `needs` every access right that a command or query requires. The default is
// Verb::rights on each object that the request names. A request type can override the default with
// a method `void need(auto& needs) const`, for example to require rights on a range of names.
// Requiring no rights at all is a compile error, because every caller could then use the operation.
template <class V, class Sink>
void report_required_rights(const V& verb, Sink& needs) {
  if constexpr (kHooksOf<V>.need) {
    verb.need(needs);
  } else {
    static_assert(has_resource<V>(), "mark a field as Resource::kName, or declare need()");
    uint8_t required = V::kVerb.rights;
    if constexpr (kHooksOf<V>.rights) {
      required = verb.rights();
    } else {
      static_assert(V::kVerb.rights != 0, "kVerb must name the rights that the verb needs");
    }
    RequiredRightsVisitor<Sink> visit = {needs, required};
    ResourceVisitor io(visit);
    V::fields(verb, io);
  }
}

// Compares the rights that a command or query requires with those of the caller.
class PermissionCheck {
 public:
  PermissionCheck(const Caller& caller, ServiceId service) : caller_(caller), service_(service) {}

  [[nodiscard]] const Status& status() const { return status_; }

  template <class V>
  void verb(const V& verb) {
    if constexpr (!DeclaredVerb<V> && !kHooksOf<V>.need) {
      verb_ = "an internal command";
      refuse("");
    } else {
      verb_ = verb_of<V>().name;
      report_required_rights(verb, *this);
    }
  }

  template <class Scope>
  void name(int required, Scope scope, std::string_view name) {
    require_rights(static_cast<uint8_t>(required), scope.value(), name);
  }
  // Requires the rights on `name`. Use this overload if the service does not divide its names into
  // scopes, such as keyspaces or lock domains.
  void name(int required, std::string_view name) {
    require_rights(static_cast<uint8_t>(required), 0, name);
  }
  // Requires the rights for every name n with begin <= n < end. An empty end means no upper bound.
  template <class Scope>
  void range(uint8_t required, Scope scope, std::string_view begin, std::string_view end) {
    if (!caller_.is_range_allowed(required, access_scope(scope.value()), begin, end)) {
      refuse(begin);
    }
  }

 private:
  [[nodiscard]] Caller::AccessScope access_scope(uint64_t scope) const {
    return {static_cast<uint8_t>(service_), scope};
  }
  void require_rights(uint8_t required, uint64_t scope, std::string_view name) {
    if (!caller_.is_allowed(required, access_scope(scope), name)) {
      refuse(name);
    }
  }
  void refuse(std::string_view name) {
    if (status_.ok()) {
      status_ = permission_error(caller_, verb_, name);
    }
  }

  const Caller& caller_;
  const ServiceId service_;
  std::string_view verb_;
  Status status_;
};

// Returns an error if the caller lacks a right that the request needs. A null caller has all
// rights.
template <class V>
[[nodiscard]] Status permit(const Caller* caller, ServiceId service, const V& verb) {
  if (caller == nullptr) {
    return Status::success();
  }
  PermissionCheck needs(*caller, service);
  needs.verb(verb);
  return needs.status();
}

// Checks the caller's rights for whichever command or query the variant holds.
template <class... V>
[[nodiscard]] Status permit(const Caller* caller, ServiceId service,
                            const std::variant<V...>& verb) {
  return std::visit([&](const auto& active) { return permit(caller, service, active); }, verb);
}

// Checks that the caller may use a fencing token. After a write with a high token, the Raft group
// rejects writes with lower tokens of the same lock. A caller could thus block other writers, and
// therefore needs write access to that lock. Succeeds if the request has no token.
[[nodiscard]] Status permit_fence(const Caller* caller, const Fence& fence);

}  // namespace quorate::verb
