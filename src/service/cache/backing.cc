// SPDX-License-Identifier: Apache-2.0
#include "service/cache/backing.h"

#include <algorithm>
#include <string>
#include <utility>

#include "base/format.h"
#include "base/mutant.h"

namespace quorate::service::cache {
namespace {

std::string lock_name_of(GroupId group) { return "cache-" + std::to_string(group.value()); }

kv::WriteOptions fenced_options(std::string_view lock, uint64_t fencing_token) {
  if (MUTANT(cache_stores_take_late_writes)) {  // [19]
    return {.is_internal = true};
  }
  return {.fence = {kv::kCacheFenceDomain, lock, Token(fencing_token)}, .is_internal = true};
}

}  // namespace

Result<kv::KeyspaceId> KeyspaceBacking::find_keyspace(const Region& region) {
  const std::string& name = region.settings.backing_keyspace;
  const std::optional<kv::KeyspaceId> keyspace = keyspaces_.resolve_locally(name);
  if (!keyspace.has_value()) {
    return Status(
        Code::kUnavailable,
        str_format("the backing keyspace '{}' is missing, or its settings are changing", name));
  }
  return *keyspace;
}

void KeyspaceBacking::load(const StoreRequest& request, LoadCallback done) {
  const Result<kv::KeyspaceId> keyspace = find_keyspace(request.region);
  if (!keyspace.ok()) {
    return done(keyspace.status(), {});
  }
  const std::tuple partition(*keyspace, kv_.group_of(*keyspace, request.key), request.group);
  if (recorded_tokens_[partition] >= request.fencing_token) {
    return read(*keyspace, request.key, std::move(done));
  }
  // A former leader may still be saving, which would make the value stale. So the keyspace first
  // records this leader's token, by a write whose condition is never true.
  kv_.write(
      kv::Delete{.keyspace = *keyspace,
                 .key = request.key,
                 .condition = {kv::WriteCondition::Kind::kVersion, UINT64_MAX}},
      fenced_options(lock_name_of(request.group), request.fencing_token),
      lifetime_.guard([this, partition, key = std::string(request.key),
                       token = request.fencing_token, done = std::move(done)](
                          const Result<kv::DeleteResult>& removed, const AnswerOrigin&) mutable {
        if (!removed.ok() && removed.status().code() != Code::kPreconditionFailed) {
          return done(removed.status(), {});
        }
        recorded_tokens_[partition] = std::max(recorded_tokens_[partition], token);
        read(std::get<kv::KeyspaceId>(partition), key, std::move(done));
      }));
}

// A follower read is linearizable, and leaves no copy that the next save would have to invalidate.
void KeyspaceBacking::read(kv::KeyspaceId keyspace, std::string_view key, LoadCallback done) {
  kv_.get(
      {keyspace, key}, {.mode = {Consistency::kFollower, {}}},
      lifetime_.guard([this, done = std::move(done)](const Result<kv::GetResult>& found,
                                                     const AnswerOrigin&) mutable {
        if (!found.ok()) {
          const bool is_absent = found.status().reason() == Reason::kNoSuchKey;
          return done(is_absent ? Status() : found.status(), {});
        }
        Duration ttl;
        if (found->item.expires != Stamp::never()) {
          ttl = Duration::millis(std::clamp<int64_t>(
              found->item.expires.millis() - regions_.now().millis(), 1, limits::kTtlMillisMax));
        }
        done(Status(), {true, found->item.value, ttl});
      }));
}

void KeyspaceBacking::save(const StoreRequest& request, const Value& value, SaveCallback done) {
  const Result<kv::KeyspaceId> keyspace = find_keyspace(request.region);
  if (!keyspace.ok()) {
    return done(keyspace.status());
  }
  const std::string lock = lock_name_of(request.group);
  const kv::WriteOptions options = fenced_options(lock, request.fencing_token);
  auto on_answer = [done = std::move(done)](const auto& answer, const AnswerOrigin&) mutable {
    done(answer.status().reason() == Reason::kNoSuchKey ? Status() : answer.status());
  };
  if (!value.found) {
    return kv_.write(kv::Delete{.keyspace = *keyspace, .key = request.key}, options,
                     std::move(on_answer));
  }
  kv::Put put{*keyspace, request.key, value.value, expiration_after(value.ttl)};
  // A node with a skewed clock refuses absolute times.
  if (value.ttl != Duration() && !kv_.proposer().is_clock_skewed()) {
    put.expiration = kv::Expiration::until(regions_.now() + value.ttl);
  }
  kv_.write(put, options, std::move(on_answer));
}

}  // namespace quorate::service::cache
