// SPDX-License-Identifier: Apache-2.0
#include "service/cache/backing.h"

#include <algorithm>
#include <string>
#include <utility>

#include "base/mutant.h"
#include "coherence/home_store.h"

namespace quorate::service::cache {
namespace {

constexpr std::string_view kWriteBackFence = "quorate-cache-write-back";

Fence fence_for(uint64_t number) {
  if (MUTANT(cache_stores_take_late_writes)) {
    return {};
  }
  return {.domain = kv::kCacheFences,
          .lock = kWriteBackFence,
          .token = Token(coherence::term_of_number(number).value())};
}

}  // namespace

void KeyspaceBacking::load(const StoreRequest& access, Loaded done) {
  const Fence fence = fence_for(access.number);
  const std::pair part(access.region.keyspace, access.group);
  if (raised_[part] >= fence.token.value()) {
    read(access.region.keyspace, access.key, std::move(done));
    return;
  }
  // An earlier leader may still be writing its cached values back to the keyspace, which would make
  // the value read here stale. So first make the keyspace record this leader's fencing token. The
  // token is attached to a dummy delete, whose condition is never true.
  keys_.write(kv::Delete{.keyspace = access.region.keyspace,
                         .key = access.key,
                         .condition = {kv::WriteCondition::Kind::kVersion, UINT64_MAX}},
              {.fence = fence, .routing = access.region.routing()},
              [this, part, key = std::string(access.key), token = fence.token.value(),
               done = std::move(done)](const Result<kv::DeleteResult>& removed,
                                       const AnswerOrigin&) mutable {
                const bool is_answer = removed.ok() || removed.status().code() == Code::kNotFound ||
                                       removed.status().code() == Code::kPreconditionFailed;
                if (!is_answer) {
                  done(recoded(removed.status(), Code::kUnavailable), {});
                  return;
                }
                raised_[part] = token;
                read(part.first, key, std::move(done));
              });
}

void KeyspaceBacking::read(kv::KeyspaceId keyspace, std::string_view key, Loaded done) {
  keys_.get({keyspace, key}, {},
            [this, done = std::move(done)](const Result<kv::GetResult>& found,
                                           const AnswerOrigin&) mutable {
              if (!found.ok()) {
                done(found.status().code() == Code::kNotFound ? Status() : found.status(), {});
                return;
              }
              const Stamp expires = found->item.expires;
              Duration left;
              if (expires != Stamp::never()) {
                left = std::max(expires - regions_.now(), Duration::millis(1));
              }
              done(Status(), {true, found->item.value, left});
            });
}

void KeyspaceBacking::save(const StoreRequest& access, const Value& value, Saved done) {
  const kv::WriteOptions options{
      .fence = fence_for(access.number), .routing = access.region.routing(), .is_internal = true};
  if (!value.found) {
    keys_.write(kv::Delete{.keyspace = access.region.keyspace, .key = access.key}, options,
                [done = std::move(done)](const Result<kv::DeleteResult>& removed,
                                         const AnswerOrigin&) mutable {
                  const bool is_gone = removed.ok() || removed.status().code() == Code::kNotFound;
                  done(is_gone ? Status() : removed.status(), removed.ok() && removed->count != 0);
                });
    return;
  }
  const kv::Expiration lifetime =
      value.left == Duration() ? kv::Expiration() : kv::Expiration::lasting(value.left);
  keys_.write(
      kv::Put{.keyspace = access.region.keyspace,
              .key = access.key,
              .value = value.value,
              .lifetime = lifetime},
      options,
      [done = std::move(done)](const Result<kv::PutResult>& written, const AnswerOrigin&) mutable {
        done(written.status(), false);
      });
}

}  // namespace quorate::service::cache
