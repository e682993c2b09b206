// SPDX-License-Identifier: Apache-2.0
#include "service/cache/unlogged_regions.h"

#include <utility>
#include <vector>

#include "coherence/home_store.h"

namespace quorate::service::cache {
namespace {

using coherence::HomeAnswer;
using coherence::HomeRequest;
using Known = HomeAnswer::KeyState;
using Step = HomeRequest::Verb;

// How long a node may keep a key locked (claimed) for one access to the backing store. After that,
// another node may access the key, and the store then rejects late requests of the first node.
constexpr Duration kAccessLease = Duration::seconds(5);

// The maximum number of retries after the backing store has rejected a fencing number as too old.
// The store may track one number for several keys, so an access to a different key can cause such a
// rejection.
constexpr int kOvertakenMax = 10;

bool is_late(const Status& status, int overtaken) {
  return status.code() == Code::kPreconditionFailed && overtaken < kOvertakenMax;
}
// The backing store rejects an access (kPreconditionFailed) if it has seen a newer fencing number.
// For a load, the client gets kUnavailable instead, because a load is safe to retry.
Status outcome_of_load(const Status& status) {
  if (status.code() == Code::kPreconditionFailed) {
    return recoded(status, Code::kUnavailable);
  }
  return status;
}

// A write begins by asking the group leader to lock the key. Given the leader's response, returns
// true if there is nothing more to do: the request failed, the write's condition was false, or an
// earlier attempt has already applied the write.
bool is_over(const Status& status, const HomeAnswer& answer) {
  return !status.ok() || !answer.is_done || answer.state == Known::kRepeated;
}

}  // namespace

UnloggedRegions::KeyLocationRef UnloggedRegions::place_of(const Region& region,
                                                          std::string_view key,
                                                          Duration timeout) const {
  return std::make_shared<const KeyLocation>(
      KeyLocation{region, keys_.group_of(region.keyspace, key), std::string(key), timeout});
}

void UnloggedRegions::ask(const KeyLocationRef& location, HomeRequest request, Done done) {
  const Settings& settings = location->region.settings;
  request.region = location->region.keyspace.value();
  request.epoch = location->region.epoch();
  request.key = location->key;
  request.room = {settings.entries_max, settings.bytes_max, settings.eviction};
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
  if (request.changes()) {
    front_->change(query, std::move(decode));
  } else {
    front_->read({query, coherence::line_of_key(request.region, request.key), request.region},
                 std::move(decode));
  }
}

// ---- reads --------------------------------------------------------------------------------------

void UnloggedRegions::get(const KeyLocationRef& location, Done done) {
  ask(location, {.verb = Step::kGet},
      [this, location, done = std::move(done)](const Status& status, const HomeAnswer& answer,
                                               const AnswerOrigin& origin) mutable {
        const bool is_known = answer.state == Known::kValue || answer.state == Known::kAbsent;
        if (!status.ok() || is_known || backing_of(location->region) == nullptr) {
          done(status, answer, origin);
        } else {
          load(location, 0, std::move(done));
        }
      });
}

// Loads the value from the backing store. The key is first claimed (locked) at the group leader, so
// that no other node reads or writes it in the store meanwhile.
void UnloggedRegions::load(const KeyLocationRef& location, int overtaken, Done done) {
  if (const Status status = backing_of(location->region)->ready(location->region); !status.ok()) {
    done(status, {}, AnswerOrigin{location->group, {}, {}, {}});
    return;
  }
  ask(location, {.verb = Step::kClaim, .ttl = kAccessLease, .waits = true},
      [this, location, overtaken, done = std::move(done)](
          const Status& status, const HomeAnswer& answer, const AnswerOrigin& origin) mutable {
        if (!status.ok() || !answer.is_done) {
          done(status, answer, origin);
          return;
        }
        const uint64_t claim = answer.number;
        // The leader knows that the key was deleted. Do not read the backing store: with write-back
        // caching, the deletion may not have reached the store yet.
        if (answer.state == Known::kAbsent) {
          release(location, claim);
          done(status, {.state = Known::kAbsent}, origin);
          return;
        }
        backing_of(location->region)
            ->load({location->region, location->group, location->key, claim},
                   [this, location, overtaken, claim, origin, alive = lifetime_.observe(),
                    done = std::move(done)](const Status& loaded,
                                            const BackingStore::Value& value) mutable {
                     if (!alive) {
                       done(loaded, {}, origin);
                       return;
                     }
                     if (!loaded.ok() || !value.found) {
                       release(location, claim);
                       if (is_late(loaded, overtaken)) {
                         return load(location, overtaken + 1, std::move(done));
                       }
                       done(outcome_of_load(loaded), {.state = Known::kAbsent}, origin);
                       return;
                     }
                     // Other programs may write to the store, so this copy expires after the
                     // region's TTL.
                     const Duration ttl = location->region.settings.ttl;
                     const bool is_shorter =
                         ttl != Duration() && (value.left == Duration() || ttl < value.left);
                     keep(location,
                          {.value = value.value,
                           .ttl = is_shorter ? ttl : value.left,
                           .is_loaded = true},
                          claim, std::move(done));
                   });
      });
}

// Caches a value at the group leader after it was read from or written to the backing store, and
// releases this node's lock (`claim`) on the key. A failure to cache the value is normally reported
// as success, because readers will find the value in the store. The exception is a failure due to
// changed region settings, because readers may now use a different store.
void UnloggedRegions::keep(const KeyLocationRef& location, const Write& write, uint64_t claim,
                           Done done) {
  ask(location,
      {.verb = Step::kPut,
       .value = write.value,
       .ttl = write.ttl,
       .condition = HomeRequest::Condition::kNumber,
       .number = claim,
       .once = write.once},
      [value = std::string(write.value), is_loaded = write.is_loaded, claim,
       done = std::move(done)](const Status& status, const HomeAnswer& kept,
                               const AnswerOrigin& origin) mutable {
        if (is_misrouted(status)) {
          return done(is_loaded ? status : recoded(status, Code::kUnknownOutcome), {}, origin);
        }
        const bool is_kept = status.ok() && kept.is_done;
        done(Status(),
             {.state = Known::kValue,
              .is_done = true,
              .number = is_kept ? kept.number : claim,
              .expires = is_kept ? kept.expires : Stamp::never(),
              .value = value},
             origin);
      });
}

// ---- writes -------------------------------------------------------------------------------------

void UnloggedRegions::write(const KeyLocationRef& location, const Write& write, Done done) {
  const Settings& settings = location->region.settings;
  const bool has_store = backing_of(location->region) != nullptr;
  if (has_store && write.condition == HomeRequest::Condition::kAbsent) {
    create(location, write, std::move(done));
  } else if (has_store && settings.write_back == Duration()) {
    save(location, write, std::move(done));
  } else if (has_store && write.removes) {
    // A delete must report whether the key had a value. Read the key first, because only the
    // backing store knows that if the key is not cached.
    get(location,
        [this, location, write = write, done = std::move(done)](
            const Status& status, const HomeAnswer& found, const AnswerOrigin& origin) mutable {
          // If the key has no value, there is nothing to delete. But if this is a retry (nonzero
          // `age`), the first attempt may have deleted the value, and only the leader knows that.
          if (!status.ok() || (found.state != Known::kValue && write.once.age == Duration())) {
            done(status, {.is_done = status.ok()}, origin);
          } else {
            write_home(location, write, std::move(done));
          }
        });
  } else {
    write_home(location, write, std::move(done));
  }
}

void UnloggedRegions::write_home(const KeyLocationRef& location, const Write& write, Done done) {
  const bool has_store = backing_of(location->region) != nullptr;
  ask(location,
      {.verb = write.removes ? Step::kRemove : Step::kPut,
       .value = write.value,
       .ttl = write.ttl,
       .condition = write.condition,
       .number = write.number,
       .unsaved_of = has_store ? std::string_view(location->region.name) : std::string_view(),
       .once = write.once},
      std::move(done));
}

// Writes only if the key has no value, neither at the group leader nor in the backing store. The
// key is claimed (locked) first, so that no other node can write it between the check and the
// write.
void UnloggedRegions::create(const KeyLocationRef& location, const Write& write, Done done) {
  ask(location, {.verb = Step::kClaim, .ttl = kAccessLease, .waits = true, .once = write.once},
      [this, location, write = write, value = std::string(write.value), done = std::move(done)](
          const Status& status, const HomeAnswer& answer, const AnswerOrigin& origin) mutable {
        if (is_over(status, answer)) {
          done(status, answer, origin);
          return;
        }
        write.condition = HomeRequest::Condition::kNumber;
        write.number = answer.number;
        write.value = value;
        // If the leader knows that the key was deleted, the backing store need not be checked.
        if (answer.state == Known::kAbsent) {
          this->write(location, write, std::move(done));
        } else {
          create_claimed(location, write, std::move(done));
        }
      });
}

void UnloggedRegions::create_claimed(const KeyLocationRef& location, const Write& write,
                                     Done done) {
  backing_of(location->region)
      ->load({location->region, location->group, location->key, write.number},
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
               release(location, write.number);
               if (is_late(status, write.overtaken)) {
                 ++write.overtaken;
                 write.condition = HomeRequest::Condition::kAbsent;
                 return create(location, write, std::move(done));
               }
               done(outcome_of_load(status), {.state = Known::kValue},
                    AnswerOrigin{location->group, {}, {}, {}});
             });
}

