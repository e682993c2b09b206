// SPDX-License-Identifier: Apache-2.0
// PartitionRouter: routes calls on partitioned queues to the groups that hold the partitions.
//
//   produce                 splits the messages by partition and sends the shares in parallel
//   ack, nack, extend       likewise, by the message ids in the receipts
//   consume                 tries the partitions in turn, starting at a different one each time;
//                           a waiting client waits on all of them. Its receipts go first, as an ack
//   set, purge, redrive     visits the partitions in order; partition 0 decides conflicts
//   drop                    two passes, from the last partition to the first, so that an
//                           interrupted drop can be repeated
//   info, peek, partitions  queries all partitions and merges the results
//   other commands          rejected, because they are not in Partitioned::Op
//
// The home group of a queue is the group that its name maps to. A node reads the number of
// partitions from its replica of the home group, or else from any other replica, and caches that
// number. A group rejects a command that assumes the wrong number (PartitionMismatch). If the
// number came from the cache, the command is repeated once. Fenced commands are rejected, because a
// fence cannot guard several groups atomically.
#pragma once

#include <algorithm>
#include <concepts>
#include <iterator>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/format.h"
#include "base/hash.h"
#include "base/limits.h"
#include "base/mutant.h"
#include "base/when_all.h"
#include "service/queue/partition_verbs.h"
#include "verb/bytes.h"
#include "verb/call.h"
#include "verb/check.h"
#include "verb/waiters.h"

namespace quorate::service::queue {

[[nodiscard]] inline Configure make_configure_command(std::string_view queue,
                                                      const Settings& settings) {
  Configure command = {.queue = queue,
                       .lease = settings.lease,
                       .deliveries_max = settings.deliveries_max,
                       .ttl = settings.ttl,
                       .dedup_window = settings.dedup_window,
                       .messages_max = settings.messages_max,
                       .bytes_max = settings.bytes_max,
                       .drops_oldest = settings.drops_oldest,
                       .paused = settings.is_paused};
  if (settings.fence_lifetime != Duration()) {
    command.fence_lifetime = settings.fence_lifetime;
  }
  return command;
}
[[nodiscard]] inline Status fence_unsupported_error() {
  return Status(Code::kInvalidArgument, "a queue with partitions does not support a fence");
}
[[nodiscard]] inline Status unsupported_verb_error(std::string_view verb) {
  return Status(Code::kInvalidArgument,
                str_format("'{}' does not work on a queue with partitions", verb));
}

template <class Api>
class PartitionRouter {
 public:
  PartitionRouter(Api& api, Proposer& proposer) : api_(api), proposer_(proposer) {}

  // Routes a call to the partitions of its queue. Returns true if it has sent the call and moved
  // from `done`. For a blocking call, `call_id` then holds the id to pass to cancel_call(). Returns
  // false, with `done` untouched, if no routing is needed, as for an unpartitioned queue. The
  // caller must then send the call to the queue's own group.
  template <class V>
  [[nodiscard]] bool try_route(Validated<V> validated, const CallOptions& options, DoneOf<V>& done,
                               uint64_t& call_id);
  // Makes a consumer that assumes a single partition look the number up, if it is unknown.
  template <class RetainedCall>
  void fetch_count_before_attempts(Waiters::Wait& wait,
                                   const std::shared_ptr<RetainedCall>& retained);
  // Called when the Consume of a blocked consumer has failed. If the number of partitions has
  // changed since the consumer began to wait, moves the wait to the new partitions and returns
  // true.
  template <class RetainedCall>
  [[nodiscard]] bool rewait_if_repartitioned(uint64_t wait_id,
                                             const std::shared_ptr<RetainedCall>& retained);
  // Updates the cached number of partitions after the group `from` has rejected a command for
  // assuming the wrong number. Only the group of partition 0 is authoritative; a rejection by
  // another group just clears the cache entry. A queue that does not exist counts as having one
  // partition.
  void update_partition_count(const PartitionMismatch& mismatch, GroupId from) {
    if (from == api_.group_of(mismatch.queue)) {
      update_partition_count(std::string(mismatch.queue),
                             std::max<uint64_t>(mismatch.partitions, 1));
    } else if (const auto found = partition_counts_.find(mismatch.queue);
               found != partition_counts_.end()) {
      partition_counts_.erase(found);
    }
  }

 private:
  template <class V>
  using PartitionResults = std::vector<Result<typename V::Answer>>;
  template <class V>
  struct BatchFanOut;
  template <class V>
  struct PartitionSweep;

  [[nodiscard]] std::optional<uint64_t> local_partition_count(std::string_view queue) const;
  [[nodiscard]] std::optional<uint64_t> cached_partition_count(std::string_view queue) const;
  void update_partition_count(std::string queue, uint64_t partitions);
  // `done` is not called if the Api is destroyed first.
  void fetch_count(std::string_view queue, const CallOptions& options, state::ReadMode mode,
                   OnAnswer<uint64_t> done);
  template <class RetainedCall>
  void fetch_count_and_route(const std::shared_ptr<RetainedCall>& retained, state::ReadMode mode);
  template <class RetainedCall>
  void route_or_repeat(const std::shared_ptr<RetainedCall>& retained, uint64_t partitions);

