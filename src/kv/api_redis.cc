// SPDX-License-Identifier: Apache-2.0
// The part of the Api for the commands of Redis: their rights, and their way to a group.
#include <algorithm>
#include <utility>

#include "kv/api.h"

namespace quorate::kv {

Status Api::permit(const Caller* caller, KeyspaceId keyspace, const redis::Command& command,
                   redis::Arguments arguments) {
  if ((command.flags & redis::kInternal) != 0) {
    return Status(Code::kInvalidArgument, "there is no such command");
  }
  if (caller == nullptr) {
    return Status::success();
  }
  const Caller::Place place{static_cast<uint8_t>(ServiceId::kKv), keyspace.value()};
  redis::KeyUses uses;
  command.add_keys(arguments, uses);
  if ((command.flags & redis::kAllKeys) != 0) {
    uses.push_back({"", command.may_change() ? rights::kWrite : rights::kRead});
  }
  for (const redis::KeyUse& use : uses) {
    if (use.rights != 0 && !caller->may(use.rights, place, use.key)) {
      return not_permitted(*caller, command.name, use.key);
    }
  }
  // Every command needs some grant in the keyspace. A right to a key has already shown one.
  const bool is_stranger =
      std::ranges::all_of(uses, [](const redis::KeyUse& use) { return use.rights == 0; }) &&
      caller->grants_in(place).empty();
  return is_stranger ? not_permitted(*caller, command.name, "") : Status::success();
}

redis::Access Api::access_of(const Caller* caller, KeyspaceId keyspace, uint16_t slot,
                             bool with_grants) const {
  const auto found = partitions_.find(parent_keyspace(keyspace));
  const auto shares =
      found == partitions_.end() ? proposer_.groups() : static_cast<uint32_t>(found->second.size());
  const uint32_t share = share_of_slot(slot, shares);
  redis::Access access{.first_slot = first_slot_of(share, shares),
                       .end_slot = first_slot_of(share + 1, shares)};
  if (caller == nullptr) {
    return access;
  }
  const Caller::Place place{static_cast<uint8_t>(ServiceId::kKv), keyspace.value()};
  access.is_limited = !caller->may(redis::kReadWrite, place, "");
  if (with_grants) {
    access.user = caller->name();
    for (const Caller::Grant* const grant : caller->grants_in(place)) {
      access.grants.push_back({grant->prefix, grant->rights});
    }
  } else if (access.is_limited && caller->may(rights::kRead, place, "")) {
    access.grants.push_back({"", rights::kRead});  // SORT asks for it
  }
  return access;
}

void Api::propose_request(GroupId group, const Request& request, const WriteOptions& options,
                          UniqueFunction<void(const RequestAnswer&, const Origin&)> done) {
  const Operations operations(request);
  run(group, operations.run(), options,
      [decoder = operations.decoder(), done = std::move(done)](const Result<Ran>& ran,
                                                               const Origin& origin) mutable {
        done(ran.ok() ? decoder.decode(*ran) : RequestAnswer(ran.status()), origin);
      });
}

void Api::run_query(GroupId group, const Run& query, const ReadOptions& options, DoneOf<Run> done) {
  if (const auto checked = admit(query, nullptr, done)) {
    ask(group, *checked, options, std::move(done));
  }
}

void Api::listen(GroupId group, const Listen& query, DoneOf<Listen> done) {
  std::string body;
  encode(Query(query), body);
  proposer_.heartbeat({.group = group, .service = ServiceId::kKv, .mode = {}, .body = body},
                      [done = std::move(done)](const Status& status, std::string_view answer,
                                               const Origin& origin) mutable {
                        done(result_of<Settled>(status, answer), origin);
                      });
}

}  // namespace quorate::kv
