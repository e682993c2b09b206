// SPDX-License-Identifier: Apache-2.0
// PubSubWorkload: tests what a node pushes to Redis clients: Pub/Sub messages, and the
// invalidations of client-side caching.
//
// Each channel has one publisher. It sends numbered messages one at a time, and increments a
// counter with each. Subscribers join and leave channels, stop reading, and break their
// connections. Trackers cache the counters with CLIENT TRACKING.
//
// The checks:
//   - Within one connection, no message is repeated, and none overtakes an acknowledged one.
//   - A subscriber receives every acknowledged message between its SUBSCRIBE and its UNSUBSCRIBE,
//     unless it is disconnected. It receives no message while it is not subscribed.
//   - When the cluster has healed, no tracker keeps an old value.
#pragma once

#include <array>
#include <cstdint>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "programs/sim/workloads/redis_keyspace.h"
#include "programs/sim/world/workload.h"

namespace quorate::sim {

class PubSubWorkload final : public Workload {
 public:
  PubSubWorkload(Cluster& cluster, RedisKeyspace& keyspace)
      : Workload(cluster, cluster.plan().redis_clients), keyspace_(keyspace) {}

  void start() override;
  [[nodiscard]] bool idle() override { return describe_unfinished().empty(); }
  [[nodiscard]] std::string describe_unfinished() override;

 private:
  static constexpr size_t kChannels = 2;

  // The value of a counter, and the epoch of its key (RedisKeyspace::epoch_of()).
  struct Count {
    size_t epoch = 0;
    int64_t value = 0;
  };
  struct Channel {
    std::string name;  // the channel's name, and also the key of its counter
    std::shared_ptr<RedisConnection> publisher;
    std::vector<bool> is_acknowledged;  // whether PUBLISH succeeded, by message number
    Count counter;                      // the latest value that the publisher has seen
  };
  struct Subscription {
    enum class State : uint8_t { kNone, kJoining, kActive, kLeaving };
    State state = State::kNone;
    size_t begin = 0;  // messages from this number on must arrive, if they were acknowledged
    size_t end = 0;    // after UNSUBSCRIBE, messages from this number on need not arrive
    std::set<size_t> received;
  };
  struct Subscriber {
    std::shared_ptr<RedisConnection> connection;
    bool uses_patterns = false;
    std::array<Subscription, kChannels> subscriptions;
  };
  struct TrackingClient {
    std::shared_ptr<RedisConnection> connection;
    std::array<std::optional<Count>, kChannels> cached;
  };

  void schedule_publish(Channel& channel);
  void publish(Channel& channel);

  void run_subscriber(Subscriber& subscriber);
  void toggle_subscription(Subscriber& subscriber, size_t channel);
  void on_push(Subscriber& subscriber, const RedisReply& push);
  void on_message(const Channel& channel, Subscription& subscription, size_t number);
  // Describes the first acknowledged message before `end` that has not arrived, or returns "".
  [[nodiscard]] static std::string find_gap(const Channel& channel,
                                            const Subscription& subscription, size_t end);

  void schedule_tracked_read(TrackingClient& tracker);
  void tracked_read(TrackingClient& tracker);
  void on_invalidation(TrackingClient& tracker, const RedisReply& push);
  [[nodiscard]] bool is_stale(const Count& cached, const Channel& channel);

  // Returns kChannels if there is no such channel.
  [[nodiscard]] size_t index_of(std::string_view name) const;

  RedisKeyspace& keyspace_;
  std::array<Channel, kChannels> channels_;
  std::vector<Subscriber> subscribers_;
  std::vector<TrackingClient> trackers_;
};

}  // namespace quorate::sim