  // Returns false, with `done` untouched, if the call must go to the home group as it is.
  template <class V>
  [[nodiscard]] bool try_route(const V& verb, uint64_t partitions, const CallOptions& options,
                               DoneOf<V>& done, uint64_t& call_id);
  template <class V>
  void send(const V& verb, uint64_t partitions, const CallOptions& options, DoneOf<V> done);
  template <class V>
  uint64_t route(const V& verb, uint64_t partitions, const CallOptions& options, DoneOf<V> done);
  template <class V>
  void configure(const V& verb, uint64_t partitions, const CallOptions& options, DoneOf<V> done);
  template <class V>
  [[nodiscard]] std::vector<PartitionBatch<V>> split_by_partition(const V& verb,
                                                                  uint64_t partitions,
                                                                  const CallOptions& options);

  template <class V>
  void send_batches(std::vector<PartitionBatch<V>> batches, uint64_t partitions,
                    const CallOptions& options, DoneOf<V> done);
  void drop_queue(const Drop& verb, uint64_t partitions, const CallOptions& options,
                  DoneOf<Drop> done);
  template <class V>
  void continue_sweep(std::shared_ptr<PartitionSweep<V>> sweep);
  template <class V>
  void query_all_partitions(const V& verb, uint64_t partitions, const CallOptions& options,
                            DoneOf<V> done);
  uint64_t consume_from_any(const Consume& verb, uint64_t partitions, const CallOptions& options,
                            DoneOf<Consume> done);
  template <class RetainedCall>
  void acknowledge_and_wait(uint64_t waiter_id, const std::shared_ptr<RetainedCall>& retained,
                            uint64_t partitions);
  template <class RetainedCall>
  [[nodiscard]] std::vector<Waiters::Wait> make_partition_waits(
      const std::shared_ptr<RetainedCall>& retained, uint64_t partitions);

  // Returns the group of a partition. Partition 0 is in the group that the queue's name hashes to,
  // and the others are in the following groups. There are at least as many groups as partitions.
  [[nodiscard]] GroupId group_of(std::string_view queue, uint64_t partition) const {
    const uint64_t first_group = api_.group_of(queue).value() - 1;
    return GroupId(static_cast<uint32_t>(1 + (first_group + partition) % proposer_.groups()));
  }

  Api& api_;
  Proposer& proposer_;
  // Round-robin counters that choose the partition for producing (`next_produce`) and consuming
  // (`next_consume`). Each queue has its own: with a single counter, a client that alternates
  // between two queues could always hit the same partition of each.
  struct RoundRobin {
    uint64_t next_produce = 0;
    uint64_t next_consume = 0;
  };
  [[nodiscard]] RoundRobin& round_robin_of(std::string_view queue);

