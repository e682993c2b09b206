// SPDX-License-Identifier: Apache-2.0
// Shares: the verbs about messages, as a command to each partition that has some of them. The third
// part of spread.h, which includes it.
#pragma once

#include <algorithm>
#include <iterator>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "service/queue/spread.h"

namespace quorate::service::queue {

// ---- messages: a share for each partition -------------------------------------------------------

template <class Api>
template <class V>
std::vector<Share<V>> Spread<Api>::shares_of(const V& verb, uint64_t partitions,
                                             const CallOptions& options) {
  if constexpr (std::same_as<V, Produce>) {
    // A request that is repeated has its key, and a message its id: they find the same partition.
    const uint64_t any = options.key.none() ? turns_of(verb.queue).sent++
                                            : partition_of(options.key.name(), partitions);
    const V rest = {.queue = verb.queue};
    return split(rest, &V::messages, verb.messages, [&](const Produce::Message& message) {
      return !message.key.empty()     ? partition_of(message.key, partitions)
             : !message.dedup.empty() ? partition_of(message.dedup, partitions)
                                      : any % partitions;
    });
  } else if constexpr (std::same_as<V, Restore>) {
    std::vector<Share<V>> shares = split(
        V{.queue = verb.queue}, &V::messages, verb.messages, [&](const Restore::Message& message) {
          return message.key.empty() ? partition_of(message.number, partitions)
                                     : partition_of(message.key, partitions);
        });
    // Remembered ids, and the last number, are of the partition that the number tells.
    for (uint64_t partition = 0; partition < partitions; ++partition) {
      V rest{.queue = verb.queue};
      std::copy_if(
          verb.ids.begin(), verb.ids.end(), std::back_inserter(rest.ids),
          [&](const Restore::Id& id) { return partition_of(id.number, partitions) == partition; });
      rest.through =
          partition_of(verb.through, partitions) == partition ? verb.through : MessageId();
      if (!rest.ids.empty() || !rest.through.none()) {
        const auto share = std::find_if(shares.begin(), shares.end(), [&](const Share<V>& each) {
          return each.partition == partition;
        });
        Share<V>& into = share == shares.end()
                             ? shares.emplace_back(Share<V>{.partition = partition, .verb = rest})
                             : *share;
        into.verb.ids = rest.ids;
        into.verb.through = rest.through;
      }
    }
    if (shares.empty()) {  // it has to be answered all the same
      shares.push_back({.partition = 0, .verb = {.queue = verb.queue}});
    }
    return shares;
  } else if constexpr (std::same_as<V, Append>) {
    // The partition that knows the last number of a writer gets all of its messages.
    return {{.partition = partition_of(verb.writer, partitions), .verb = verb}};
  } else {
    V rest = verb;  // a lease or a delay is for all of them
    rest.receipts.clear();
    return split(rest, &V::receipts, verb.receipts,
                 [&](const Receipt& receipt) { return partition_of(receipt.message, partitions); });
  }
}

template <class Api>
template <class V>
struct Spread<Api>::Gathered {
  struct Part {
    std::vector<size_t> places = {};
    std::vector<Receipt> receipts = {};
    Result<typename V::Answer> answer = Status(Code::kUnavailable, "it was not asked");
  };

  void merge_part(const Part& part, Produced& total) const {
    for (size_t at = 0; at < part.places.size(); ++at) {
      total.messages.resize(std::max(total.messages.size(), part.places[at] + 1));
      total.messages[part.places[at]] = part.answer->messages[at];
    }
  }
  void merge_part(const Part& part, Settled& total) const {
    total.done += part.answer->done;
    total.lease_end = std::max(total.lease_end, part.answer->lease_end);
    total.stale.insert(total.stale.end(), part.answer->stale.begin(), part.answer->stale.end());
  }
  void merge_part(const Part& part, Moved& total) const { total.count += part.answer->count; }

