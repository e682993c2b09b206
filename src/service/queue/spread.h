// SPDX-License-Identifier: Apache-2.0
// Spread: calls about queues with partitions, as commands to the groups that have them.
//
//   produce                 a share to each partition that a message goes to, all at once
//   ack, nack, extend       likewise, by the numbers of the messages
//   consume                 one partition after the other, beginning with another one each time;
//                           a client that waits does so for all of them
//   set, purge, redrive     one partition after the other; the first decides whether it may be
//   drop                    twice, the last one first, so that an unfinished removal can be
//                           repeated
//   info, peek, partitions  all of them, as one answer
//   other commands          refused: they are not in Partitioned::Op
//
// This node knows how many partitions a queue has from its replica of the group in which the name
// lives, or else asks that group once. A command that is wrong about the number is refused by the
// group (Repartitioned). A fence cannot guard several groups at once, so it is refused.
#pragma once

#include <algorithm>
#include <concepts>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/limits.h"
#include "base/mutant.h"
#include "service/queue/partition_verbs.h"
#include "verb/bytes.h"
#include "verb/call.h"
#include "verb/check.h"
#include "verb/waiters.h"

namespace quorate::service::queue {

[[nodiscard]] inline Configure configure_as(std::string_view queue, const Settings& settings) {
  return {.queue = queue,
          .lease = settings.lease,
          .deliveries_max = settings.deliveries_max,
          .ttl = settings.ttl,
          .dedup_window = settings.dedup_window,
          .messages_max = settings.messages_max,
          .bytes_max = settings.bytes_max,
          .drops_oldest = settings.drops_oldest,
          .paused = settings.is_paused};
}
[[nodiscard]] inline Status no_fence() {
  return Status(Code::kInvalidArgument, "a fence cannot guard a queue with partitions");
}
[[nodiscard]] inline Status not_spread(std::string_view verb) {
  return Status(Code::kInvalidArgument,
                "'" + std::string(verb) + "' does not work on a queue with partitions");
}

template <class Api>
class Spread {
 public:
  Spread(Api& api, Proposer& proposer) : api_(api), proposer_(proposer) {}

  // False: the call is none of ours. Else `done` is taken, and `waiting` is what give_up() takes.
  template <class V>
  [[nodiscard]] bool try_route(Checked<V> checked, const CallOptions& options, DoneOf<V>& done,
                               uint64_t& waiting);
  // After an attempt of a waiting client has failed. True: the queue has another number of
  // partitions than when it began to wait, and the client waits for those from now on.
  template <class Kept>
  [[nodiscard]] bool change(uint64_t wait, const std::shared_ptr<Kept>& kept);
  // Only the group in which the name lives knows the number; without a queue there it is one.
  void learn(const Repartitioned& refusal, GroupId from) {
    if (from == api_.group_of(refusal.queue)) {
      learn(std::string(refusal.queue), std::max<uint64_t>(refusal.partitions, 1));
    } else if (const auto found = learned_.find(refusal.queue); found != learned_.end()) {
      learned_.erase(found);
    }
  }

 private:
  template <class V>
  using Joined = std::vector<Result<typename V::Answer>>;
  template <class V>
  struct Gathered;
  template <class V>
  struct Round;

  [[nodiscard]] std::optional<uint64_t> known_partitions(std::string_view queue) const;
  void learn(std::string queue, uint64_t partitions);
  template <class V>
  void ask(const V& verb, const CallOptions& options, DoneOf<V> done);

  template <class V>
  uint64_t call(const V& verb, uint64_t partitions, const CallOptions& options, DoneOf<V> done);
  template <class V>
  void configure(const V& verb, uint64_t partitions, const CallOptions& options, DoneOf<V> done);
  template <class V>
  [[nodiscard]] std::vector<Share<V>> shares_of(const V& verb, uint64_t partitions,
                                                const CallOptions& options);

  template <class V>
  void send(std::vector<Share<V>> shares, uint64_t partitions, const CallOptions& options,
            DoneOf<V> done);
  void remove(const Drop& verb, uint64_t partitions, const CallOptions& options, DoneOf<Drop> done);
  template <class V>
  void go_round(std::shared_ptr<Round<V>> round);
  template <class V>
  void read(const V& verb, uint64_t partitions, const CallOptions& options, DoneOf<V> done);
  uint64_t wait(const Consume& verb, uint64_t partitions, const CallOptions& options,
                DoneOf<Consume> done);
  template <class Kept>
  [[nodiscard]] std::vector<Waiters::Wait> waits_of(const std::shared_ptr<Kept>& kept,
                                                    uint64_t partitions);

  // Neighbours of the group of the name; there are at least as many groups as partitions.
  [[nodiscard]] GroupId group_of(std::string_view queue, uint64_t partition) const {
    const uint64_t home = api_.group_of(queue).value() - 1;
    return GroupId(static_cast<uint32_t>(1 + (home + partition) % proposer_.groups()));
  }

  Api& api_;
  Proposer& proposer_;
  // The next partition, counted for each queue and for both directions. With a common counter, a
  // client that uses two queues in turn would always find the same partition of each.
  struct Turns {
    uint64_t sent = 0;
    uint64_t received = 0;
  };
  [[nodiscard]] Turns& turns_of(std::string_view queue);

