// SPDX-License-Identifier: Apache-2.0
#include "programs/sim/workloads/pubsub_workload.h"

#include <algorithm>

#include "base/format.h"

namespace quorate::sim {
namespace {

constexpr size_t kSubscriberCount = 4;
constexpr size_t kTrackerCount = 3;

bool is_connected(const std::shared_ptr<RedisConnection>& connection) {
  return connection != nullptr && connection->is_open();
}

}  // namespace

void PubSubWorkload::start() {
  const SimulationPlan& plan = cluster_.plan();
  if (plan.redis_clients == 0) {
    return;
  }
  for (uint32_t at = 0; at < kChannels; ++at) {
    const GroupId group(1 + at % static_cast<uint32_t>(plan.groups));
    channels_[at].name = key_in_group(plan, group, "channel" + std::to_string(at));
    schedule_publish(channels_[at]);
  }
  subscribers_.resize(kSubscriberCount);
  for (Subscriber& subscriber : subscribers_) {
    run_subscriber(subscriber);
  }
  trackers_.resize(kTrackerCount);
  for (TrackingClient& tracker : trackers_) {
    schedule_tracked_read(tracker);
  }
}

size_t PubSubWorkload::index_of(std::string_view name) const {
  return static_cast<size_t>(std::ranges::find(channels_, name, &Channel::name) -
                             channels_.begin());
}

std::string PubSubWorkload::describe_unfinished() {
  for (size_t at = 0; at < kChannels; ++at) {
    const Channel& channel = channels_[at];
    for (const Subscriber& subscriber : subscribers_) {
      const Subscription& subscription = subscriber.subscriptions[at];
      if (!is_connected(subscriber.connection) ||
          subscription.state == Subscription::State::kNone) {
        continue;
      }
      if (subscription.state != Subscription::State::kActive) {
        return str_format("a subscriber of {} gets no confirmation", channel.name);
      }
      if (std::string gap = find_gap(channel, subscription, channel.is_acknowledged.size());
          !gap.empty()) {
        return gap;
      }
    }
    for (const TrackingClient& tracker : trackers_) {
      if (is_connected(tracker.connection) && tracker.cached[at].has_value() &&
          is_stale(*tracker.cached[at], channel)) {
        return "a client with CLIENT TRACKING still caches a stale value of " + channel.name;
      }
    }
  }
  return "";
}

// ---- publishers ---------------------------------------------------------------------------------

void PubSubWorkload::schedule_publish(Channel& channel) {
  world_.schedule_after(think_time(), [this, &channel] { publish(channel); });
}

void PubSubWorkload::publish(Channel& channel) {
  if (stopped_) {
    return;
  }
  if (!is_connected(channel.publisher)) {
    channel.publisher = keyspace_.connect(prng_, {});
  }
  if (channel.publisher == nullptr) {
    return schedule_publish(channel);
  }
  const size_t number = channel.is_acknowledged.size();
  channel.is_acknowledged.push_back(false);
  channel.publisher->send({"PUBLISH", channel.name, std::to_string(number)},
                          [&channel, number](const RedisReply* reply) {
                            channel.is_acknowledged[number] = status_of(reply).ok();
                          });
  channel.publisher->send(
      {"INCR", channel.name},
      [this, &channel, epoch = keyspace_.epoch_of(channel.name)](const RedisReply* reply) {
        if (status_of(reply).ok()) {
          channel.counter = {epoch, reply->number};
        }
        schedule_publish(channel);
      });
}

// ---- subscribers --------------------------------------------------------------------------------

void PubSubWorkload::run_subscriber(Subscriber& subscriber) {
  if (stopped_) {
    return;
  }
  world_.schedule_after(think_time() * 4, [this, &subscriber] { run_subscriber(subscriber); });
  if (!is_connected(subscriber.connection)) {
    subscriber = {
        keyspace_.connect(prng_, {.is_resp3 = prng_.bernoulli(1, 2)}), prng_.bernoulli(1, 3), {}};
    if (subscriber.connection != nullptr) {
      subscriber.connection->on_push(
          [this, &subscriber](const RedisReply& push) { on_push(subscriber, push); });
      toggle_subscription(subscriber, 0);
    }
    return;
  }
  const uint64_t choice = prng_.below(100);
  if (choice < 2) {
    subscriber.connection->reset();
  } else if (choice < 10) {
    subscriber.connection->stall(world_.random_between(Duration(), Duration::seconds(1)));
  } else if (choice < 50) {
    for (int64_t pipelined = prng_.between(1, 3); pipelined > 0; --pipelined) {
      toggle_subscription(subscriber, prng_.below(kChannels));
    }
  }
}

// Subscribes to the channel or unsubscribes from it. With PSUBSCRIBE, the pattern is simply the
// channel's name.
void PubSubWorkload::toggle_subscription(Subscriber& subscriber, size_t channel) {
  Subscription& subscription = subscriber.subscriptions[channel];
  std::string command = subscriber.uses_patterns ? "P" : "";
  if (subscription.state == Subscription::State::kNone) {
    subscription.state = Subscription::State::kJoining;
    command += "SUBSCRIBE";
  } else if (subscription.state == Subscription::State::kActive) {
    subscription.state = Subscription::State::kLeaving;
    // The subscriber is allowed to miss the newest message, because its PUBLISH may still be in
    // flight and may take effect after this UNSUBSCRIBE.
    subscription.end = std::max<size_t>(channels_[channel].is_acknowledged.size(), 1) - 1;
    command += "UNSUBSCRIBE";
  } else {
    return;
  }
  subscriber.connection->send({command, channels_[channel].name}, nullptr);
}

void PubSubWorkload::on_push(Subscriber& subscriber, const RedisReply& push) {
  const size_t index = push.elements.size() < 3 ? kChannels : index_of(push.elements[1].text);
  if (index == kChannels) {
    return report_violation("a subscriber received an unexpected reply: " + push.text);
  }
  const Channel& channel = channels_[index];
  Subscription& subscription = subscriber.subscriptions[index];
  const std::string& kind = push.elements[0].text;
  using State = Subscription::State;
  const State state = subscription.state;
  if (kind.ends_with("message") && (state == State::kActive || state == State::kLeaving)) {
    on_message(channel, subscription,
               static_cast<size_t>(leading_number(push.elements.back().text)));
  } else if (kind.ends_with("unsubscribe") && state == State::kLeaving) {
    subscription.state = State::kNone;
    if (const std::string gap = find_gap(channel, subscription, subscription.end); !gap.empty()) {
      report_violation(gap);
    }
  } else if ((kind == "subscribe" || kind == "psubscribe") && state == State::kJoining) {
    subscription.state = State::kActive;
    subscription.begin = channel.is_acknowledged.size();
  } else {
    report_violation(
        str_format("a subscriber of {} received an unexpected {}", channel.name, kind));
  }
}

// Checks the order of a received message. If a PUBLISH was acknowledged, it took effect before the
// next PUBLISH was sent, so its message must arrive in order. If the outcome of a PUBLISH is
// unknown, its message may arrive at any later time, or never.
void PubSubWorkload::on_message(const Channel& channel, Subscription& subscription, size_t number) {
  world_.count("redis_message");
  const std::string message = str_format("message {} of {}", number, channel.name);
  if (number >= channel.is_acknowledged.size() || !subscription.received.insert(number).second) {
    return report_violation(message + " was received more often than it was sent");
  }
  if (channel.is_acknowledged[number] && *subscription.received.rbegin() > number) {
    return report_violation(message + " was received after a later one");
  }
  if (const std::string gap = find_gap(channel, subscription, number); !gap.empty()) {
    return report_violation(gap);
  }
  if (channel.is_acknowledged[number] || number >= subscription.begin) {
    subscription.begin = number + 1;
  }
}

std::string PubSubWorkload::find_gap(const Channel& channel, const Subscription& subscription,
                                     size_t end) {
  for (size_t number = subscription.begin; number < end; ++number) {
    if (channel.is_acknowledged[number] && !subscription.received.contains(number)) {
      return str_format("a subscriber has missed message {} of {}", number, channel.name);
    }
  }
  return "";
}

// ---- trackers -----------------------------------------------------------------------------------

void PubSubWorkload::schedule_tracked_read(TrackingClient& tracker) {
  if (!stopped_) {
    world_.schedule_after(think_time(), [this, &tracker] { tracked_read(tracker); });
  }
}

// Reads a counter and caches it, as a client with CLIENT TRACKING does. This tests that an
// invalidation never arrives before the reply that it invalidates. If that happened, the stale
// value would stay cached, and the workload's final check would report it.
void PubSubWorkload::tracked_read(TrackingClient& tracker) {
  if (!is_connected(tracker.connection)) {
    tracker = {keyspace_.connect(prng_, {.is_resp3 = true}), {}};
    if (tracker.connection == nullptr) {
      return schedule_tracked_read(tracker);
    }
    tracker.connection->on_push(
        [this, &tracker](const RedisReply& push) { on_invalidation(tracker, push); });
    return tracker.connection->send({"CLIENT", "TRACKING", "ON"},
                                    [this, &tracker](const RedisReply* reply) {
                                      if (!status_of(reply).ok()) {
                                        tracker.connection->reset();
                                      }
                                      schedule_tracked_read(tracker);
                                    });
  }
  const size_t index = prng_.below(kChannels);
  if (tracker.cached[index]) {
    return schedule_tracked_read(tracker);
  }
  tracker.connection->send(
      {"GET", channels_[index].name}, [this, &tracker, index](const RedisReply* reply) {
        if (status_of(reply).ok()) {
          tracker.cached[index] = {keyspace_.epoch_of(channels_[index].name),
                                   reply->kind == '_' ? 0 : leading_number(reply->text)};
        }
        schedule_tracked_read(tracker);
      });
}

// A counter begins again when its volatile partition is lost.
bool PubSubWorkload::is_stale(const Count& cached, const Channel& channel) {
  const size_t epoch = keyspace_.epoch_of(channel.name);
  return (cached.epoch != epoch && cached.value != 0) ||
         (channel.counter.epoch == epoch && cached.value < channel.counter.value);
}

void PubSubWorkload::on_invalidation(TrackingClient& tracker, const RedisReply& push) {
  world_.count("redis_invalidated");
  const RedisReply& keys = push.elements.at(1);
  if (keys.kind == '_') {
    tracker.cached = {};
  }
  for (const RedisReply& key : keys.elements) {
    tracker.cached.at(index_of(key.text)).reset();
  }
}

}  // namespace quorate::sim