  // A verb that was done in some partitions and not in others is neither done nor refused; nor is
  // it refused if one of them may have done its share.
  [[nodiscard]] Result<typename V::Answer> joined() const {
    typename V::Answer total = {};
    Status stale;
    Status failure;
    size_t done_ones = 0;
    for (const Part& part : parts) {
      if (part.answer.ok()) {
        ++done_ones;
        merge_part(part, total);
      } else if (part.answer.status().code() == Code::kLeaseLost) {
        stale = part.answer.status();
        if constexpr (std::same_as<typename V::Answer, Settled>) {
          total.stale.insert(total.stale.end(), part.receipts.begin(), part.receipts.end());
        }
      } else if (failure.ok() || part.answer.status().code() == Code::kUnknownOutcome) {
        failure = part.answer.status();
      }
    }
    if (!failure.ok()) {
      return done_ones == 0
                 ? failure
                 : Status(Code::kUnknownOutcome,
                          "some partitions did their share, and one did not: " + failure.message());
    }
    return done_ones == 0 ? Result<typename V::Answer>(stale) : Result<typename V::Answer>(total);
  }

  std::vector<Part> parts = {};
  size_t left = 0;
  DoneOf<V> done;
};

template <class Api>
template <class V>
void Spread<Api>::send(std::vector<Share<V>> shares, uint64_t partitions,
                       const CallOptions& options, DoneOf<V> done) {
  if (shares.size() == 1) {
    Share<V>& share = shares.front();
    const GroupId group = group_of(share.verb.queue, share.partition);
    return api_.template propose_to<V>(
        group, Partitioned{share.partition, partitions, std::move(share.verb)}, options,
        std::move(done));
  }
  using All = Gathered<V>;
  const auto all = std::make_shared<All>(All{.left = shares.size(), .done = std::move(done)});
  for (Share<V>& share : shares) {
    auto& part = all->parts.emplace_back();
    part.places = std::move(share.places);
    if constexpr (requires { share.verb.receipts; }) {
      part.receipts = share.verb.receipts;
    }
  }
  for (size_t at = 0; at < shares.size(); ++at) {
    Share<V>& share = shares[at];
    const GroupId group = group_of(share.verb.queue, share.partition);
    api_.template propose_to<V>(
        group, Partitioned{share.partition, partitions, std::move(share.verb)}, options,
        [all, at](const Result<typename V::Answer>& answer, const Origin& origin) {
          all->parts[at].answer = answer;
          if (--all->left == 0) {
            all->done(all->joined(), origin);
          }
        });
  }
}

// ---- taking messages ----------------------------------------------------------------------------

template <class Api>
uint64_t Spread<Api>::wait(const Consume& verb, uint64_t partitions, const CallOptions& options,
                           DoneOf<Consume> done) {
  if (api_.waiters().is_full()) {
    done(Result<Delivered>(
             Status(Code::kResourceExhausted, "as many clients wait at this node as may")),
         Origin{});
    return 0;
  }
  const auto kept = api_.keep(verb, options, std::move(done));
  return api_.waiters().add_any(waits_of(kept, partitions));
}

template <class Api>
template <class Kept>
std::vector<Waiters::Wait> Spread<Api>::waits_of(const std::shared_ptr<Kept>& kept,
                                                 uint64_t partitions) {
  // Long enough for an election; then the client tries the other groups.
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
bool Spread<Api>::change(uint64_t wait, const std::shared_ptr<Kept>& kept) {
  const uint64_t partitions = known_partitions(kept->verb->queue).value_or(kept->partitions);
  if (partitions == kept->partitions) {
    return false;
  }
  if (kept->options.fence.none()) {
    api_.waiters().change(wait, waits_of(kept, partitions));
  } else if (api_.waiters().end_attempt(wait, Waiters::Outcome::kServed, {}) ==
             Waiters::Next::kAnswer) {
    kept->done(Result<Delivered>(no_fence()), Origin{});
  }
  return true;
}

}  // namespace quorate::service::queue
