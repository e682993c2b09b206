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
// partitions from its replica of the home group, or else queries that group and caches the number.
// A group rejects a command that assumes the wrong number (PartitionMismatch). Fenced commands are
// rejected, because a fence cannot guard several groups atomically.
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
  return Status(Code::kInvalidArgument, "a queue with partitions does not support a fence");
}
[[nodiscard]] inline Status not_spread(std::string_view verb) {
  return Status(Code::kInvalidArgument,
                "'" + std::string(verb) + "' does not work on a queue with partitions");
}

template <class Api>
class PartitionRouter {
 public:
  PartitionRouter(Api& api, Proposer& proposer) : api_(api), proposer_(proposer) {}

  // Routes a call to the partitions of its queue. Returns true if it has sent the call and moved
  // from `done`. For a blocking call, `waiting` then holds the id to pass to give_up(). Returns
  // false, with `done` untouched, if no routing is needed, as for an unpartitioned queue. The
  // caller must then send the call to the queue's own group.
  template <class V>
  [[nodiscard]] bool try_route(Validated<V> checked, const CallOptions& options, DoneOf<V>& done,
                               uint64_t& waiting);
  // Called when the Consume of a blocked consumer has failed. If the number of partitions has
  // changed since the consumer began to wait, moves the wait to the new partitions and returns
  // true.
  template <class Kept>
  [[nodiscard]] bool change(uint64_t wait, const std::shared_ptr<Kept>& kept);
  // Updates the cached number of partitions after the group `from` has rejected a command for
  // assuming the wrong number. Only the group of partition 0 is authoritative; a rejection by
  // another group just clears the cache entry. A queue that does not exist counts as having one
  // partition.
  void learn(const PartitionMismatch& refusal, GroupId from) {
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
  struct SettleFanOut;
  template <class V>
  struct PartitionSweep;

  [[nodiscard]] std::optional<uint64_t> known_partitions(std::string_view queue) const;
  void learn(std::string queue, uint64_t partitions);
  template <class V>
  void ask(const V& verb, const CallOptions& options, DoneOf<V> done);

  template <class V>
  uint64_t call(const V& verb, uint64_t partitions, const CallOptions& options, DoneOf<V> done);
  template <class V>
  void configure(const V& verb, uint64_t partitions, const CallOptions& options, DoneOf<V> done);
  template <class V>
  [[nodiscard]] std::vector<PartitionBatch<V>> shares_of(const V& verb, uint64_t partitions,
                                                         const CallOptions& options);

  template <class V>
  void send(std::vector<PartitionBatch<V>> shares, uint64_t partitions, const CallOptions& options,
            DoneOf<V> done);
  void remove(const Drop& verb, uint64_t partitions, const CallOptions& options, DoneOf<Drop> done);
  template <class V>
  void go_round(std::shared_ptr<PartitionSweep<V>> round);
  template <class V>
  void read(const V& verb, uint64_t partitions, const CallOptions& options, DoneOf<V> done);
  uint64_t wait(const Consume& verb, uint64_t partitions, const CallOptions& options,
                DoneOf<Consume> done);
  template <class Kept>
  void acknowledge_and_wait(uint64_t attempt, const std::shared_ptr<Kept>& kept,
                            uint64_t partitions);
  template <class Kept>
  [[nodiscard]] std::vector<Waiters::Wait> waits_of(const std::shared_ptr<Kept>& kept,
                                                    uint64_t partitions);

  // Returns the group of a partition. Partition 0 is in the group that the queue's name hashes to,
  // and the others are in the following groups. There are at least as many groups as partitions.
  [[nodiscard]] GroupId group_of(std::string_view queue, uint64_t partition) const {
    const uint64_t home = api_.group_of(queue).value() - 1;
    return GroupId(static_cast<uint32_t>(1 + (home + partition) % proposer_.groups()));
  }

  Api& api_;
  Proposer& proposer_;
  // Round-robin counters that choose the partition for producing (`sent`) and consuming
  // (`received`). Each queue has its own: with a single counter, a client that alternates between
  // two queues could always hit the same partition of each.
  struct RoundRobin {
    uint64_t sent = 0;
    uint64_t received = 0;
  };
  [[nodiscard]] RoundRobin& turns_of(std::string_view queue);

  std::map<std::string, RoundRobin, std::less<>> turns_;
  std::map<std::string, uint64_t, std::less<>> learned_;  // cached partition counts, by queue
};

// ---- routing ------------------------------------------------------------------------------------

template <class Api>
std::optional<uint64_t> PartitionRouter<Api>::known_partitions(std::string_view queue) const {
  const LocalReadView here =
      proposer_.read_here(api_.group_of(queue), Api::Machine::kService,
                          {.consistency = Consistency::kEventual, .bound = {}});
  if (const auto* const machine = typed<typename Api::Machine>(here.machine)) {
    return machine->partitions_of(queue);
  }
  const auto found = learned_.find(queue);
  if (found == learned_.end()) {
    return std::nullopt;
  }
  return found->second;
}

template <class Api>
void PartitionRouter<Api>::learn(std::string queue, uint64_t partitions) {
  if (learned_.size() >= limits::kQueuesMax) {
    learned_.clear();
  }
  learned_.insert_or_assign(std::move(queue), partitions);
}

template <class Api>
typename PartitionRouter<Api>::RoundRobin& PartitionRouter<Api>::turns_of(std::string_view queue) {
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
bool PartitionRouter<Api>::try_route(Validated<V> checked, const CallOptions& options,
                                     DoneOf<V>& done, uint64_t& waiting) {
  if constexpr (!requires { checked->queue; }) {
    return false;
  } else {
    const V& verb = *checked;
    const bool may_spread = proposer_.groups() > 1;  // each partition needs its own group
    if (!may_spread && !std::same_as<V, Partitions> && !std::same_as<V, Configure>) {
      return false;
    }
    const std::optional<uint64_t> partitions =
        may_spread ? known_partitions(verb.queue) : std::optional<uint64_t>(1);
    // A group rejects a command that assumes the wrong partition count, but does not check queries.
    // So before a query, the count is always fetched from the queue's group. With an outdated count
    // from the local replica, the query could report one partition as if it were the whole queue.
    const bool asks_first =
        Api::template kIsQuery<V> && may_spread && !MUTANT(queue_queries_trust_the_copy);
    if (!partitions.has_value() || asks_first) {
      // A blocking consume must be cancellable, but ask(), which looks up the partition count, is
      // not. So the consume is sent as if the queue had one partition. If the queue has more, the
      // group rejects the call, and change() makes the consumer wait on all partitions.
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

// Asks the group of partition 0 for the number of partitions, then routes the call.
template <class Api>
template <class V>
void PartitionRouter<Api>::ask(const V& verb, const CallOptions& options, DoneOf<V> done) {
  const auto kept = api_.keep(verb, options, std::move(done));
  api_.template read_from<Info>(
      api_.group_of(verb.queue), Info{verb.queue},
      {.timeout = options.timeout, .mode = options.mode, .kept_user = options.user()},
      [this, kept, alive = api_.waiters().alive()](const Result<QueueDetails>& details,
                                                   const AnswerOrigin& origin) {
        if (!alive) {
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
uint64_t PartitionRouter<Api>::call(const V& verb, uint64_t partitions, const CallOptions& options,
                                    DoneOf<V> done) {
  if (!options.fence.none()) {
    done(Result<typename V::Answer>(no_fence()), AnswerOrigin{});
    return 0;
  }
  if constexpr (std::same_as<V, Consume>) {
    return wait(verb, partitions, options, std::move(done));
  } else if constexpr (std::same_as<V, Export>) {
    api_.template read_from<V>(group_of(verb.queue, verb.partition % partitions), verb, options,
                               std::move(done));
  } else if constexpr (Api::template kIsQuery<V>) {
    read(verb, partitions, options, std::move(done));
  } else if constexpr (std::same_as<V, Drop>) {
    remove(verb, partitions, options, std::move(done));
  } else if constexpr (RunsInSteps<V>) {
    go_round(std::make_shared<PartitionSweep<V>>(verb, partitions, options, std::move(done)));
  } else if constexpr (!std::constructible_from<Partitioned::Op, V>) {
    done(Result<typename V::Answer>(not_spread(V::kVerb.name)), AnswerOrigin{});
  } else {
    send(shares_of(verb, partitions, options), partitions, options, std::move(done));
  }
  return 0;
}

// ---- whole queues: one partition after the other ------------------------------------------------

template <class Api>
template <class V>
struct PartitionRouter<Api>::PartitionSweep {
  PartitionSweep(const V& asked, uint64_t count, const CallOptions& options, DoneOf<V> then)
      : verb(asked),
        partitions(count),
        timeout(options.timeout),
        key(options.key),
        done(std::move(then)) {}
  // Returns the partition to visit now. Drop goes in reverse order: partition 0 records the number
  // of partitions, so it must be removed last.
  [[nodiscard]] uint64_t partition() const {
    return std::same_as<V, Drop> ? partitions - 1 - at : at;
  }

  OwnedVerb<V> verb;
  const uint64_t partitions;
  const Duration timeout;
  const IdempotencyKey key;
  DoneOf<V> done;
  std::optional<Settings> settings = {};  // to reopen the partitions if a Drop fails
  uint64_t at = 0;
  // Purge and Redrive send several commands to a partition. Only the first has the idempotency key,
  // because the group would skip later commands with the same key as retries.
  bool is_first_step = true;
  typename V::Answer total = {};
};

template <class Api>
template <class V>
void PartitionRouter<Api>::configure(const V& verb, uint64_t partitions, const CallOptions& options,
                                     DoneOf<V> done) {
  const uint64_t wanted = verb.partitions.value_or(partitions);
  Status refusal;
  if (wanted > proposer_.groups()) {
    refusal = Status(Code::kInvalidArgument, "'partitions' must be at most " +
                                                 std::to_string(proposer_.groups()) +
                                                 ", the number of groups");
  } else if (partitions != 1 && wanted != partitions) {
    refusal = has_partitions(partitions);
  }
  if (!refusal.ok()) {
    done(Result<ConfigureResult>(std::move(refusal)), AnswerOrigin{});
    return;
  }
  go_round(std::make_shared<PartitionSweep<V>>(verb, wanted, options, std::move(done)));
}

// Drops a partitioned queue, after checking that it is empty. In phase one, all partitions stop
// accepting messages. In phase two, they are removed. If phase one finds a message that arrived
// after the check, the drop fails and the partitions are reopened with their deduplication ids
// intact.
template <class Api>
void PartitionRouter<Api>::remove(const Drop& verb, uint64_t partitions, const CallOptions& options,
                                  DoneOf<Drop> done) {
  const Drop first = {.queue = verb.queue, .prepares = true};
  const auto round =
      std::make_shared<PartitionSweep<Drop>>(first, partitions, options, std::move(done));
  read(Info{verb.queue}, partitions, {.timeout = options.timeout},
       [this, round, alive = api_.waiters().alive()](const Result<QueueDetails>& details,
                                                     const AnswerOrigin& origin) {
         if (!alive) {
           return;
         }
         const Code code = details.ok() ? Code::kOk : details.status().code();
         const bool is_partly_gone = code == Code::kNotFound || code == Code::kPreconditionFailed;
         Status refusal;
         if (!details.ok() && !is_partly_gone) {
           refusal = details.status();
         }
         if (details.ok()) {
           round->settings = details->settings;
           const MessageCounts& counts = details->counts;
           const uint64_t living = counts.waiting + counts.delayed + counts.in_flight;
           if (living + counts.dead == 0) {
             refusal = Status();
           } else {
             refusal = not_empty(living, counts.dead);
           }
         }
         if (!refusal.ok()) {
           round->done(Result<DropResult>(std::move(refusal)), origin);
           return;
         }
         go_round(round);
       });
}

template <class Api>
template <class V>
void PartitionRouter<Api>::go_round(std::shared_ptr<PartitionSweep<V>> round) {
  const uint64_t partition = round->partition();
  bool has_key = std::exchange(round->is_first_step, false);
  if constexpr (std::same_as<V, Drop>) {
    // Only the first phase of a drop carries the idempotency key. If the second phase had the same
    // key, the group would treat it as a retry and not execute it.
    has_key = round->verb->prepares;
  }
  const IdempotencyKey key = has_key ? round->key : IdempotencyKey();
  api_.template propose_to<V>(
      group_of(round->verb->queue, partition),
      Partitioned{partition, round->partitions, *round->verb},
      {.timeout = round->timeout, .key = key},
      [this, round, alive = api_.waiters().alive()](const Result<typename V::Answer>& answer,
                                                    const AnswerOrigin& origin) {
        if (!alive) {
          return;
        }
        if constexpr (std::same_as<V, Drop>) {
          const bool is_refused =
              !answer.ok() && answer.status().code() == Code::kPreconditionFailed;
          // This partition is not empty. Reopen the partitions that already stopped accepting
          // messages, then report the error.
          if (is_refused && round->at > 0 && round->settings.has_value()) {
            const Configure again = configure_as(round->verb->queue, *round->settings);
            const auto tell = [round, refusal = answer.status()](const Result<ConfigureResult>&,
                                                                 const AnswerOrigin& where) {
              round->done(Result<DropResult>(refusal), where);
            };
            return go_round(std::make_shared<PartitionSweep<Configure>>(
                again, round->partitions, CallOptions{.timeout = round->timeout}, tell));
          }
        }
        if (!answer.ok()) {
          round->done(answer, origin);
          return;
        }
        if constexpr (RunsInSteps<V>) {
          if (round->verb->advance(*answer, round->total)) {
            return go_round(round);
          }
          round->verb->through = {};
        } else if (round->at == 0) {
          round->total = *answer;
        }
        round->is_first_step = true;
        if (++round->at < round->partitions) {
          return go_round(round);
        }
        if constexpr (std::same_as<V, Drop>) {
          if (std::exchange(round->verb->prepares, false)) {
            round->at = 0;
            return go_round(round);
          }
        }
        if constexpr (std::same_as<V, Configure>) {
          learn(std::string(round->verb->queue), round->partitions);
        } else if constexpr (std::same_as<V, Drop>) {
          learn(std::string(round->verb->queue), 1);
        }
        round->done(Result<typename V::Answer>(round->total), origin);
      });
}

// ---- queries ------------------------------------------------------------------------------------

inline void join(const QueueDetails& part, const AnswerOrigin&, QueueDetails& total) {
  if (total.number.none()) {
    total = part;
    return;
  }
  add_up(part.counts, total.counts);
  if (part.oldest != Stamp() && (total.oldest == Stamp() || part.oldest < total.oldest)) {
    total.oldest = part.oldest;
  }
}
inline void join(const MessagePage& part, const AnswerOrigin&, MessagePage& total) {
  total.messages.insert(total.messages.end(), part.messages.begin(), part.messages.end());
  total.more = total.more || part.more;
}
inline void join(const PartitionList& part, const AnswerOrigin& origin, PartitionList& total) {
  for (PartitionList::PartitionInfo place : part.partitions) {
    place.group = origin.group;
    place.node = origin.node;
    total.partitions.push_back(place);
  }
}

// Sorts the merged messages by id and applies the limit. If a partition has more messages than it
// returned, the page must not go beyond the last id that this partition returned. The client starts
// its next page after the end of this page, and would skip messages of that partition.
inline void finish(const Peek& verb, const auto& parts, MessagePage& total) {
  MessageId last(UINT64_MAX);
  for (const auto& part : parts) {
    const MessagePage& page = *part->first;
    if (page.more && !page.messages.empty()) {
      last = std::min(last, page.messages.back().id);
    }
  }
  std::erase_if(total.messages, [last](const MessageView& each) { return last < each.id; });
  std::sort(total.messages.begin(), total.messages.end(),
            [](const MessageView& one, const MessageView& other) { return one.id < other.id; });
  const uint64_t max = std::clamp<uint64_t>(verb.limit, 1, limits::kBatchItemsMax);
  if (total.messages.size() > max) {
    total.messages.resize(max);
    total.more = true;
  }
}
template <class V, class Answer>
void finish(const V&, const auto&, Answer&) {}

// Turns not_found into a clearer error if other partitions of the queue do exist. That happens
// while a queue is being created or dropped, or after one of these operations was interrupted.
inline Status failure_of(const Status& failure, bool is_partly_there) {
  if (failure.code() == Code::kNotFound && is_partly_there) {
    return Status(Code::kPreconditionFailed,
                  "some partitions of the queue are missing: retry creating or removing it");
  }
  return failure;
}

template <class Api>
template <class V>
void PartitionRouter<Api>::read(const V& verb, uint64_t partitions, const CallOptions& options,
                                DoneOf<V> done) {
  struct FanOut {
    OwnedVerb<V> verb;
    DoneOf<V> done;
    size_t left;
    std::vector<std::optional<std::pair<OwnedVerb<typename V::Answer>, AnswerOrigin>>> answers;
    Status failure;
  };
  const auto all = std::make_shared<FanOut>(
      FanOut{OwnedVerb<V>(verb), std::move(done), partitions, {}, Status::success()});
  all->answers.resize(partitions);
  for (uint64_t partition = 0; partition < partitions; ++partition) {
    api_.template read_from<V>(
        group_of(verb.queue, partition), verb, options,
        [all, partition](const Result<typename V::Answer>& answer, const AnswerOrigin& origin) {
          if (answer.ok()) {
            all->answers[partition].emplace(OwnedVerb<typename V::Answer>(*answer), origin);
          } else {
            const bool says_more = answer.status().code() != Code::kNotFound;
            if (says_more || all->failure.ok()) {
              all->failure = answer.status();
            }
          }
          if (--all->left != 0) {
            return;
          }
          if (!all->failure.ok()) {
            const bool is_partly_there =
                std::any_of(all->answers.begin(), all->answers.end(),
                            [](const auto& each) { return each.has_value(); });
            all->done(Result<typename V::Answer>(failure_of(all->failure, is_partly_there)),
                      origin);
            return;
          }
          typename V::Answer total = {};
          for (auto& each : all->answers) {
            join(*each->first, each->second, total);
          }
          finish(*all->verb, all->answers, total);
          all->done(Result<typename V::Answer>(total), all->answers.front()->second);
        });
  }
}

// ---- batches of messages, split by partition ----------------------------------------------------

template <class Api>
template <class V>
std::vector<PartitionBatch<V>> PartitionRouter<Api>::shares_of(const V& verb, uint64_t partitions,
                                                               const CallOptions& options) {
  if constexpr (std::same_as<V, Produce>) {
    // Choose a partition for messages without an ordering key. A retry must reach the same
    // partition, so the choice is derived from the request's idempotency key or the message's
    // deduplication id, if there is one.
    const uint64_t any = options.key.none() ? turns_of(verb.queue).sent++
                                            : partition_of(options.key.name(), partitions);
    const V rest = {.queue = verb.queue};
    const auto choose = [&](const Produce::Message& message) -> uint64_t {
      if (!message.key.empty()) {
        return partition_of(message.key, partitions);
      }
      if (!message.dedup.empty()) {
        return partition_of(message.dedup, partitions);
      }
      return any % partitions;
    };
    return split(rest, &V::messages, verb.messages, choose);
  } else if constexpr (std::same_as<V, Restore>) {
    std::vector<PartitionBatch<V>> shares = split(
        V{.queue = verb.queue}, &V::messages, verb.messages, [&](const Restore::Message& message) {
          return message.key.empty() ? partition_of(message.number, partitions)
                                     : partition_of(message.key, partitions);
        });
    // Split the remaining fields of the Restore. Each deduplication id goes to the partition of its
    // message. The newest message id at the time of the backup (`verb.through`) goes only to the
    // partition that owns that id.
    for (uint64_t partition = 0; partition < partitions; ++partition) {
      V rest{.queue = verb.queue};
      std::copy_if(verb.ids.begin(), verb.ids.end(), std::back_inserter(rest.ids),
                   [&](const Restore::DedupEntry& id) {
                     return partition_of(id.number, partitions) == partition;
                   });
      rest.through =
          partition_of(verb.through, partitions) == partition ? verb.through : MessageId();
      if (!rest.ids.empty() || !rest.through.none()) {
        const auto share = std::find_if(
            shares.begin(), shares.end(),
            [&](const PartitionBatch<V>& each) { return each.partition == partition; });
        PartitionBatch<V>& into =
            share == shares.end()
                ? shares.emplace_back(PartitionBatch<V>{.partition = partition, .verb = rest})
                : *share;
        into.verb.ids = rest.ids;
        into.verb.through = rest.through;
      }
    }
    if (shares.empty()) {  // an empty request still needs a response
      shares.push_back({.partition = 0, .verb = {.queue = verb.queue}});
    }
    return shares;
  } else if constexpr (std::same_as<V, Append>) {
    // Append deduplicates by the writer's last sequence number. That number is stored in one
    // partition, so a writer must always use the same partition.
    return {{.partition = partition_of(verb.writer, partitions), .verb = verb}};
  } else {
    V rest = verb;  // the command for each partition keeps the lease or delay
    rest.receipts.clear();
    return split(rest, &V::receipts, verb.receipts,
                 [&](const Receipt& receipt) { return partition_of(receipt.message, partitions); });
  }
}

template <class Api>
template <class V>
struct PartitionRouter<Api>::SettleFanOut {
  struct PartitionReceipts {
    std::vector<size_t> places = {};
    std::vector<Receipt> receipts = {};
    Result<typename V::Answer> answer =
        Status(Code::kUnavailable, "the request was not sent to this partition");
  };

  void merge_part(const PartitionReceipts& part, ProduceResult& total) const {
    for (size_t at = 0; at < part.places.size(); ++at) {
      total.messages.resize(std::max(total.messages.size(), part.places[at] + 1));
      total.messages[part.places[at]] = part.answer->messages[at];
    }
  }
  void merge_part(const PartitionReceipts& part, SettleResult& total) const {
    total.done += part.answer->done;
    total.lease_end = std::max(total.lease_end, part.answer->lease_end);
    total.stale.insert(total.stale.end(), part.answer->stale.begin(), part.answer->stale.end());
  }
  void merge_part(const PartitionReceipts& part, BulkOperationResult& total) const {
    total.count += part.answer->count;
  }

  // Merges the results of all partitions. The outcome is unknown if only some partitions succeeded,
  // or if the outcome in any partition is unknown.
  [[nodiscard]] Result<typename V::Answer> joined() const {
    typename V::Answer total = {};
    Status stale;
    Status failure;
    size_t done_ones = 0;
    for (const PartitionReceipts& part : parts) {
      if (part.answer.ok()) {
        ++done_ones;
        merge_part(part, total);
      } else if (part.answer.status().code() == Code::kLeaseLost) {
        stale = part.answer.status();
        if constexpr (std::same_as<typename V::Answer, SettleResult>) {
          total.stale.insert(total.stale.end(), part.receipts.begin(), part.receipts.end());
        }
      } else if (failure.ok() || part.answer.status().code() == Code::kUnknownOutcome) {
        failure = part.answer.status();
      }
    }
    if (!failure.ok()) {
      if (done_ones != 0) {
        return Status(
            Code::kUnknownOutcome,
            "the request succeeded in some partitions and failed in another: " + failure.message());
      }
      return failure;
    }
    if (done_ones == 0) {
      return stale;
    }
    return Result<typename V::Answer>(total);
  }

  std::vector<PartitionReceipts> parts = {};
  size_t left = 0;
  DoneOf<V> done;
};

template <class Api>
template <class V>
void PartitionRouter<Api>::send(std::vector<PartitionBatch<V>> shares, uint64_t partitions,
                                const CallOptions& options, DoneOf<V> done) {
  if (shares.size() == 1) {
    PartitionBatch<V>& share = shares.front();
    const GroupId group = group_of(share.verb.queue, share.partition);
    return api_.template propose_to<V>(
        group, Partitioned{share.partition, partitions, std::move(share.verb)}, options,
        std::move(done));
  }
  using All = SettleFanOut<V>;
  const auto all = std::make_shared<All>(All{.left = shares.size(), .done = std::move(done)});
  for (PartitionBatch<V>& share : shares) {
    auto& part = all->parts.emplace_back();
    part.places = std::move(share.places);
    if constexpr (requires { share.verb.receipts; }) {
      part.receipts = share.verb.receipts;
    }
  }
  for (size_t at = 0; at < shares.size(); ++at) {
    PartitionBatch<V>& share = shares[at];
    const GroupId group = group_of(share.verb.queue, share.partition);
    api_.template propose_to<V>(
        group, Partitioned{share.partition, partitions, std::move(share.verb)}, options,
        [all, at](const Result<typename V::Answer>& answer, const AnswerOrigin& origin) {
          all->parts[at].answer = answer;
          if (--all->left == 0) {
            all->done(all->joined(), origin);
          }
        });
  }
}

// ---- consuming ----------------------------------------------------------------------------------

template <class Api>
uint64_t PartitionRouter<Api>::wait(const Consume& verb, uint64_t partitions,
                                    const CallOptions& options, DoneOf<Consume> done) {
  if (api_.waiters().is_full()) {
    done(Result<ConsumeResult>(
             Status(Code::kResourceExhausted, "too many clients are waiting at this node")),
         AnswerOrigin{});
    return 0;
  }
  const auto kept = api_.keep(verb, options, std::move(done));
  if (verb.ack.empty()) {
    return api_.waiters().add_any(waits_of(kept, partitions));
  }
  // The acknowledgement counts as the first attempt, so that the caller can already cancel the
  // call.
  return api_.waiters().add(
      {.group = api_.group_of(verb.queue),
       .subject = verb.subject(),
       .until = options.until,
       .attempt = [this, kept,
                   partitions](uint64_t id) { acknowledge_and_wait(id, kept, partitions); },
       .expire = [kept] { kept->done(ConsumeResult(), AnswerOrigin{}); }});
}

// Sends the receipts of a Consume to their partitions, if it has any. Then ends the attempt, and
// lets the consumer wait on all partitions.
template <class Api>
template <class Kept>
void PartitionRouter<Api>::acknowledge_and_wait(uint64_t attempt, const std::shared_ptr<Kept>& kept,
                                                uint64_t partitions) {
  if (kept->verb->ack.empty()) {
    return api_.waiters().change(attempt, waits_of(kept, partitions));
  }
  const auto on_settled = [this, attempt, kept, partitions, alive = api_.waiters().alive()](
                              const Result<SettleResult>& settled, const AnswerOrigin& origin) {
    if (!alive) {
      return;
    }
    if (settled.ok() && settled->stale.empty()) {
      kept->verb->ack.clear();
      return api_.waiters().change(attempt, waits_of(kept, partitions));
    }
    if (api_.waiters().end_attempt(attempt, Waiters::Outcome::kServed, {}) !=
        Waiters::NextAction::kAnswer) {
      return;
    }
    if (!settled.ok() && settled.status().code() != Code::kLeaseLost) {
      return kept->done(settled.status(), origin);
    }
    kept->done(ConsumeResult{.stale = settled.ok() ? settled->stale : kept->verb->ack}, origin);
  };
  // The Consume may go to the same group, so the Ack needs another idempotency key.
  const CallOptions options = {.timeout = kept->options.timeout,
                               .key = kept->options.key.in_epoch(limits::kPartitionsMax + 1)};
  send<Ack>(shares_of(Ack{kept->verb->queue, kept->verb->ack}, partitions, options), partitions,
            options, on_settled);
}

template <class Api>
template <class Kept>
std::vector<Waiters::Wait> PartitionRouter<Api>::waits_of(const std::shared_ptr<Kept>& kept,
                                                          uint64_t partitions) {
  // The timeout of one Consume on one partition. It is long enough for an election. If the group is
  // still unavailable then, the consumer tries the other partitions.
  constexpr Duration kAttemptMax = Duration::seconds(2);
  kept->partitions = partitions;
  kept->options.timeout = std::min(kept->options.timeout, kAttemptMax);
  const std::string_view queue = kept->verb->queue;
  const uint64_t turn = turns_of(queue).received++;
  std::vector<Waiters::Wait> waits;
  for (uint64_t at = 0; at < partitions; ++at) {
    const uint64_t partition = (turn + at) % partitions;
    const GroupId group = group_of(queue, partition);
    Waiters::Wait wait = api_.wait_at(
        group, kept,
        [this, group, partition, partitions](const auto& each, const CallOptions& how,
                                             auto on_answer) {
          using Each = std::decay_t<decltype(each)>;
          if (partitions == 1) {
            api_.template propose_to<Each>(group, each, how, std::move(on_answer));
          } else {
            api_.template propose_to<Each>(group, Partitioned{partition, partitions, each}, how,
                                           std::move(on_answer));
          }
        });
    wait.subject = awaited(queue, partitions);
    waits.push_back(std::move(wait));
  }
  return waits;
}

template <class Api>
template <class Kept>
bool PartitionRouter<Api>::change(uint64_t wait, const std::shared_ptr<Kept>& kept) {
  const uint64_t partitions = known_partitions(kept->verb->queue).value_or(kept->partitions);
  if (partitions == kept->partitions) {
    return false;
  }
  if (kept->options.fence.none()) {
    acknowledge_and_wait(wait, kept, partitions);
  } else if (api_.waiters().end_attempt(wait, Waiters::Outcome::kServed, {}) ==
             Waiters::NextAction::kAnswer) {
    kept->done(Result<ConsumeResult>(no_fence()), AnswerOrigin{});
  }
  return true;
}

}  // namespace quorate::service::queue
