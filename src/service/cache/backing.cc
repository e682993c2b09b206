// SPDX-License-Identifier: Apache-2.0
#include "service/cache/backing.h"

#include <algorithm>
#include <string>
#include <utility>

#include "base/mutant.h"
#include "coherence/home_store.h"

namespace quorate::service::cache {
namespace {

Fence fence_for(uint64_t fencing_token) {
  if (MUTANT(cache_stores_take_late_writes)) {
    return {};
  }
  return {.domain = kv::kCacheFenceDomain,
          .lock = KeyspaceBacking::kFenceLock,
          .token = Token(coherence::term_of_version(fencing_token).value())};
}

}  // namespace

void KeyspaceBacking::load(const StoreRequest& request, LoadCallback done) {
  const Fence fence = fence_for(request.fencing_token);
  const std::pair partition(request.region.keyspace, request.group);
  if (sent_fence_tokens_[partition] >= fence.token.value()) {
    read(request.region.keyspace, request.key, std::move(done));
    return;
  }
  // An earlier leader may still be writing its cached values back to the keyspace, which would make
  // the value read here stale. So first make the keyspace record this leader's fencing token. The
  // token is attached to a dummy delete, whose condition is never true.
  kv_.write(kv::Delete{.keyspace = request.region.keyspace,
                       .key = request.key,
                       .condition = {kv::WriteCondition::Kind::kVersion, UINT64_MAX}},
            {.fence = fence, .routing = request.region.routing()},
            [this, partition, key = std::string(request.key), token = fence.token.value(),
             done = std::move(done)](const Result<kv::DeleteResult>& removed,
                                     const AnswerOrigin&) mutable {
              const bool is_fence_recorded = removed.ok() ||
                                             removed.status().code() == Code::kNotFound ||
                                             removed.status().code() == Code::kPreconditionFailed;
              if (!is_fence_recorded) {
                done(with_code(removed.status(), Code::kUnavailable), {});
                return;
              }
              sent_fence_tokens_[partition] = token;
              read(partition.first, key, std::move(done));
            });
}

void KeyspaceBacking::read(kv::KeyspaceId keyspace, std::string_view key, LoadCallback done) {
  kv_.get({keyspace, key}, {},
          [this, done = std::move(done)](const Result<kv::GetResult>& found,
                                         const AnswerOrigin&) mutable {
            if (!found.ok()) {
              done(found.status().code() == Code::kNotFound ? Status() : found.status(), {});
              return;
            }
            const Stamp expires = found->item.expires;
            Duration ttl;
            if (expires != Stamp::never()) {
              ttl = std::max(expires - regions_.now(), Duration::millis(1));
            }
            done(Status(), {true, found->item.value, ttl});
          });
}

void KeyspaceBacking::save(const StoreRequest& request, const Value& value, SaveCallback done) {
  const kv::WriteOptions options{.fence = fence_for(request.fencing_token),
                                 .routing = request.region.routing(),
                                 .is_internal = true};
  if (!value.found) {
    kv_.write(kv::Delete{.keyspace = request.region.keyspace, .key = request.key}, options,
              [done = std::move(done)](const Result<kv::DeleteResult>& removed,
                                       const AnswerOrigin&) mutable {
                const bool is_deleted = removed.ok() || removed.status().code() == Code::kNotFound;
                done(is_deleted ? Status() : removed.status(), removed.ok() && removed->count != 0);
              });
    return;
  }
  const kv::Expiration expiration =
      value.ttl == Duration() ? kv::Expiration() : kv::Expiration::with_ttl(value.ttl);
  kv_.write(
      kv::Put{.keyspace = request.region.keyspace,
              .key = request.key,
              .value = value.value,
              .expiration = expiration},
      options,
      [done = std::move(done)](const Result<kv::PutResult>& written, const AnswerOrigin&) mutable {
        done(written.status(), false);
      });
}

}  // namespace quorate::service::cache