  std::map<std::string, RoundRobin, std::less<>> round_robins_;
  // Cached partition counts, by queue.
  std::map<std::string, uint64_t, std::less<>> partition_counts_;
};

// ---- routing ------------------------------------------------------------------------------------

template <class Api>
std::optional<uint64_t> PartitionRouter<Api>::local_partition_count(std::string_view queue) const {
  const LocalReadView view =
      proposer_.read_local(api_.group_of(queue), Api::Machine::kService,
                           {.consistency = Consistency::kEventual, .staleness_bound = {}});
  if (const auto* const machine = machine_cast<typename Api::Machine>(view.machine)) {
    return machine->partitions_of(queue);
  }
  return std::nullopt;
}

template <class Api>
std::optional<uint64_t> PartitionRouter<Api>::cached_partition_count(std::string_view queue) const {
  if (const std::optional<uint64_t> partitions = local_partition_count(queue)) {
    return partitions;
  }
  const auto found = partition_counts_.find(queue);
  if (found == partition_counts_.end()) {
    return std::nullopt;
  }
  return found->second;
}

template <class Api>
void PartitionRouter<Api>::update_partition_count(std::string queue, uint64_t partitions) {
  if (partition_counts_.size() >= limits::kQueuesMax) {
    partition_counts_.clear();
  }
  partition_counts_.insert_or_assign(std::move(queue), partitions);
}

template <class Api>
typename PartitionRouter<Api>::RoundRobin& PartitionRouter<Api>::round_robin_of(
    std::string_view queue) {
  const auto found = round_robins_.find(queue);
  if (found != round_robins_.end()) {
    return found->second;
  }
  if (round_robins_.size() >= limits::kQueuesMax) {
    round_robins_.clear();
  }
  return round_robins_[std::string(queue)];
}

template <class Api>
template <class V>
bool PartitionRouter<Api>::try_route(Validated<V> validated, const CallOptions& options,
                                     DoneOf<V>& done, uint64_t& call_id) {
  if constexpr (!requires { validated->queue; }) {
    return false;
  } else {
    const V& verb = *validated;
    if (proposer_.groups() == 1) {  // each partition needs its own group
      return try_route(verb, 1, options, done, call_id);
    }
    if constexpr (std::same_as<V, Consume>) {
      return try_route(verb, cached_partition_count(verb.queue).value_or(1), options, done,
                       call_id);
    } else {
      // A group rejects a command that assumes the wrong partition count, but does not check
      // queries. So before a query, the count is always fetched from the queue's group. With an
      // outdated count, the query could report one partition as if it were the whole queue.
      const bool must_fetch_count =
          Api::template kIsQuery<V> && !MUTANT(queue_queries_trust_the_copy);
      if (const std::optional<uint64_t> local = local_partition_count(verb.queue);
          local.has_value() && !must_fetch_count) {
        return try_route(verb, *local, options, done, call_id);
      }
      const auto retained = api_.retain_call(verb, options, std::move(done));
      const std::optional<uint64_t> cached = cached_partition_count(verb.queue);
      if (must_fetch_count) {
        fetch_count_and_route(retained, options.mode);
      } else if (cached.has_value()) {
        route_or_repeat(retained, *cached);
      } else {
        fetch_count_and_route(retained, {Consistency::kEventual, {}});
      }
      return true;
    }
  }
}

template <class Api>
template <class V>
bool PartitionRouter<Api>::try_route(const V& verb, uint64_t partitions, const CallOptions& options,
                                     DoneOf<V>& done, uint64_t& call_id) {
  if constexpr (std::same_as<V, Configure>) {
    if (std::max(partitions, verb.partitions.value_or(1)) == 1) {
      return false;
    }
    configure(verb, partitions, options, std::move(done));
  } else {
    if (partitions == 1 && !std::same_as<V, Partitions>) {
      return false;
    }
    call_id = route(verb, partitions, options, std::move(done));
  }
  return true;
}

template <class Api>
template <class V>
void PartitionRouter<Api>::send(const V& verb, uint64_t partitions, const CallOptions& options,
                                DoneOf<V> done) {
  if (uint64_t call_id = 0; !try_route(verb, partitions, options, done, call_id)) {
    (void)api_.call_home_group(verb, options, std::move(done));
  }
}

// An eventual read also succeeds while the home group has no leader.
template <class Api>
void PartitionRouter<Api>::fetch_count(std::string_view queue, const CallOptions& options,
                                       state::ReadMode mode, OnAnswer<uint64_t> done) {
  api_.template read_from<Info>(
      api_.group_of(queue), Info{queue},
      {.timeout = options.timeout, .mode = mode, .retained_user_hash = options.user_hash()},
      [this, name = std::string(queue), done = std::move(done), alive = api_.waiters().alive()](
          const Result<QueueDetails>& details, const AnswerOrigin& origin) mutable {
        if (!alive) {
          return;
        }
        if (!details.ok() && details.status().code() != Code::kNotFound) {
          return done(details.status(), origin);
        }
        const uint64_t partitions = details.ok() ? details->settings.partitions : 1;
        update_partition_count(std::move(name), partitions);
        done(partitions, origin);
      });
}

template <class Api>
template <class RetainedCall>
void PartitionRouter<Api>::fetch_count_and_route(const std::shared_ptr<RetainedCall>& retained,
                                                 state::ReadMode mode) {
  fetch_count(retained->verb->queue, retained->options, mode,
              [this, retained, mode](const Result<uint64_t>& count, const AnswerOrigin& origin) {
                if (!count.ok()) {
                  retained->done(count.status(), origin);
                } else if (mode.consistency == Consistency::kEventual) {
                  route_or_repeat(retained, *count);
                } else {
                  send(*retained->verb, *count, retained->options, std::move(retained->done));
                }
              });
}

// A PartitionMismatch has no effect, except that it changes or clears the cached count.
template <class Api>
template <class RetainedCall>
void PartitionRouter<Api>::route_or_repeat(const std::shared_ptr<RetainedCall>& retained,
                                           uint64_t partitions) {
  send(*retained->verb, partitions, retained->options,
       [this, retained, partitions, alive = api_.waiters().alive()](const auto& answer,
                                                                    const AnswerOrigin& origin) {
         if (alive && answer.status().code() == Code::kUnavailable &&
             cached_partition_count(retained->verb->queue) != partitions) {
           return fetch_count_and_route(retained, {});
         }
         retained->done(answer, origin);
       });
}

// The lookup is part of an attempt, so that the call can be cancelled meanwhile.
template <class Api>
template <class RetainedCall>
void PartitionRouter<Api>::fetch_count_before_attempts(
    Waiters::Wait& wait, const std::shared_ptr<RetainedCall>& retained) {
  if (proposer_.groups() == 1 || cached_partition_count(retained->verb->queue).has_value()) {
    return;
  }
  const auto attempt = std::make_shared<decltype(wait.attempt)>(std::move(wait.attempt));
  wait.attempt = [this, retained, attempt](uint64_t id) {
    if (cached_partition_count(retained->verb->queue).has_value()) {
      return (*attempt)(id);
    }
    fetch_count(retained->verb->queue, retained->options, {Consistency::kEventual, {}},
                [this, retained, attempt, id](const Result<uint64_t>&, const AnswerOrigin&) {
                  if (!rewait_if_repartitioned(id, retained)) {
                    (*attempt)(id);
                  }
                });
  };
}

template <class Api>
template <class V>
uint64_t PartitionRouter<Api>::route(const V& verb, uint64_t partitions, const CallOptions& options,
                                     DoneOf<V> done) {
  if (!options.fence.none()) {
    done(Result<typename V::Answer>(fence_unsupported_error()), AnswerOrigin{});
    return 0;
  }
  if constexpr (std::same_as<V, Consume>) {
    return consume_from_any(verb, partitions, options, std::move(done));
  } else if constexpr (std::same_as<V, Export>) {
    api_.template read_from<V>(group_of(verb.queue, verb.partition % partitions), verb, options,
                               std::move(done));
  } else if constexpr (Api::template kIsQuery<V>) {
    query_all_partitions(verb, partitions, options, std::move(done));
  } else if constexpr (std::same_as<V, Drop>) {
    drop_queue(verb, partitions, options, std::move(done));
  } else if constexpr (RunsInSteps<V>) {
    continue_sweep(std::make_shared<PartitionSweep<V>>(verb, partitions, options, std::move(done)));
  } else if constexpr (!std::constructible_from<Partitioned::Op, V>) {
    done(Result<typename V::Answer>(unsupported_verb_error(V::kVerb.name)), AnswerOrigin{});
  } else {
    send_batches(split_by_partition(verb, partitions, options), partitions, options,
                 std::move(done));
  }
  return 0;
}

// ---- whole queues: one partition after the other ------------------------------------------------

template <class Api>
template <class V>
struct PartitionRouter<Api>::PartitionSweep {
  PartitionSweep(const V& request, uint64_t count, const CallOptions& options, DoneOf<V> callback)
      : verb(request),
        partitions(count),
        timeout(options.timeout),
        key(options.key),
        done(std::move(callback)) {}
  // Returns the partition to visit now. Drop goes in reverse order: partition 0 records the number
  // of partitions, so it must be removed last.
  [[nodiscard]] uint64_t partition() const {
    return std::same_as<V, Drop> ? partitions - 1 - step : step;
  }

