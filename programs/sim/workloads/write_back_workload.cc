// SPDX-License-Identifier: Apache-2.0
#include "programs/sim/workloads/write_back_workload.h"

#include <algorithm>
#include <cstdlib>

#include "base/format.h"

namespace quorate::sim {
namespace {

constexpr uint64_t kWriteBackEntriesMax = 4;
constexpr Duration kWriteBackDelay = Duration::millis(50);
constexpr Duration kWriteBackRequestTimeout = Duration::seconds(2);
constexpr uint64_t kWriteBackReadsPercent = 70;
constexpr uint64_t kWriteBackEvictionsPercent = 10;
// Clients with even numbers use the first region.
constexpr service::cache::Configure kBackedRegions[] = {
    {.region = "saved-later",
     .entries_max = kWriteBackEntriesMax,
     .write_back_delay = kWriteBackDelay},
    {.region = "saved-at-once",
     .entries_max = kWriteBackEntriesMax,
     .backing_keyspace = "saved-at-once.saved"}};

std::string_view backed_region_of(uint32_t client) { return kBackedRegions[client % 2].region; }

}  // namespace

WriteBackWorkload::WriteBackWorkload(Cluster& cluster)
    : Workload(cluster, cluster.plan().write_back_clients),
      clients_(cluster.plan().write_back_clients) {
  for (uint32_t i = 0; i < clients_.size(); ++i) {
    clients_[i].number = i + 1;
  }
}

void WriteBackWorkload::start() {
  if (!clients_.empty()) {
    configure(0);
  }
}

// Creates the regions, retrying until that succeeds. The clients start only afterwards.
void WriteBackWorkload::configure(size_t region) {
  if (configured_regions_ != region || stopped_) {
    return;
  }
  world_.schedule_after(Duration::millis(300), [this, region] { configure(region); });
  const NodeId id = cluster_.random_entry_node(prng_);
  if (!cluster_.is_running(id) || cluster_.is_paused(id)) {
    return;
  }
  const auto on_done = [this, region](const auto& done, const state::AnswerOrigin&) {
    if (!done.ok() || configured_regions_ != region) {
      return;
    }
    if (++configured_regions_ < std::size(kBackedRegions)) {
      return configure(configured_regions_);
    }
    for (Client& client : clients_) {
      schedule_next(client);
    }
    toggle_region_settings();
  };
  world_.schedule_after(cluster_.incarnation(id), Duration(), [this, id, region, on_done] {
    bootstrap_meta_group(id);  // it stores the settings of a region
    cluster_.frontend<CacheFrontend>(id)->api().call(kBackedRegions[region], {}, on_done);
  });
}

// Simulates an administrator who keeps removing and recreating the regions through random nodes,
// without waiting for the outcome. Their backing keyspaces stay.
void WriteBackWorkload::toggle_region_settings() {
  if (stopped_) {
    return;
  }
  world_.schedule_after(world_.random_between(kWriteBackDelay, kWriteBackDelay * 10),
                        [this] { toggle_region_settings(); });
  const NodeId id = cluster_.random_entry_node(prng_);
  if (!cluster_.is_running(id)) {
    return;
  }
  world_.schedule_after(
      cluster_.incarnation(id), Duration(), [this, id, removes = prng_.bernoulli(1, 8)] {
        if (!cluster_.is_alive(id)) {
          return;
        }
        const auto count_outcome = [this](const auto& done, const state::AnswerOrigin&) {
          world_.count(done.ok() ? "saved_later_moved" : "saved_later_not_moved");
        };
        auto& api = cluster_.frontend<CacheFrontend>(id)->api();
        for (const service::cache::Configure& settings : kBackedRegions) {
          if (removes) {
            api.call(service::cache::Drop{settings.region}, {}, count_outcome);
          } else {
            api.call(settings, {}, count_outcome);
          }
        }
      });
}

std::string WriteBackWorkload::key_of(const Client& client) {
  return "count-" + std::to_string(client.number) + "-" + std::to_string(client.key_generation);
}

void WriteBackWorkload::schedule_next(Client& client) {
  world_.schedule_after(think_time(), [this, &client, step = ++client.step] {
    if (client.step == step && !stopped_) {
      begin_operation(client);
    }
  });
}

// Sends a request to a random node. The request runs inside the node's simulated process, so it is
// delayed if the node is paused, and dropped if the node dies.
void WriteBackWorkload::begin_operation(Client& client) {
  const NodeId id = cluster_.random_entry_node(prng_);
  if (!cluster_.is_running(id)) {
    return schedule_next(client);
  }
  const bool is_read = prng_.bernoulli(kWriteBackReadsPercent, 100);
  const uint64_t step = ++client.step;
  world_.schedule_after(cluster_.incarnation(id), Duration(), [this, &client, id, step, is_read] {
    if (client.step == step && cluster_.is_alive(id)) {
      check_handover(id);
      if (is_read && prng_.bernoulli(kWriteBackEvictionsPercent, 100)) {
        evict(client, *cluster_.frontend<CacheFrontend>(id));
      } else if (is_read) {
        read(client, *cluster_.frontend<CacheFrontend>(id));
      } else {
        write(client, *cluster_.frontend<CacheFrontend>(id));
      }
    }
  });
  world_.schedule_after(kWriteBackRequestTimeout, [this, &client, step, is_read] {
    if (client.step == step) {
      if (!is_read) {
        client = Client{client.number, client.step, client.key_generation + 1};
      }
      schedule_next(client);
    }
  });
}

// A former leader nearly always saves its writes before its successor fences it off, so reads alone
// would not notice a transfer that has left some behind.
void WriteBackWorkload::check_handover(NodeId id) {
  if (cluster_.plan().write_back_is_lossless == 0) {
    return;
  }
  for (const auto& buffer : cluster_.node(id)->cache().write_buffers()) {
    if (buffer->is_orphaned && buffer->unsaved_count() != 0) {
      report_violation(str_format("node {} has transferred a group with unsaved writes", id));
    }
  }
}

void WriteBackWorkload::write(Client& client, CacheFrontend& frontend) {
  const std::string key = key_of(client);
  const std::string value = std::to_string(++client.last_written);
  frontend.api().call(
      service::cache::Put{.region = backed_region_of(client.number), .key = key, .value = value},
      {.timeout = cluster_.plan().attempt_timeout},
      [this, &client, step = client.step](const Result<service::cache::PutResult>& written,
                                          const state::AnswerOrigin& origin) {
        if (client.step != step) {
          return;
        }
        if (written.ok()) {
          world_.count("saved_later_written");
          client.min_values[leader_of(client, origin.group, written->version)] =
              client.last_written;
        } else if (info_of(written.status().code()).retry != RetrySafety::kSafe) {
          client = Client{client.number, client.step, client.key_generation + 1};
        }
        schedule_next(client);
      });
}

void WriteBackWorkload::read(Client& client, CacheFrontend& frontend) {
  Client& owner = clients_[prng_.below(clients_.size())];
  const std::string key = key_of(owner);
  frontend.api().call(
      service::cache::Get{.region = backed_region_of(owner.number), .key = key},
      {.timeout = cluster_.plan().attempt_timeout},
      [this, &client, step = client.step, &owner, key_generation = owner.key_generation,
       min_values = owner.min_values](const Result<service::cache::Entry>& entry,
                                      const state::AnswerOrigin& origin) {
        if (client.step != step) {
          return;
        }
        if (entry.ok()) {
          const Leader leader = leader_of(owner, origin.group, entry->version);
          const uint64_t value = std::strtoull(std::string(entry->value).c_str(), nullptr, 10);
          check_read(owner, min_values, leader, value);
          if (owner.key_generation == key_generation) {
            owner.min_values[leader] = std::max(owner.min_values[leader], value);
          }
          world_.count("saved_later_read");
        } else if (entry.status().reason() == Reason::kNoSuchKey) {
          check_read(owner, min_values, leader_of(owner, origin.group, origin.index.value()), 0);
          world_.count("saved_later_missing");
        }
        schedule_next(client);
      });
}

void WriteBackWorkload::evict(Client& client, CacheFrontend& frontend) {
  frontend.api().call(service::cache::Invalidate{backed_region_of(client.number), "count-"},
                      {.timeout = cluster_.plan().attempt_timeout},
                      [this, &client, step = client.step](const auto&, const state::AnswerOrigin&) {
                        if (client.step == step) {
                          schedule_next(client);
                        }
                      });
}

WriteBackWorkload::Leader WriteBackWorkload::leader_of(const Client& owner, GroupId group,
                                                       uint64_t number) const {
  if (!kBackedRegions[owner.number % 2].write_back_delay.has_value() ||
      cluster_.plan().write_back_is_lossless != 0) {
    return {};
  }
  return {group, number >> state::kTermShift};
}

void WriteBackWorkload::check_read(const Client& owner, const MinValues& min_values, Leader leader,
                                   uint64_t read_value) {
  const auto floor = min_values.find(leader);
  if (floor != min_values.end() && read_value < floor->second) {
    report_violation(str_format(
        "stale read in the region {}: {} was read from the key of client {}, expected at least {}, "
        "in term {}",
        backed_region_of(owner.number), read_value, owner.number, floor->second, leader.second));
  }
}

}  // namespace quorate::sim
