// SPDX-License-Identifier: Apache-2.0
// The verbs of Caches for regions whose values live at their homes.
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "base/hash.h"
#include "service/cache/caches.h"
#include "service/cache/many_reads.h"

namespace quorate::service::cache {
namespace {

using coherence::HomeAnswer;
using coherence::HomeRequest;

bool has_value(const HomeAnswer& answer) { return answer.state == HomeAnswer::State::kValue; }

Entry home_entry(std::string_view key, const HomeAnswer& answer) {
  return has_value(answer) ? Entry{key, answer.value, answer.number, answer.expires}
                           : Entry{.key = key};
}

Duration home_ttl(Duration ttl, const Region& region) {
  return ttl == Duration() ? region.settings.ttl : ttl;
}

// The idempotency key of item `at` of a call. It depends on the value, too: another value under the
// same idempotency key is another write.
CommandKey once(const CallOptions& options, const Region& region, std::string_view key,
                std::string_view value = {}, size_t at = 0) {
  if (options.key.none()) {
    return {};
  }
  std::string text(options.key.name());
  for (const uint64_t number : {uint64_t{region.keyspace.value()}, hash64(value, at)}) {
    text.append(std::to_string(number)).append(" ");
  }
  text.append(key);
  return CommandKey::of(text);
}

// Writes of many keys, until the last one has come back. If only some of them were done, the call
// was neither done nor refused: it may be repeated with its idempotency key.
template <class Answer>
struct Joined {
  Joined(size_t calls, UniqueFunction<void(const Result<Answer>&, const Origin&)> finish)
      : left(calls), done(std::move(finish)) {}

  void arrive(const Status& status, const Origin& origin) {
    is_partly_done = is_partly_done || status.ok();
    failure = status.ok() ? failure : status;
    if (--left != 0) {
      return;
    }
    if (!failure.ok() && is_partly_done) {
      failure =
          recoded(failure, Code::kUnknownOutcome, "some keys were written, and others were not: ");
    }
    done(failure.ok() ? Result<Answer>(answer) : Result<Answer>(failure), origin);
  }

  size_t left;
  Answer answer = {};
  Status failure = {};
  bool is_partly_done = false;
  UniqueFunction<void(const Result<Answer>&, const Origin&)> done;
};

class HomeReads final : public ManyReads, public std::enable_shared_from_this<HomeReads> {
 public:
  using Finish = UniqueFunction<void(const Result<Entries>&, const Origin&)>;
  HomeReads(HomeRegions& homes, const Region& region, const GetMany& verb, Duration timeout,
            Finish done)
      : ManyReads(verb.keys.size()),
        homes_(homes),
        region_(region),
        timeout_(timeout),
        keys_(verb.keys.begin(), verb.keys.end()),
        values_(verb.keys.size()),
        done_(std::move(done)) {
    answer_.entries.resize(keys_.size());
  }

 private:
  void start(size_t at) override {
    homes_.get(homes_.place_of(region_, keys_[at], timeout_),
               [all = shared_from_this(), at](const Status& status, const HomeAnswer& answer,
                                              const Origin& origin) {
                 if (all->add_result(status, answer.value.size())) {
                   Entry entry = home_entry(all->keys_[at], answer);
                   all->values_[at] = entry.value;
                   entry.value = all->values_[at];
                   all->answer_.entries[at] = entry;
                 }
                 all->origin_ = origin;
                 all->ended();
               });
  }
  void finish(const Status& failure) override {
    done_(failure.ok() ? Result<Entries>(answer_) : Result<Entries>(failure), origin_);
  }