  OwnedVerb<V> verb;
  const uint64_t partitions;
  const Duration timeout;
  const IdempotencyKey key;
  DoneOf<V> done;
  std::optional<Settings> settings = {};  // to reopen the partitions if a Drop fails
  uint64_t step = 0;
  // Purge and Redrive send several commands to a partition. Only the first has the idempotency key,
  // because the group would skip later commands with the same key as retries.
  bool is_first_command = true;
  typename V::Answer total = {};
};

template <class Api>
template <class V>
void PartitionRouter<Api>::configure(const V& verb, uint64_t partitions, const CallOptions& options,
                                     DoneOf<V> done) {
  const uint64_t new_count = verb.partitions.value_or(partitions);
  Status error;
  if (new_count > proposer_.groups()) {
    error = Status(
        Code::kInvalidArgument,
        str_format("'partitions' must be at most {}, the number of groups", proposer_.groups()));
  } else if (partitions != 1 && new_count != partitions) {
    error = partition_count_fixed_error(partitions);
  }
  if (!error.ok()) {
    done(Result<ConfigureResult>(std::move(error)), AnswerOrigin{});
    return;
  }
  continue_sweep(std::make_shared<PartitionSweep<V>>(verb, new_count, options, std::move(done)));
}

// Drops a partitioned queue, after checking that it is empty. In phase one, all partitions stop
// accepting messages. In phase two, they are removed. If phase one finds a message that arrived
// after the check, the drop fails and the partitions are reopened with their deduplication ids
// intact.
template <class Api>
void PartitionRouter<Api>::drop_queue(const Drop& verb, uint64_t partitions,
                                      const CallOptions& options, DoneOf<Drop> done) {
  const Drop prepare_command = {.queue = verb.queue, .is_prepare_phase = true};
  const auto sweep =
      std::make_shared<PartitionSweep<Drop>>(prepare_command, partitions, options, std::move(done));
  query_all_partitions(
      Info{verb.queue}, partitions, {.timeout = options.timeout},
      [this, sweep, alive = api_.waiters().alive()](const Result<QueueDetails>& details,
                                                    const AnswerOrigin& origin) {
        if (!alive) {
          return;
        }
        const Code code = details.ok() ? Code::kOk : details.status().code();
        const bool is_partly_dropped = code == Code::kNotFound || code == Code::kPreconditionFailed;
        Status error;
        if (!details.ok() && !is_partly_dropped) {
          error = details.status();
        }
        if (details.ok()) {
          sweep->settings = details->settings;
          const MessageCounts& counts = details->counts;
          const uint64_t live_count = counts.waiting + counts.delayed + counts.in_flight;
          if (live_count + counts.dead == 0) {
            error = Status();
          } else {
            error = not_empty_error(live_count, counts.dead);
          }
        }
        if (!error.ok()) {
          sweep->done(Result<DropResult>(std::move(error)), origin);
          return;
        }
        continue_sweep(sweep);
      });
}

template <class Api>
template <class V>
void PartitionRouter<Api>::continue_sweep(std::shared_ptr<PartitionSweep<V>> sweep) {
  const uint64_t partition = sweep->partition();
  bool has_key = std::exchange(sweep->is_first_command, false);
  if constexpr (std::same_as<V, Drop>) {
    // Only the first phase of a drop carries the idempotency key. If the second phase had the same
    // key, the group would treat it as a retry and not execute it.
    has_key = sweep->verb->is_prepare_phase;
  }
  const IdempotencyKey key = has_key ? sweep->key : IdempotencyKey();
  api_.template propose_to<V>(
      group_of(sweep->verb->queue, partition),
      Partitioned{partition, sweep->partitions, *sweep->verb},
      {.timeout = sweep->timeout, .key = key},
      [this, sweep, alive = api_.waiters().alive()](const Result<typename V::Answer>& answer,
                                                    const AnswerOrigin& origin) {
        if (!alive) {
          return;
        }
        if constexpr (std::same_as<V, Drop>) {
          const bool is_refused =
              !answer.ok() && answer.status().code() == Code::kPreconditionFailed;
          // This partition is not empty. Reopen the partitions that already stopped accepting
          // messages, then report the error.
          if (is_refused && sweep->step > 0 && sweep->settings.has_value()) {
            const Configure reopen = make_configure_command(sweep->verb->queue, *sweep->settings);
            const auto report_error = [sweep, error = answer.status()](
                                          const Result<ConfigureResult>&,
                                          const AnswerOrigin& reopen_origin) {
              sweep->done(Result<DropResult>(error), reopen_origin);
            };
            return continue_sweep(std::make_shared<PartitionSweep<Configure>>(
                reopen, sweep->partitions, CallOptions{.timeout = sweep->timeout}, report_error));
          }
        }
        if (!answer.ok()) {
          sweep->done(answer, origin);
          return;
        }
        if constexpr (RunsInSteps<V>) {
          if (sweep->verb->advance(*answer, sweep->total)) {
            return continue_sweep(sweep);
          }
          sweep->verb->through_id = {};
        } else if (sweep->step == 0) {
          sweep->total = *answer;
        }
        sweep->is_first_command = true;
        if (++sweep->step < sweep->partitions) {
          return continue_sweep(sweep);
        }
        if constexpr (std::same_as<V, Drop>) {
          if (std::exchange(sweep->verb->is_prepare_phase, false)) {
            sweep->step = 0;
            return continue_sweep(sweep);
          }
        }
        if constexpr (std::same_as<V, Configure>) {
          update_partition_count(std::string(sweep->verb->queue), sweep->partitions);
        } else if constexpr (std::same_as<V, Drop>) {
          update_partition_count(std::string(sweep->verb->queue), 1);
        }
        sweep->done(Result<typename V::Answer>(sweep->total), origin);
      });
}

// ---- queries ------------------------------------------------------------------------------------

inline void merge_into(const QueueDetails& part, const AnswerOrigin&, QueueDetails& total) {
  if (total.incarnation.none()) {
    total = part;
    return;
  }
  add_up(part.counts, total.counts);
  if (part.oldest_produced_at != Stamp() &&
      (total.oldest_produced_at == Stamp() || part.oldest_produced_at < total.oldest_produced_at)) {
    total.oldest_produced_at = part.oldest_produced_at;
  }
}
inline void merge_into(const MessagePage& part, const AnswerOrigin&, MessagePage& total) {
  total.messages.append_range(part.messages);
  total.more = total.more || part.more;
}
inline void merge_into(const PartitionList& part, const AnswerOrigin& origin,
                       PartitionList& total) {
  for (PartitionList::PartitionInfo info : part.partitions) {
    info.group = origin.group;
    info.leader = origin.node;
    total.partitions.push_back(info);
  }
}

// Sorts the merged messages by id and applies the limit. If a partition has more messages than it
// returned, the page must not go beyond the last id that this partition returned. The client starts
// its next page after the end of this page, and would skip messages of that partition.
inline void finalize_merged(const Peek& verb, const auto& parts, MessagePage& total) {
  MessageId last(UINT64_MAX);
  for (const auto& part : parts) {
    const MessagePage& page = *part->first;
    if (page.more && !page.messages.empty()) {
      last = std::min(last, page.messages.back().id);
    }
  }
  std::erase_if(total.messages, [last](const MessageView& each) { return last < each.id; });
  std::sort(total.messages.begin(), total.messages.end(),
            [](const MessageView& first, const MessageView& other) { return first.id < other.id; });
  const uint64_t max = std::clamp<uint64_t>(verb.limit, 1, limits::kBatchItemsMax);
  if (total.messages.size() > max) {
    total.messages.resize(max);
    total.more = true;
  }
}
template <class V, class Answer>
void finalize_merged(const V&, const auto&, Answer&) {}

// Turns not_found into a clearer error if other partitions of the queue do exist. That happens
// while a queue is being created or dropped, or after one of these operations was interrupted.
inline Status explain_missing_partitions(const Status& failure, bool has_some_partitions) {
  if (failure.code() == Code::kNotFound && has_some_partitions) {
    return Status(Code::kPreconditionFailed,
                  "some partitions of the queue are missing: retry creating or removing it");
  }
  return failure;
}

template <class Api>
template <class V>
void PartitionRouter<Api>::query_all_partitions(const V& verb, uint64_t partitions,
                                                const CallOptions& options, DoneOf<V> done) {
  using Reply = typename V::Answer;
  struct Parts {
    std::vector<std::optional<std::pair<OwnedVerb<Reply>, AnswerOrigin>>> answers;
    bool has_some = false;
    Status failure = {};
    AnswerOrigin failed_origin = {};
  };
  WhenAll<Parts> all;
  all.total().answers.resize(partitions);
  for (uint64_t at = 0; at < partitions; ++at) {
    api_.template read_from<V>(
        group_of(verb.queue, at), verb, options,
        all.add([at](Parts& parts, const Result<Reply>& answer, const AnswerOrigin& origin) {
          if (answer.ok()) {
            parts.answers[at].emplace(OwnedVerb<Reply>(*answer), origin);
            parts.has_some = true;
          } else if (answer.status().code() != Code::kNotFound || parts.failure.ok()) {
            parts.failure = answer.status();
            parts.failed_origin = origin;
          }
        }));
  }
  all.then([owned = OwnedVerb<V>(verb), done = std::move(done)](Parts& parts) mutable {
    if (!parts.failure.ok()) {
      return done(explain_missing_partitions(parts.failure, parts.has_some), parts.failed_origin);
    }
    Reply total = {};
    for (auto& each : parts.answers) {
      merge_into(*each->first, each->second, total);
    }
    finalize_merged(*owned, parts.answers, total);
    done(total, parts.answers.front()->second);
  });
}

// ---- batches of messages, split by partition ----------------------------------------------------

template <class Api>
template <class V>
std::vector<PartitionBatch<V>> PartitionRouter<Api>::split_by_partition(
    const V& verb, uint64_t partitions, const CallOptions& options) {
  if constexpr (std::same_as<V, Produce>) {
    // Choose a partition for messages without an ordering key. A retry must reach the same
    // partition, so the choice is derived from the request's idempotency key or the message's
    // deduplication id, if there is one.
    const uint64_t default_partition = options.key.none()
                                           ? round_robin_of(verb.queue).next_produce++
                                           : partition_of(options.key.name(), partitions);
    const V base_command = {.queue = verb.queue};
    const auto choose_partition = [&](const Produce::Message& message) -> uint64_t {
      if (!message.key.empty()) {
        return partition_of(message.key, partitions);
      }
      if (!message.dedup_id.empty()) {
        return partition_of(message.dedup_id, partitions);
      }
      return default_partition % partitions;
    };
    return split(base_command, &V::messages, verb.messages, choose_partition);
  } else if constexpr (std::same_as<V, Restore>) {
    std::vector<PartitionBatch<V>> batches = split(
        V{.queue = verb.queue}, &V::messages, verb.messages, [&](const Restore::Message& message) {
          return message.key.empty() ? partition_of(message.message_id, partitions)
                                     : partition_of(message.key, partitions);
        });
    // Split the remaining fields of the Restore. Each deduplication id goes to the partition of its
    // message. The newest message id at the time of the backup (`verb.last_message_id`) goes only
    // to the partition that owns that id.
    for (uint64_t partition = 0; partition < partitions; ++partition) {
      V base_command{.queue = verb.queue};
      std::copy_if(verb.dedup_entries.begin(), verb.dedup_entries.end(),
                   std::back_inserter(base_command.dedup_entries),
                   [&](const Restore::DedupEntry& id) {
                     return partition_of(id.message_id, partitions) == partition;
                   });
      base_command.last_message_id = partition_of(verb.last_message_id, partitions) == partition
                                         ? verb.last_message_id
                                         : MessageId();
      if (!base_command.dedup_entries.empty() || !base_command.last_message_id.none()) {
        const auto batch = std::ranges::find_if(
            batches, [&](const PartitionBatch<V>& each) { return each.partition == partition; });
        PartitionBatch<V>& target = batch == batches.end()
                                        ? batches.emplace_back(PartitionBatch<V>{
                                              .partition = partition, .verb = base_command})
                                        : *batch;
        target.verb.dedup_entries = base_command.dedup_entries;
        target.verb.last_message_id = base_command.last_message_id;
      }
    }
    if (batches.empty()) {  // an empty request still needs a response
      batches.push_back({.partition = 0, .verb = {.queue = verb.queue}});
    }
    return batches;
  } else if constexpr (std::same_as<V, Append>) {
    // Append deduplicates by the writer's last sequence number. That number is stored in one
    // partition, so a writer must always use the same partition.
    return {{.partition = partition_of(verb.writer, partitions), .verb = verb}};
  } else {
    V base_command = verb;  // the command for each partition keeps the lease or delay
    base_command.receipts.clear();
    return split(base_command, &V::receipts, verb.receipts,
                 [&](const Receipt& receipt) { return partition_of(receipt.message, partitions); });
  }
}

template <class Api>
template <class V>
struct PartitionRouter<Api>::BatchFanOut {
  struct BatchPart {
    std::vector<size_t> original_indexes = {};
    std::vector<Receipt> receipts = {};
    Result<typename V::Answer> answer =
        Status(Code::kUnavailable, "the request was not sent to this partition");
  };