void UnloggedRegions::save(const KeyLocationRef& location, const Write& write, Done done) {
  // Fail early if the backing store is unreachable. Otherwise, locking the key below would make all
  // nodes drop their cached copies for a write that cannot succeed.
  if (const Status status = backing_of(location->region)->ready(location->region); !status.ok()) {
    done(status, {}, AnswerOrigin{location->group, {}, {}, {}});
    return;
  }
  ask(location,
      {.verb = Step::kForceClaim,
       .ttl = kAccessLease,
       .condition = write.condition,
       .number = write.number,
       .waits = true,
       .once = write.once},
      [this, location, write = write, value = std::string(write.value), done = std::move(done)](
          const Status& status, const HomeAnswer& answer, const AnswerOrigin& origin) mutable {
        write.value = value;
        if (is_over(status, answer)) {
          done(status, answer, origin);
        } else {
          save_claimed(location, write, answer.number, std::move(done));
        }
      });
}

void UnloggedRegions::save_claimed(const KeyLocationRef& location, const Write& write,
                                   uint64_t claim, Done done) {
  backing_of(location->region)
      ->save({location->region, location->group, location->key, claim},
             {!write.removes, write.value, write.ttl},
             [this, location, write = write, value = std::string(write.value), claim,
              alive = lifetime_.observe(),
              done = std::move(done)](const Status& status, bool existed) mutable {
               if (!alive) {
                 done(status, {}, AnswerOrigin{location->group, {}, {}, {}});
                 return;
               }
               write.value = value;
               if (status.ok() && !write.removes) {
                 keep(location, write, claim, std::move(done));
                 return;
               }
               if (is_late(status, write.overtaken)) {
                 ++write.overtaken;
                 return save_again(location, write, claim, std::move(done));
               }
               // Unlock the key after a delete or a failed write. After kUnavailable the store is
               // unchanged, so the value that the leader had cached before is still valid. In all
               // other cases the leader drops the key, and the next read loads it from the store.
               const bool is_unchanged = status.code() == Code::kUnavailable;
               end_claim(location, is_unchanged ? Step::kRestore : Step::kRemove, claim,
                         status.ok() ? write.once : coherence::WriteId());
               done(status,
                    {.is_done = status.ok(), .number = claim, .count = existed ? uint64_t{1} : 0},
                    AnswerOrigin{location->group, {}, {}, {}});
             });
}

