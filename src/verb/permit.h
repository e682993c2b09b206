// SPDX-License-Identifier: Apache-2.0
// Permit: whether a caller may use a verb. Verb::rights says what the caller needs over each name
// that a field marked as a resource holds. A verb whose need depends on its fields has a method
// `uint8_t rights() const` instead. Internal verbs are for the program alone.
#pragma once

#include <string>
#include <string_view>
#include <variant>

#include "base/caller.h"
#include "base/status.h"
#include "state/machine.h"
#include "verb/fence.h"
#include "verb/rules.h"

namespace quorate::verb {

// Calls visit(scope, name) for each name that a field marked as a resource holds.
template <class Visit>
class ResourcesOf {
 public:
  explicit ResourcesOf(Visit& visit) : visit_(visit) {}

  [[nodiscard]] uint64_t scope() const { return scope_; }

  template <class T>
  void operator()(std::string_view name, const T& value, const Rule& rule = kAnyValue) {
    if constexpr (std::same_as<T, std::string_view>) {
      if (rule.resource == Resource::kName) {
        visit_(scope_, value);
      }
    } else if constexpr (kIsId<T>) {
      scope_ = rule.resource == Resource::kScope ? value.value() : scope_;
    } else if constexpr (kIsList<T>) {
      if (rule.resource == Resource::kName) {
        for (const auto& item : value) {
          descend(item, rule.each == nullptr ? kAnyValue : *rule.each);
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

// The name that a verb is about: that of its first resource; empty if it has none.
template <class V>
[[nodiscard]] std::string_view name_of(const V& verb) {
  std::string_view found;
  bool is_first = true;
  auto visit = [&](uint64_t, std::string_view name) {
    found = is_first ? name : found;
    is_first = false;
  };
  ResourcesOf io(visit);
  V::fields(verb, io);
  return found;
}

// The scope in which the names of a verb live.
template <class V>
[[nodiscard]] uint64_t scope_of(const V& verb) {
  auto visit = [](uint64_t, std::string_view) {};
  ResourcesOf io(visit);
  V::fields(verb, io);
  return io.scope();
}

// "ada may not extend 'jobs'".
[[nodiscard]] Status not_permitted(const Caller& caller, std::string_view verb,
                                   std::string_view name);

// Finds out at compile time whether a verb has a field that is marked as a resource.
struct HasResource {
  template <class T>
  constexpr void operator()(std::string_view, const T&, const Rule& rule = kAnyValue) {
    found = found || rule.resource == Resource::kName;
  }
  // A part without a name of its own, such as the owner of a lock, has its fields among the others.
  template <class T>
  requires requires(const T& part, HasResource& io) { T::fields(part, io); }
  constexpr void operator()(const char (&)[1], const T& part) { T::fields(part, *this); }

  bool found = false;
};

template <class V>
consteval bool has_resource() {
  const V verb;
  HasResource io;
  V::fields(verb, io);
  return io.found;
}

// Tells `needs` each right that a declared verb needs. A verb whose fields need different rights,
// or that is about a range of names, says so by a method `void need(auto& needs) const`. A verb
// that would need nothing, and so be open to every caller, does not compile.
template <class V, class Sink>
void state_needs(const V& verb, Sink& needs) {
  if constexpr (requires { verb.need(needs); }) {
    verb.need(needs);
  } else {
    static_assert(has_resource<V>(), "mark a field as Resource::kName, or declare need()");
    uint8_t wanted = V::kVerb.rights;
    if constexpr (requires { verb.rights(); }) {
      wanted = verb.rights();
    } else {
      static_assert(V::kVerb.rights != 0, "kVerb must name the rights that the verb needs");
    }
    auto visit = [&](uint64_t scope, std::string_view name) {
      needs.name(wanted, Strong<struct ScopeTag, uint64_t>(scope), name);
    };
    ResourcesOf io(visit);
    V::fields(verb, io);
  }
}

// Needs: what a verb needs, held against what the caller may do.
class Needs {
 public:
  Needs(const Caller& caller, ServiceId service) : caller_(caller), service_(service) {}

  [[nodiscard]] const Status& status() const { return status_; }

  template <class V>
  void verb(const V& verb) {
    if constexpr (!Declared<V>) {
      verb_ = "use an internal command";
      refuse("");
    } else {
      verb_ = V::kVerb.name;
      state_needs(verb, *this);
    }
  }

  template <class Scope>
  void name(int wanted, Scope scope, std::string_view name) {
    may(static_cast<uint8_t>(wanted), scope.value(), name);
  }
  // In a service whose names have no scopes.
  void name(int wanted, std::string_view name) { may(static_cast<uint8_t>(wanted), 0, name); }
  // Every name n with begin <= n < end; an empty end is the end of all names.
  template <class Scope>
  void range(uint8_t wanted, Scope scope, std::string_view begin, std::string_view end) {
    if (!caller_.may_range(wanted, place(scope.value()), begin, end)) {
      refuse(begin);
    }
  }

 private:
  [[nodiscard]] Caller::Place place(uint64_t scope) const {
    return {static_cast<uint8_t>(service_), scope};
  }
  void may(uint8_t wanted, uint64_t scope, std::string_view name) {
    if (!caller_.may(wanted, place(scope), name)) {
      refuse(name);
    }
  }
  void refuse(std::string_view name) {
    if (status_.ok()) {
      status_ = not_permitted(caller_, verb_, name);
    }
  }

  const Caller& caller_;
  const ServiceId service_;
  std::string_view verb_;
  Status status_;
};

// Ok if `caller` is null.
template <class V>
[[nodiscard]] Status permit(const Caller* caller, ServiceId service, const V& verb) {
  if (caller == nullptr) {
    return Status::success();
  }
  Needs needs(*caller, service);
  needs.verb(verb);
  return needs.status();
}

// Checks the verb that the variant holds.
template <class... V>
[[nodiscard]] Status permit(const Caller* caller, ServiceId service,
                            const std::variant<V...>& verb) {
  return std::visit([&](const auto& chosen) { return permit(caller, service, chosen); }, verb);
}

// A fence keeps others out, so it takes the right to write to its lock. Ok if there is no fence.
[[nodiscard]] Status permit_fence(const Caller* caller, const Fence& fence);

}  // namespace quorate::verb
