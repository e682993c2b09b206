// SPDX-License-Identifier: Apache-2.0
// Rounds: the verbs about whole queues, as commands to one partition after the other, and as
// questions to all of them. The second part of spread.h, which includes it.
#pragma once

#include <algorithm>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "service/queue/spread.h"

namespace quorate::service::queue {

// ---- whole queues: one partition after the other ------------------------------------------------

template <class Api>
template <class V>
struct Spread<Api>::Round {
  Round(const V& asked, uint64_t count, const CallOptions& options, DoneOf<V> then)
      : verb(asked),
        partitions(count),
        timeout(options.timeout),
        key(options.key),
        done(std::move(then)) {}
  // Removing begins at the end.
  [[nodiscard]] uint64_t partition() const {
    return std::same_as<V, Drop> ? partitions - 1 - at : at;
  }

  OwnedVerb<V> verb;
  const uint64_t partitions;
  const Duration timeout;
  const CommandKey key;
  DoneOf<V> done;
  std::optional<Settings> settings = {};  // of the queue that is being removed
  uint64_t at = 0;
  bool is_first_step = true;  // in its partition; a retry gets the answer of that
  typename V::Answer total = {};
};

template <class Api>
template <class V>
void Spread<Api>::configure(const V& verb, uint64_t partitions, const CallOptions& options,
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
    done(Result<Configured>(std::move(refusal)), Origin{});
    return;
  }
  go_round(std::make_shared<Round<V>>(verb, wanted, options, std::move(done)));
}

// Looks first, so that it seldom begins in vain. Then it goes round twice: no partition is removed
// before all of them have refused to take more messages. If one of them has got a message since,
// the others are as they were, with all ids that they remember.
template <class Api>
void Spread<Api>::remove(const Drop& verb, uint64_t partitions, const CallOptions& options,
                         DoneOf<Drop> done) {
  const Drop first = {.queue = verb.queue, .prepares = true};
  const auto round = std::make_shared<Round<Drop>>(first, partitions, options, std::move(done));
  read(Info{verb.queue}, partitions, {.timeout = options.timeout},
       [this, round, alive = api_.waiters().alive()](const Result<QueueDetails>& details,
                                                     const Origin& origin) {
         if (!*alive) {
           return;
         }
         const Code code = details.ok() ? Code::kOk : details.status().code();
         const bool is_partly_gone = code == Code::kNotFound || code == Code::kPreconditionFailed;
         Status refusal = details.ok() || is_partly_gone ? Status() : details.status();
         if (details.ok()) {
           round->settings = details->settings;
           const Counts& counts = details->counts;
           const uint64_t living = counts.waiting + counts.delayed + counts.in_flight;
           refusal = living + counts.dead == 0 ? Status() : not_empty(living, counts.dead);
         }
         if (!refusal.ok()) {
           round->done(Result<Dropped>(std::move(refusal)), origin);
           return;
         }
         go_round(round);
       });
}

template <class Api>
template <class V>
void Spread<Api>::go_round(std::shared_ptr<Round<V>> round) {
  const uint64_t partition = round->partition();
  bool has_key = std::exchange(round->is_first_step, false);
  if constexpr (std::same_as<V, Drop>) {
    has_key = round->verb->prepares;  // else a partition would answer as it did in the first round
  }
  const CommandKey key = has_key ? round->key : CommandKey();
  api_.template propose_to<V>(
      group_of(round->verb->queue, partition),
      Partitioned{partition, round->partitions, *round->verb},
      {.timeout = round->timeout, .key = key},
      [this, round, alive = api_.waiters().alive()](const Result<typename V::Answer>& answer,
                                                    const Origin& origin) {
        if (!*alive) {
          return;
        }
        if constexpr (std::same_as<V, Drop>) {
          const bool is_refused =
              !answer.ok() && answer.status().code() == Code::kPreconditionFailed;
          if (is_refused && round->at > 0 && round->settings.has_value()) {
            const Configure again = configure_as(round->verb->queue, *round->settings);
            const auto tell = [round, refusal = answer.status()](const Result<Configured>&,
                                                                 const Origin& where) {
              round->done(Result<Dropped>(refusal), where);
            };
            return go_round(std::make_shared<Round<Configure>>(
                again, round->partitions, CallOptions{.timeout = round->timeout}, tell));
          }
        }
        if (!answer.ok()) {
          round->done(answer, origin);
          return;
        }
        if constexpr (Stepwise<V>) {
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

// ---- looking ------------------------------------------------------------------------------------

inline void join(const QueueDetails& part, const Origin&, QueueDetails& total) {
  if (total.number.none()) {
    total = part;
    return;
  }
  add_up(part.counts, total.counts);
  if (part.oldest != Stamp() && (total.oldest == Stamp() || part.oldest < total.oldest)) {
    total.oldest = part.oldest;
  }
}
inline void join(const MessagePage& part, const Origin&, MessagePage& total) {
  total.messages.insert(total.messages.end(), part.messages.begin(), part.messages.end());
  total.more = total.more || part.more;
}
inline void join(const Places& part, const Origin& origin, Places& total) {
  for (Places::Place place : part.partitions) {
    place.group = origin.group;
    place.node = origin.node;
    total.partitions.push_back(place);
  }
}

// Returns the messages in the order of their numbers, at most as many as requested, and none after
// a message for which its partition had no room: the next page begins after the last one of this
// page.
inline void finish(const Peek& verb, const auto& parts, MessagePage& total) {
  MessageId last(UINT64_MAX);
  for (const auto& part : parts) {
    const MessagePage& page = *part->first;
    last = page.more && !page.messages.empty() ? std::min(last, page.messages.back().id) : last;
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

// A queue is there in part while it is created or removed, and after either has failed.
inline Status failure_of(const Status& failure, bool is_partly_there) {
  return failure.code() == Code::kNotFound && is_partly_there
             ? Status(Code::kPreconditionFailed,
                      "some partitions of the queue are missing: create or remove it again")
             : failure;
}

template <class Api>
template <class V>
void Spread<Api>::read(const V& verb, uint64_t partitions, const CallOptions& options,
                       DoneOf<V> done) {
  struct All {
    OwnedVerb<V> verb;
    DoneOf<V> done;
    size_t left;
    std::vector<std::optional<std::pair<OwnedVerb<typename V::Answer>, Origin>>> answers;
    Status failure;
  };
  const auto all = std::make_shared<All>(
      All{OwnedVerb<V>(verb), std::move(done), partitions, {}, Status::success()});
  all->answers.resize(partitions);
  for (uint64_t partition = 0; partition < partitions; ++partition) {
    api_.template read_from<V>(
        group_of(verb.queue, partition), verb, options,
        [all, partition](const Result<typename V::Answer>& answer, const Origin& origin) {
          if (answer.ok()) {
            all->answers[partition].emplace(OwnedVerb<typename V::Answer>(*answer), origin);
          } else {
            const bool says_more = answer.status().code() != Code::kNotFound;
            all->failure = says_more || all->failure.ok() ? answer.status() : all->failure;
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

}  // namespace quorate::service::queue