  HomeRegions& homes_;
  const Region region_;
  const Duration timeout_;
  const std::vector<std::string> keys_;
  std::vector<std::string> values_;  // which the entries view
  Entries answer_;
  Origin origin_;
  Finish done_;
};

}  // namespace

void Caches::run_at_home(const Get& verb, const Region& region, const CallOptions& options,
                         Done<Get> done) {
  homes_.get(homes_.place_of(region, verb.key, options.timeout),
             [done = std::move(done)](const Status& status, const HomeAnswer& answer,
                                      const Origin& origin) mutable {
               done(!status.ok()        ? Result<Entry>(status)
                    : has_value(answer) ? Result<Entry>(home_entry({}, answer))
                                        : Result<Entry>(Status(Reason::kNoSuchKey)),
                    origin);
             });
}

void Caches::run_at_home(const GetMany& verb, const Region& region, const CallOptions& options,
                         Done<GetMany> done) {
  std::make_shared<HomeReads>(homes_, region, verb, options.timeout, std::move(done))->go_on();
}

void Caches::run_at_home(const Put& verb, const Region& region, const CallOptions& options,
                         Done<Put> done) {
  homes_.write(
      homes_.place_of(region, verb.key, options.timeout),
      {.value = verb.value,
       .ttl = home_ttl(verb.ttl, region),
       .once = once(options, region, verb.key, verb.value)},
      [done = std::move(done)](const Status& status, const HomeAnswer& answer,
                               const Origin& origin) mutable {
        done(status.ok() ? Result<Written>(Written{answer.number}) : Result<Written>(status),
             origin);
      });
}

void Caches::run_at_home(const PutMany& verb, const Region& region, const CallOptions& options,
                         Done<PutMany> done) {
  const auto all = std::make_shared<Joined<Counted>>(verb.items.size(), std::move(done));
  size_t at = 0;
  for (const PutMany::Item& item : verb.items) {
    homes_.write(homes_.place_of(region, item.key, options.timeout),
                 {.value = item.value,
                  .ttl = home_ttl(item.ttl, region),
                  .once = once(options, region, item.key, item.value, at++)},
                 [all](const Status& status, const HomeAnswer& answer, const Origin& origin) {
                   all->answer.count += answer.is_done ? 1 : 0;
                   all->arrive(status, origin);
                 });
  }
}

void Caches::run_at_home(const Delete& verb, const Region& region, const CallOptions& options,
                         Done<Delete> done) {
  const auto all = std::make_shared<Joined<Counted>>(verb.keys.size(), std::move(done));
  for (const std::string_view key : verb.keys) {
    homes_.write(homes_.place_of(region, key, options.timeout),
                 {.removes = true, .once = once(options, region, key)},
                 [all](const Status& status, const HomeAnswer& answer, const Origin& origin) {
                   all->answer.count += answer.count;
                   all->arrive(status, origin);
                 });
  }
}

void Caches::run_at_home(const Cas& verb, const Region& region, const CallOptions& options,
                         Done<Cas> done) {
  using Condition = HomeRequest::Condition;
  homes_.write(homes_.place_of(region, verb.key, options.timeout),
               {.value = verb.value,
                .ttl = home_ttl(verb.ttl, region),
                .condition = verb.version == 0 ? Condition::kAbsent : Condition::kNumber,
                .number = verb.version,
                .once = once(options, region, verb.key, verb.value)},
               [done = std::move(done)](const Status& status, const HomeAnswer& answer,
                                        const Origin& origin) mutable {
                 const Swapped swapped{answer.is_done, answer.is_done ? answer.number : 0};
                 done(status.ok() ? Result<Swapped>(swapped) : Result<Swapped>(status), origin);
               });
}

void Caches::run_at_home(const Store& verb, const Region& region, const CallOptions& options,
                         Done<Store> done) {
  homes_.write(homes_.place_of(region, verb.key, options.timeout),
               {.value = verb.value,
                .ttl = home_ttl(verb.ttl, region),
                .condition = HomeRequest::Condition::kNumber,
                .number = verb.load.value(),
                .once = once(options, region, verb.key, verb.value)},
               [done = std::move(done)](const Status& status, const HomeAnswer& answer,
                                        const Origin& origin) mutable {
                 done(!status.ok() ? Result<Written>(status)
                      : answer.is_done
                          ? Result<Written>(Written{answer.number})
                          : Result<Written>(Status(Code::kPreconditionFailed, kLoadAgain)),
                      origin);
               });
}

void Caches::run_at_home(const Invalidate& verb, const Region& region, const CallOptions& options,
                         Done<Invalidate> done) {
  homes_.sweep(region, {.verb = HomeRequest::Verb::kSweep, .key = verb.prefix}, options.timeout,
               [done = std::move(done)](const Status& status, const HomeAnswer& answer,
                                        const Origin& origin) mutable {
                 done(
                     status.ok() ? Result<Counted>(Counted{answer.count}) : Result<Counted>(status),
                     origin);
               });
}

}  // namespace quorate::service::cache