  std::map<std::string, Turns, std::less<>> turns_;
  std::map<std::string, uint64_t, std::less<>> learned_;  // of queues without a replica here
};

// ---- which calls --------------------------------------------------------------------------------

template <class Api>
std::optional<uint64_t> Spread<Api>::known_partitions(std::string_view queue) const {
  const LocalRead here = proposer_.read_here(api_.group_of(queue), Api::Machine::kService,
                                             {.consistency = Consistency::kEventual, .bound = {}});
  if (const auto* const machine = typed<typename Api::Machine>(here.machine)) {
    return machine->partitions_of(queue);
  }
  const auto found = learned_.find(queue);
  return found == learned_.end() ? std::nullopt : std::optional(found->second);
}

template <class Api>
void Spread<Api>::learn(std::string queue, uint64_t partitions) {
  if (learned_.size() >= limits::kQueuesMax) {
    learned_.clear();
  }
  learned_.insert_or_assign(std::move(queue), partitions);
}

template <class Api>
typename Spread<Api>::Turns& Spread<Api>::turns_of(std::string_view queue) {
  const auto found = turns_.find(queue);
  if (found != turns_.end()) {
    return found->second;
  }
  if (turns_.size() >= limits::kQueuesMax) {
    turns_.clear();
  }
  return turns_[std::string(queue)];
}

template <class Api>
template <class V>
bool Spread<Api>::try_route(Checked<V> checked, const CallOptions& options, DoneOf<V>& done,
                            uint64_t& waiting) {
  if constexpr (!requires { checked->queue; }) {
    return false;
  } else {
    const V& verb = *checked;
    const bool may_spread = proposer_.groups() > 1;  // for partitions are in different groups
    if (!may_spread && !std::same_as<V, Partitions> && !std::same_as<V, Configure>) {
      return false;
    }
    const std::optional<uint64_t> partitions =
        may_spread ? known_partitions(verb.queue) : std::optional<uint64_t>(1);
    // No group refuses a query as misplaced. If it went by this node's copy, which may lag, it
    // could show one partition as the whole queue.
    const bool asks_first =
        Api::template kIsQuery<V> && may_spread && !MUTANT(queue_queries_trust_the_copy);
    if (!partitions.has_value() || asks_first) {
      // The client may give up, which ask() could not notice. The call begins in the group of the
      // name, which refuses it if there are other partitions: then change() continues.
      if constexpr (std::same_as<V, Consume>) {
        return false;
      } else {
        ask(verb, options, std::move(done));
        return true;
      }
    }
    if constexpr (std::same_as<V, Configure>) {
      if (std::max(*partitions, verb.partitions.value_or(1)) == 1) {
        return false;
      }
      configure(verb, *partitions, options, std::move(done));
      return true;
    } else {
      if (*partitions == 1 && !std::same_as<V, Partitions>) {
        return false;
      }
      waiting = call(verb, *partitions, options, std::move(done));
      return true;
    }
  }
}

template <class Api>
template <class V>
void Spread<Api>::ask(const V& verb, const CallOptions& options, DoneOf<V> done) {
  const auto kept = api_.keep(verb, options, std::move(done));
  api_.template read_from<Info>(
      api_.group_of(verb.queue), Info{verb.queue},
      {.timeout = options.timeout, .mode = options.mode},
      [this, kept, alive = api_.waiters().alive()](const Result<QueueDetails>& details,
                                                   const Origin& origin) {
        if (!*alive) {
          return;
        }
        if (!details.ok() && details.status().code() != Code::kNotFound) {
          kept->done(Result<typename V::Answer>(details.status()), origin);
          return;
        }
        const uint64_t partitions = details.ok() ? details->settings.partitions : 1;
        learn(std::string(kept->verb->queue), partitions);
        if constexpr (Api::template kIsQuery<V>) {
          (void)call(*kept->verb, partitions, kept->options, std::move(kept->done));
        } else {
          (void)api_.call(*kept->verb, kept->options, std::move(kept->done));
        }
      });
}

template <class Api>
template <class V>
uint64_t Spread<Api>::call(const V& verb, uint64_t partitions, const CallOptions& options,
                           DoneOf<V> done) {
  if (!options.fence.none()) {
    done(Result<typename V::Answer>(no_fence()), Origin{});
    return 0;
  }
  if constexpr (std::same_as<V, Consume>) {
    return wait(verb, partitions, options, std::move(done));
  } else if constexpr (std::same_as<V, Copy>) {
    api_.template read_from<V>(group_of(verb.queue, verb.partition % partitions), verb, options,
                               std::move(done));
  } else if constexpr (Api::template kIsQuery<V>) {
    read(verb, partitions, options, std::move(done));
  } else if constexpr (std::same_as<V, Drop>) {
    remove(verb, partitions, options, std::move(done));
  } else if constexpr (Stepwise<V>) {
    go_round(std::make_shared<Round<V>>(verb, partitions, options, std::move(done)));
  } else if constexpr (!std::constructible_from<Partitioned::Op, V>) {
    done(Result<typename V::Answer>(not_spread(V::kVerb.name)), Origin{});
  } else {
    send(shares_of(verb, partitions, options), partitions, options, std::move(done));
  }
  return 0;
}

}  // namespace quorate::service::queue

#include "service/queue/spread_rounds.h"  // IWYU pragma: export
#include "service/queue/spread_shares.h"  // IWYU pragma: export