  void merge_part(const BatchPart& part, ProduceResult& total) const {
    for (size_t at = 0; at < part.original_indexes.size(); ++at) {
      total.messages.resize(std::max(total.messages.size(), part.original_indexes[at] + 1));
      total.messages[part.original_indexes[at]] = part.answer->messages[at];
    }
  }
  void merge_part(const BatchPart& part, ReceiptBatchResult& total) const {
    total.processed_count += part.answer->processed_count;
    total.lease_end = std::max(total.lease_end, part.answer->lease_end);
    total.stale_receipts.append_range(part.answer->stale_receipts);
  }
  void merge_part(const BatchPart& part, BulkOperationResult& total) const {
    total.count += part.answer->count;
  }

  // Merges the results of all partitions. The outcome is unknown if only some partitions succeeded,
  // or if the outcome in any partition is unknown.
  [[nodiscard]] Result<typename V::Answer> merged_result() const {
    typename V::Answer total = {};
    Status lease_lost_error;
    Status failure;
    size_t succeeded = 0;
    for (const BatchPart& part : parts) {
      if (part.answer.ok()) {
        ++succeeded;
        merge_part(part, total);
      } else if (part.answer.status().code() == Code::kLeaseLost) {
        lease_lost_error = part.answer.status();
        if constexpr (std::same_as<typename V::Answer, ReceiptBatchResult>) {
          total.stale_receipts.append_range(part.receipts);
        }
      } else if (failure.ok() || part.answer.status().code() == Code::kUnknownOutcome) {
        failure = part.answer.status();
      }
    }
    if (!failure.ok()) {
      if (succeeded != 0) {
        return Status(
            Code::kUnknownOutcome,
            "the request succeeded in some partitions and failed in another: " + failure.message());
      }
      return failure;
    }
    if (succeeded == 0) {
      return lease_lost_error;
    }
    return Result<typename V::Answer>(total);
  }

