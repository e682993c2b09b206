// SPDX-License-Identifier: Apache-2.0
// KeyNeeds: holds what a verb about values needs against what its caller may do with the keys.
#pragma once

#include <string_view>

#include "base/caller.h"
#include "base/status.h"
#include "kv/commands.h"
#include "verb/permit.h"

namespace quorate::service::cache {

class KeyNeeds {
 public:
  // Ok if `caller` is null.
  template <class V>
  [[nodiscard]] static Status permit(const Caller* caller, kv::KeyspaceId keyspace, const V& verb) {
    if (caller == nullptr) {
      return Status::success();
    }
    KeyNeeds needs(*caller, keyspace, V::kVerb.name);
    verb.need(needs);
    return needs.status_;
  }

  void key(int wanted, std::string_view name) {
    note(caller_.may(static_cast<uint8_t>(wanted), place_, name), name);
  }
  void prefix(int wanted, std::string_view begin) {
    note(caller_.may_range(static_cast<uint8_t>(wanted), place_, begin, kv::prefix_end(begin)),
         begin);
  }

 private:
  KeyNeeds(const Caller& caller, kv::KeyspaceId keyspace, std::string_view verb)
      : caller_(caller),
        place_{static_cast<uint8_t>(ServiceId::kKv), keyspace.value()},
        verb_(verb) {}

  void note(bool may, std::string_view name) {
    if (!may && status_.ok()) {
      status_ = not_permitted(caller_, verb_, name);
    }
  }

  const Caller& caller_;
  const Caller::Place place_;
  const std::string_view verb_;
  Status status_;
};

}  // namespace quorate::service::cache
