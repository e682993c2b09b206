// SPDX-License-Identifier: Apache-2.0
#include "service/cache/unlogged_regions.h"

#include <utility>
#include <vector>

#include "coherence/home_store.h"

namespace quorate::service::cache {
namespace {

using coherence::HomeAnswer;
using coherence::HomeRequest;
using KeyState = HomeAnswer::KeyState;
using HomeOperation = HomeRequest::Verb;

// How long a node may keep a key locked (claimed) for one access to the backing store. After that,
// another node may access the key, and the store then rejects late requests of the first node.
constexpr Duration kAccessLease = Duration::seconds(5);

// The maximum number of retries after the backing store has rejected a fencing number as too old.
// The store may track one number for several keys, so an access to a different key can cause such a
// rejection.
constexpr int kStaleFenceRetriesMax = 10;

bool should_retry_fenced(const Status& status, int fence_retries) {
  return status.code() == Code::kPreconditionFailed && fence_retries < kStaleFenceRetriesMax;
}
// The backing store rejects an access (kPreconditionFailed) if it has seen a newer fencing number.
// For a load, the client gets kUnavailable instead, because a load is safe to retry.
Status load_status_for_client(const Status& status) {
  if (status.code() == Code::kPreconditionFailed) {
    return with_code(status, Code::kUnavailable);
  }
  return status;
}

// A write begins by asking the group leader to lock the key. Given the leader's response, returns
// true if there is nothing more to do: the request failed, the write's condition was false, or an
// earlier attempt has already applied the write.
bool is_write_finished(const Status& status, const HomeAnswer& answer) {
  return !status.ok() || !answer.succeeded || answer.state == KeyState::kDuplicate;
}

}  // namespace

UnloggedRegions::KeyLocationRef UnloggedRegions::locate(const Region& region, std::string_view key,
                                                        Duration timeout) const {
  return std::make_shared<const KeyLocation>(
      KeyLocation{region, kv_.group_of(region.keyspace, key), std::string(key), timeout});
}

void UnloggedRegions::send_to_leader(const KeyLocationRef& location, HomeRequest request,
                                     Done done) {
  const Settings& settings = location->region.settings;
  request.region = location->region.keyspace.value();
  request.epoch = location->region.epoch();
  request.key = location->key;
  request.region_options = {settings.entries_max, settings.bytes_max, settings.eviction};
  std::string body;
  coherence::encode(request, body);
  state::Query query;
  query.group = location->group;
  query.service = ServiceId::kCache;
  query.body = body;
  query.timeout = location->timeout;
  if (front_ == nullptr) {
    done(Status(Code::kUnavailable, "this node has no cache"), {},
         AnswerOrigin{location->group, {}, {}, {}});
    return;
  }
  auto decode = [done = std::move(done)](const Status& status, std::string_view bytes,
                                         const AnswerOrigin& origin) mutable {
    const Result<HomeAnswer> answer =
        status.ok()
            ? coherence::decode_home_answer(bytes)
            : Result<HomeAnswer>(is_misrouted(status) ? Status(Reason::kSettingsChanged) : status);
    done(answer.status(), answer.ok() ? *answer : HomeAnswer(), origin);
  };
  if (request.is_write()) {
    front_->write_unlogged(query, std::move(decode));
  } else {
    front_->read({query, coherence::line_of_key(request.region, request.key), request.region},
                 std::move(decode));
  }
}

// ---- reads --------------------------------------------------------------------------------------

void UnloggedRegions::get(const KeyLocationRef& location, Done done) {
  send_to_leader(
      location, {.verb = HomeOperation::kGet},
      [this, location, done = std::move(done)](const Status& status, const HomeAnswer& answer,
                                               const AnswerOrigin& origin) mutable {
        const bool is_known = answer.state == KeyState::kValue || answer.state == KeyState::kAbsent;
        if (!status.ok() || is_known || backing_of(location->region) == nullptr) {
          done(status, answer, origin);
        } else {
          load(location, 0, std::move(done));
        }
      });
}

// Loads the value from the backing store. The key is first claimed (locked) at the group leader, so
// that no other node reads or writes it in the store meanwhile.
void UnloggedRegions::load(const KeyLocationRef& location, int fence_retries, Done done) {
  if (const Status status = backing_of(location->region)->check_ready(location->region);
      !status.ok()) {
    done(status, {}, AnswerOrigin{location->group, {}, {}, {}});
    return;
  }
  send_to_leader(
      location, {.verb = HomeOperation::kClaim, .ttl = kAccessLease, .wait_if_claimed = true},
      [this, location, fence_retries, done = std::move(done)](
          const Status& status, const HomeAnswer& answer, const AnswerOrigin& origin) mutable {
        if (!status.ok() || !answer.succeeded) {
          done(status, answer, origin);
          return;
        }
        const uint64_t claim_token = answer.version;
        // The leader knows that the key was deleted. Do not read the backing store: with write-back
        // caching, the deletion may not have reached the store yet.
        if (answer.state == KeyState::kAbsent) {
          release_claim(location, claim_token);
          done(status, {.state = KeyState::kAbsent}, origin);
          return;
        }
        backing_of(location->region)
            ->load({location->region, location->group, location->key, claim_token},
                   [this, location, fence_retries, claim_token, origin, alive = lifetime_.observe(),
                    done = std::move(done)](const Status& load_status,
                                            const BackingStore::Value& value) mutable {
                     if (!alive) {
                       done(load_status, {}, origin);
                       return;
                     }
                     if (!load_status.ok() || !value.found) {
                       release_claim(location, claim_token);
                       if (should_retry_fenced(load_status, fence_retries)) {
                         return load(location, fence_retries + 1, std::move(done));
                       }
                       done(load_status_for_client(load_status), {.state = KeyState::kAbsent},
                            origin);
                       return;
                     }
                     // Other programs may write to the store, so this copy expires after the
                     // region's TTL.
                     const Duration ttl = location->region.settings.ttl;
                     const bool is_region_ttl_shorter =
                         ttl != Duration() && (value.ttl == Duration() || ttl < value.ttl);
                     cache_at_leader(location,
                                     {.value = value.value,
                                      .ttl = is_region_ttl_shorter ? ttl : value.ttl,
                                      .is_from_backing_store = true},
                                     claim_token, std::move(done));
                   });
      });
}

// Caches a value at the group leader after it was read from or written to the backing store, and
// releases this node's lock (`claim_token`) on the key. A failure to cache the value is normally
// reported as success, because readers will find the value in the store. The exception is a failure
// due to changed region settings, because readers may now use a different store.
void UnloggedRegions::cache_at_leader(const KeyLocationRef& location, const Write& write,
                                      uint64_t claim_token, Done done) {
  send_to_leader(
      location,
      {.verb = HomeOperation::kPut,
       .value = write.value,
       .ttl = write.ttl,
       .condition = HomeRequest::Condition::kVersion,
       .expected_version = claim_token,
       .write_id = write.write_id},
      [value = std::string(write.value), is_from_backing_store = write.is_from_backing_store,
       claim_token, done = std::move(done)](const Status& status, const HomeAnswer& put_answer,
                                            const AnswerOrigin& origin) mutable {
        if (is_misrouted(status)) {
          return done(is_from_backing_store ? status : with_code(status, Code::kUnknownOutcome), {},
                      origin);
        }
        const bool is_cached = status.ok() && put_answer.succeeded;
        done(Status(),
             {.state = KeyState::kValue,
              .succeeded = true,
              .version = is_cached ? put_answer.version : claim_token,
              .expires_at = is_cached ? put_answer.expires_at : Stamp::never(),
              .value = value},
             origin);
      });
}

// ---- writes -------------------------------------------------------------------------------------

void UnloggedRegions::write(const KeyLocationRef& location, const Write& write, Done done) {
  const Settings& settings = location->region.settings;
  const bool has_store = backing_of(location->region) != nullptr;
  if (has_store && write.condition == HomeRequest::Condition::kAbsent) {
    put_if_absent(location, write, std::move(done));
  } else if (has_store && settings.write_back_delay == Duration()) {
    write_through(location, write, std::move(done));
  } else if (has_store && write.is_delete) {
    // A delete must report whether the key had a value. Read the key first, because only the
    // backing store knows that if the key is not cached.
    get(location, [this, location, write = write, done = std::move(done)](
                      const Status& status, const HomeAnswer& found,
                      const AnswerOrigin& origin) mutable {
      // If the key has no value, there is nothing to delete. But if this is a retry (nonzero
      // `age`), the first attempt may have deleted the value, and only the leader knows that.
      if (!status.ok() || (found.state != KeyState::kValue && write.write_id.age == Duration())) {
        done(status, {.succeeded = status.ok()}, origin);
      } else {
        write_to_leader(location, write, std::move(done));
      }
    });
  } else {
    write_to_leader(location, write, std::move(done));
  }
}

void UnloggedRegions::write_to_leader(const KeyLocationRef& location, const Write& write,
                                      Done done) {
  const bool has_store = backing_of(location->region) != nullptr;
  send_to_leader(location,
                 {.verb = write.is_delete ? HomeOperation::kRemove : HomeOperation::kPut,
                  .value = write.value,
                  .ttl = write.ttl,
                  .condition = write.condition,
                  .expected_version = write.expected_version,
                  .write_back_region =
                      has_store ? std::string_view(location->region.name) : std::string_view(),
                  .write_id = write.write_id},
                 std::move(done));
}

// Writes only if the key has no value, neither at the group leader nor in the backing store. The
// key is claimed (locked) first, so that no other node can write it between the check and the
// write.
void UnloggedRegions::put_if_absent(const KeyLocationRef& location, const Write& write, Done done) {
  send_to_leader(
      location,
      {.verb = HomeOperation::kClaim,
       .ttl = kAccessLease,
       .wait_if_claimed = true,
       .write_id = write.write_id},
      [this, location, write = write, value = std::string(write.value), done = std::move(done)](
          const Status& status, const HomeAnswer& answer, const AnswerOrigin& origin) mutable {
        if (is_write_finished(status, answer)) {
          done(status, answer, origin);
          return;
        }
        write.condition = HomeRequest::Condition::kVersion;
        write.expected_version = answer.version;
        write.value = value;
        // If the leader knows that the key was deleted, the backing store need not be checked.
        if (answer.state == KeyState::kAbsent) {
          this->write(location, write, std::move(done));
        } else {
          put_if_absent_claimed(location, write, std::move(done));
        }
      });
}

void UnloggedRegions::put_if_absent_claimed(const KeyLocationRef& location, const Write& write,
                                            Done done) {
  backing_of(location->region)
      ->load({location->region, location->group, location->key, write.expected_version},
             [this, location, write = write, value = std::string(write.value),
              alive = lifetime_.observe(), done = std::move(done)](
                 const Status& status, const BackingStore::Value& found) mutable {
               if (!alive) {
                 done(status, {}, AnswerOrigin{location->group, {}, {}, {}});
                 return;
               }
               write.value = value;
               if (status.ok() && !found.found) {
                 this->write(location, write, std::move(done));
                 return;
               }
               release_claim(location, write.expected_version);
               if (should_retry_fenced(status, write.fence_retries)) {
                 ++write.fence_retries;
                 write.condition = HomeRequest::Condition::kAbsent;
                 return put_if_absent(location, write, std::move(done));
               }
               done(load_status_for_client(status), {.state = KeyState::kValue},
                    AnswerOrigin{location->group, {}, {}, {}});
             });
}

void UnloggedRegions::write_through(const KeyLocationRef& location, const Write& write, Done done) {
  // Fail early if the backing store is unreachable. Otherwise, locking the key below would make all
  // nodes drop their cached copies for a write that cannot succeed.
  if (const Status status = backing_of(location->region)->check_ready(location->region);
      !status.ok()) {
    done(status, {}, AnswerOrigin{location->group, {}, {}, {}});
    return;
  }
  send_to_leader(
      location,
      {.verb = HomeOperation::kForceClaim,
       .ttl = kAccessLease,
       .condition = write.condition,
       .expected_version = write.expected_version,
       .wait_if_claimed = true,
       .write_id = write.write_id},
      [this, location, write = write, value = std::string(write.value), done = std::move(done)](
          const Status& status, const HomeAnswer& answer, const AnswerOrigin& origin) mutable {
        write.value = value;
        if (is_write_finished(status, answer)) {
          done(status, answer, origin);
        } else {
          write_through_claimed(location, write, answer.version, std::move(done));
        }
      });
}

void UnloggedRegions::write_through_claimed(const KeyLocationRef& location, const Write& write,
                                            uint64_t claim_token, Done done) {
  backing_of(location->region)
      ->save({location->region, location->group, location->key, claim_token},
             {!write.is_delete, write.value, write.ttl},
             [this, location, write = write, value = std::string(write.value), claim_token,
              alive = lifetime_.observe(),
              done = std::move(done)](const Status& status, bool existed) mutable {
               if (!alive) {
                 done(status, {}, AnswerOrigin{location->group, {}, {}, {}});
                 return;
               }
               write.value = value;
               if (status.ok() && !write.is_delete) {
                 cache_at_leader(location, write, claim_token, std::move(done));
                 return;
               }
               if (should_retry_fenced(status, write.fence_retries)) {
                 ++write.fence_retries;
                 return retry_write_through(location, write, claim_token, std::move(done));
               }
               // Unlock the key after a delete or a failed write. After kUnavailable the store is
               // unchanged, so the value that the leader had cached before is still valid. In all
               // other cases the leader drops the key, and the next read loads it from the store.
               const bool is_unchanged = status.code() == Code::kUnavailable;
               end_claim(location, is_unchanged ? HomeOperation::kRestore : HomeOperation::kRemove,
                         claim_token, status.ok() ? write.write_id : coherence::WriteId());
               done(status,
                    {.succeeded = status.ok(),
                     .version = claim_token,
                     .removed_count = existed ? uint64_t{1} : 0},
                    AnswerOrigin{location->group, {}, {}, {}});
             });
}

// Called when the backing store has rejected a write because it has seen a newer fencing number,
// possibly for another key. If this node still holds its lock (`claim_token`) on the key, the write
// is retried with a new number. If the lock is lost, a later access has superseded the write.
void UnloggedRegions::retry_write_through(const KeyLocationRef& location, const Write& write,
                                          uint64_t claim_token, Done done) {
  send_to_leader(
      location,
      {.verb = HomeOperation::kForceClaim,
       .ttl = kAccessLease,
       .condition = HomeRequest::Condition::kVersion,
       .expected_version = claim_token,
       .write_id = write.write_id},
      [this, location, write = write, value = std::string(write.value), done = std::move(done)](
          const Status& status, const HomeAnswer& answer, const AnswerOrigin& origin) mutable {
        write.value = value;
        if (!is_write_finished(status, answer)) {
          return write_through_claimed(location, write, answer.version, std::move(done));
        }
        // The backing store has rejected the write, so it certainly had no effect.
        if (status.ok()) {
          done(Status(Code::kPreconditionFailed,
                      "a later access to the key has superseded this write"),
               {}, origin);
        } else {
          done(with_code(status, Code::kUnavailable), {}, origin);
        }
      });
}

// ---- claims -------------------------------------------------------------------------------------

void UnloggedRegions::claim_load(const KeyLocationRef& location, Duration lease, Done done) {
  send_to_leader(location, {.verb = HomeOperation::kLoad, .ttl = lease}, std::move(done));
}

void UnloggedRegions::release_claim(const KeyLocationRef& location, uint64_t claim_token) {
  end_claim(location, HomeOperation::kRemove, claim_token);
}

void UnloggedRegions::end_claim(const KeyLocationRef& location, HomeRequest::Verb verb,
                                uint64_t claim_token, const coherence::WriteId& write_id) {
  send_to_leader(location,
                 {.verb = verb,
                  .condition = HomeRequest::Condition::kVersion,
                  .expected_version = claim_token,
                  .write_id = write_id},
                 [](const Status&, const HomeAnswer&, const AnswerOrigin&) {});
}

void UnloggedRegions::sweep_all_groups(const Region& region, const HomeRequest& request,
                                       Duration timeout, Done done) {
  const std::string_view prefix = request.key;
  struct InvalidationSweep {
    size_t pending_groups = 0;
    uint64_t count = 0;
    Status failure = {};
    Done done;
    UniqueFunction<void(const KeyLocationRef&)> step;
  };
  const std::vector<GroupId> groups =
      kv_.groups_of(region.keyspace, {prefix, kv::prefix_end(prefix)});
  const auto sweep = std::make_shared<InvalidationSweep>();
  sweep->pending_groups = groups.size();
  sweep->done = std::move(done);
  // `step` holds only a weak pointer to its own InvalidationSweep, to avoid a reference cycle.
  sweep->step = [this, weak = std::weak_ptr<InvalidationSweep>(sweep), verb = request.verb,
                 wait_if_claimed = request.wait_if_claimed](const KeyLocationRef& location) {
    send_to_leader(location, {.verb = verb, .wait_if_claimed = wait_if_claimed},
                   [location, sweep = weak.lock()](const Status& status, const HomeAnswer& answer,
                                                   const AnswerOrigin& origin) {
                     sweep->count += answer.removed_count;
                     if (!status.ok()) {
                       sweep->failure = status;
                     }
                     if (status.ok() && !answer.succeeded) {
                       sweep->step(location);
                     } else if (--sweep->pending_groups == 0) {
                       sweep->done(sweep->failure,
                                   {.succeeded = true, .removed_count = sweep->count}, origin);
                     }
                   });
  };
  for (const GroupId group : groups) {
    sweep->step(std::make_shared<const KeyLocation>(
        KeyLocation{region, group, std::string(prefix), timeout}));
  }
}

}  // namespace quorate::service::cache