  std::vector<BatchPart> parts = {};
  AnswerOrigin origin = {};
};

template <class Api>
template <class V>
void PartitionRouter<Api>::send_batches(std::vector<PartitionBatch<V>> batches, uint64_t partitions,
                                        const CallOptions& options, DoneOf<V> done) {
  if (batches.size() == 1) {
    PartitionBatch<V>& batch = batches.front();
    const GroupId group = group_of(batch.verb.queue, batch.partition);
    return api_.template propose_to<V>(
        group, Partitioned{batch.partition, partitions, std::move(batch.verb)}, options,
        std::move(done));
  }
  using FanOut = BatchFanOut<V>;
  WhenAll<FanOut> all;
  for (PartitionBatch<V>& batch : batches) {
    auto& part = all.total().parts.emplace_back();
    part.original_indexes = std::move(batch.original_indexes);
    if constexpr (requires { batch.verb.receipts; }) {
      part.receipts = batch.verb.receipts;
    }
  }
  for (size_t at = 0; at < batches.size(); ++at) {
    PartitionBatch<V>& batch = batches[at];
    const GroupId group = group_of(batch.verb.queue, batch.partition);
    api_.template propose_to<V>(
        group, Partitioned{batch.partition, partitions, std::move(batch.verb)}, options,
        all.add([at](FanOut& total, const Result<typename V::Answer>& answer,
                     const AnswerOrigin& origin) {
          total.parts[at].answer = answer;
          total.origin = origin;
        }));
  }
  all.then([done = std::move(done)](FanOut& total) mutable {
    done(total.merged_result(), total.origin);
  });
}

// ---- consuming ----------------------------------------------------------------------------------

template <class Api>
uint64_t PartitionRouter<Api>::consume_from_any(const Consume& verb, uint64_t partitions,
                                                const CallOptions& options, DoneOf<Consume> done) {
  if (api_.waiters().is_full()) {
    done(Result<ConsumeResult>(
             Status(Code::kResourceExhausted, "too many clients are waiting at this node")),
         AnswerOrigin{});
    return 0;
  }
  const auto retained = api_.retain_call(verb, options, std::move(done));
  if (verb.ack.empty()) {
    return api_.waiters().add_any(make_partition_waits(retained, partitions));
  }
  // The acknowledgement counts as the first attempt, so that the caller can already cancel the
  // call.
  return api_.waiters().add(
      {.group = api_.group_of(verb.queue),
       .subject = verb.subject(),
       .tag = hash64(verb.queue),
       .deadline = options.wait_until,
       .attempt = [this, retained,
                   partitions](uint64_t id) { acknowledge_and_wait(id, retained, partitions); },
       .expire = [retained](const Status&) { retained->done(ConsumeResult(), AnswerOrigin{}); }});
}

// Sends the receipts of a Consume to their partitions, if it has any. Then ends the attempt, and
// lets the consumer wait on all partitions.
template <class Api>
template <class RetainedCall>
void PartitionRouter<Api>::acknowledge_and_wait(uint64_t waiter_id,
                                                const std::shared_ptr<RetainedCall>& retained,
                                                uint64_t partitions) {
  if (retained->verb->ack.empty()) {
    return api_.waiters().replace_waits(waiter_id, make_partition_waits(retained, partitions));
  }
  const auto on_acked = [this, waiter_id, retained, partitions, alive = api_.waiters().alive()](
                            const Result<ReceiptBatchResult>& ack_result,
                            const AnswerOrigin& origin) {
    if (!alive) {
      return;
    }
    if (ack_result.ok() && ack_result->stale_receipts.empty()) {
      retained->verb->ack.clear();
      return api_.waiters().replace_waits(waiter_id, make_partition_waits(retained, partitions));
    }
    if (api_.waiters().end_attempt(waiter_id, Waiters::Outcome::kServed, {}) !=
        Waiters::NextAction::kAnswer) {
      return;
    }
    if (!ack_result.ok() && ack_result.status().code() != Code::kLeaseLost) {
      return retained->done(ack_result.status(), origin);
    }
    retained->done(ConsumeResult{.stale_receipts = ack_result.ok() ? ack_result->stale_receipts
                                                                   : retained->verb->ack},
                   origin);
  };
  // The Consume may go to the same group, so the Ack needs another idempotency key.
  const CallOptions options = {.timeout = retained->options.timeout,
                               .key = retained->options.key.for_epoch(limits::kPartitionsMax + 1)};
  send_batches<Ack>(
      split_by_partition(Ack{retained->verb->queue, retained->verb->ack}, partitions, options),
      partitions, options, on_acked);
}

template <class Api>
template <class RetainedCall>
std::vector<Waiters::Wait> PartitionRouter<Api>::make_partition_waits(
    const std::shared_ptr<RetainedCall>& retained, uint64_t partitions) {
  // The timeout of one Consume on one partition. It is long enough for an election. If the group is
  // still unavailable then, the consumer tries the other partitions.
  constexpr Duration kAttemptTimeoutMax = Duration::seconds(2);
  retained->partitions = partitions;
  retained->options.timeout = std::min(retained->options.timeout, kAttemptTimeoutMax);
  const std::string_view queue = retained->verb->queue;
  const uint64_t start_partition = round_robin_of(queue).next_consume++;
  std::vector<Waiters::Wait> waits;
  for (uint64_t at = 0; at < partitions; ++at) {
    const uint64_t partition = (start_partition + at) % partitions;
    const GroupId group = group_of(queue, partition);
    Waiters::Wait wait =
        api_.make_wait(group, retained,
                       [this, group, partition, partitions](
                           const auto& command, const CallOptions& call_options, auto on_answer) {
                         using CommandType = std::decay_t<decltype(command)>;
                         if (partitions == 1) {
                           api_.template propose_to<CommandType>(group, command, call_options,
                                                                 std::move(on_answer));
                         } else {
                           api_.template propose_to<CommandType>(
                               group, Partitioned{partition, partitions, command}, call_options,
                               std::move(on_answer));
                         }
                       });
    wait.subject = consumer_wait_key(queue, partitions);
    waits.push_back(std::move(wait));
  }
  return waits;
}

template <class Api>
template <class RetainedCall>
bool PartitionRouter<Api>::rewait_if_repartitioned(uint64_t wait_id,
                                                   const std::shared_ptr<RetainedCall>& retained) {
  const uint64_t partitions =
      cached_partition_count(retained->verb->queue).value_or(retained->partitions);
  if (partitions == retained->partitions) {
    return false;
  }
  if (retained->options.fence.none()) {
    acknowledge_and_wait(wait_id, retained, partitions);
  } else if (api_.waiters().end_attempt(wait_id, Waiters::Outcome::kServed, {}) ==
             Waiters::NextAction::kAnswer) {
    retained->done(Result<ConsumeResult>(fence_unsupported_error()), AnswerOrigin{});
  }
  return true;
}

}  // namespace quorate::service::queue