// Called when the backing store has rejected a write because it has seen a newer fencing number,
// possibly for another key. If this node still holds its lock (`claim`) on the key, the write is
// retried with a new number. If the lock is lost, a later access has superseded the write.
void UnloggedRegions::save_again(const KeyLocationRef& location, const Write& write, uint64_t claim,
                                 Done done) {
  ask(location,
      {.verb = Step::kForceClaim,
       .ttl = kAccessLease,
       .condition = HomeRequest::Condition::kNumber,
       .number = claim,
       .once = write.once},
      [this, location, write = write, value = std::string(write.value), done = std::move(done)](
          const Status& status, const HomeAnswer& answer, const AnswerOrigin& origin) mutable {
        write.value = value;
        if (!is_over(status, answer)) {
          return save_claimed(location, write, answer.number, std::move(done));
        }
        // The backing store has rejected the write, so it certainly had no effect.
        if (status.ok()) {
          done(Status(Code::kPreconditionFailed,
                      "a later access to the key has superseded this write"),
               {}, origin);
        } else {
          done(recoded(status, Code::kUnavailable), {}, origin);
        }
      });
}

// ---- claims -------------------------------------------------------------------------------------

void UnloggedRegions::claim(const KeyLocationRef& location, Duration lease, Done done) {
  ask(location, {.verb = Step::kLoad, .ttl = lease}, std::move(done));
}

void UnloggedRegions::release(const KeyLocationRef& location, uint64_t claim) {
  end_claim(location, Step::kRemove, claim);
}

void UnloggedRegions::end_claim(const KeyLocationRef& location, HomeRequest::Verb how,
                                uint64_t claim, const coherence::WriteId& once) {
  ask(location,
      {.verb = how, .condition = HomeRequest::Condition::kNumber, .number = claim, .once = once},
      [](const Status&, const HomeAnswer&, const AnswerOrigin&) {});
}

void UnloggedRegions::sweep(const Region& region, const HomeRequest& request, Duration timeout,
                            Done done) {
  const std::string_view prefix = request.key;
  struct InvalidationSweep {
    size_t left = 0;
    uint64_t count = 0;
    Status failure = {};
    Done done;
    UniqueFunction<void(const KeyLocationRef&)> step;
  };
  const std::vector<GroupId> groups =
      keys_.groups_of(region.keyspace, {prefix, kv::prefix_end(prefix)});
  const auto all = std::make_shared<InvalidationSweep>();
  all->left = groups.size();
  all->done = std::move(done);
  // `step` holds only a weak pointer to its own InvalidationSweep, to avoid a reference cycle.
  all->step = [this, weak = std::weak_ptr<InvalidationSweep>(all), verb = request.verb,
               waits = request.waits](const KeyLocationRef& location) {
    ask(location, {.verb = verb, .waits = waits},
        [location, all = weak.lock()](const Status& status, const HomeAnswer& answer,
                                      const AnswerOrigin& origin) {
          all->count += answer.count;
          if (!status.ok()) {
            all->failure = status;
          }
          if (status.ok() && !answer.is_done) {
            all->step(location);
          } else if (--all->left == 0) {
            all->done(all->failure, {.is_done = true, .count = all->count}, origin);
          }
        });
  };
  for (const GroupId group : groups) {
    all->step(std::make_shared<const KeyLocation>(
        KeyLocation{region, group, std::string(prefix), timeout}));
  }
}

}  // namespace quorate::service::cache
