// SPDX-License-Identifier: Apache-2.0
#include "programs/sim/workloads/write_back_workload.h"

#include <algorithm>
#include <cstdlib>

#include "coherence/home_store.h"

namespace quorate::sim {
namespace {

constexpr std::string_view kWriteBackRegion = "saved-later";
constexpr uint64_t kWriteBackEntriesMax = 4;
constexpr Duration kWriteBackDelay = Duration::millis(50);
constexpr Duration kWriteBackRequestTimeout = Duration::seconds(2);
constexpr uint64_t kWriteBackReadsPercent = 70;
constexpr service::cache::Configure kWriteBackSettings = {.region = kWriteBackRegion,
                                                          .entries_max = kWriteBackEntriesMax,
                                                          .write_back_delay = kWriteBackDelay};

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
    configure();
  }
}

// Creates the cache region, retrying until that succeeds. The clients start only afterwards.
void WriteBackWorkload::configure() {
  if (is_configured_ || stopped_) {
    return;
  }
  world_.schedule_after(Duration::millis(300), [this] { configure(); });
  const NodeId id = cluster_.random_entry_node(prng_);
  if (!cluster_.is_running(id) || cluster_.is_paused(id)) {
    return;
  }
  world_.schedule_after(cluster_.incarnation(id), Duration(), [this, id] {
    bootstrap_meta_group(id);  // it stores the settings of a region
    cluster_.frontend<CacheFrontend>(id)->api().call(
        kWriteBackSettings, {},
        [this](const Result<service::cache::ConfigureResult>& done, const state::AnswerOrigin&) {
          if (done.ok() && !std::exchange(is_configured_, true)) {
            for (Client& client : clients_) {
              schedule_next(client);
            }
            toggle_region_settings();
          }
        });
  });
}

// Simulates an administrator who keeps dropping and recreating the cache region's settings through
// random nodes, without waiting for the outcome. Each change switches the region between keeping
// new values in the leaders' memory (write-back) and writing them to the Raft log.
void WriteBackWorkload::toggle_region_settings() {
  if (stopped_) {
    return;
  }
  world_.schedule_after(world_.random_between(kWriteBackDelay, kWriteBackRequestTimeout),
                        [this] { toggle_region_settings(); });
  const NodeId id = cluster_.random_entry_node(prng_);
  if (!cluster_.is_running(id)) {
    return;
  }
  world_.schedule_after(
      cluster_.incarnation(id), Duration(), [this, id, removes = prng_.bernoulli(1, 3)] {
        if (!cluster_.is_alive(id)) {
          return;
        }
        const auto count_outcome = [this](const auto& done, const state::AnswerOrigin&) {
          world_.count(done.ok() ? "saved_later_moved" : "saved_later_not_moved");
        };
        auto& api = cluster_.frontend<CacheFrontend>(id)->api();
        if (removes) {
          api.call(service::cache::Drop{kWriteBackRegion}, {}, count_outcome);
        } else {
          api.call(kWriteBackSettings, {}, count_outcome);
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
      if (is_read) {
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

void WriteBackWorkload::write(Client& client, CacheFrontend& frontend) {
  const std::string key = key_of(client);
  const std::string value = std::to_string(++client.last_written);
  frontend.api().call(
      service::cache::Put{.region = kWriteBackRegion, .key = key, .value = value},
      {.timeout = cluster_.plan().attempt_timeout},
      [this, &client, step = client.step](const Result<service::cache::PutResult>& written,
                                          const state::AnswerOrigin&) {
        if (client.step != step) {
          return;
        }
        if (written.ok()) {
          world_.count("saved_later_written");
          client.min_values[coherence::term_of_version(written->version)] = client.last_written;
        } else if (info_of(written.status().code()).retry != RetrySafety::kSafe) {
          client = Client{client.number, client.step, client.key_generation + 1};
        }
        schedule_next(client);
      });
}

void WriteBackWorkload::read(Client& client, CacheFrontend& frontend) {
  Client& owner = clients_[prng_.below(clients_.size())];
  const std::string key = key_of(owner);
  frontend.api().call(service::cache::Get{.region = kWriteBackRegion, .key = key},
                      {.timeout = cluster_.plan().attempt_timeout},
                      [this, &client, step = client.step, &owner,
                       key_generation = owner.key_generation, min_values = owner.min_values](
                          const Result<service::cache::Entry>& entry, const state::AnswerOrigin&) {
                        if (client.step != step) {
                          return;
                        }
                        if (entry.ok()) {
                          const Term term = coherence::term_of_version(entry->version);
                          const uint64_t read_value =
                              std::strtoull(std::string(entry->value).c_str(), nullptr, 10);
                          check_read(owner, min_values, term, read_value);
                          if (owner.key_generation == key_generation) {
                            owner.min_values[term] = std::max(owner.min_values[term], read_value);
                          }
                        }
                        if (entry.status().code() == Code::kNotFound) {
                          check_read(owner, min_values, Term(), 0);
                        }
                        world_.count(entry.ok() ? "saved_later_read" : "saved_later_missing");
                        schedule_next(client);
                      });
}

// Checks that a read is not stale. `min_values` has the smallest allowed value for each term. A
// value that was only in a leader's memory may be lost with that leader, so reads in another term
// may return less. A value that reached the Raft log is recorded under term zero, and no read in
// any term may return less.
void WriteBackWorkload::check_read(const Client& owner, const MinValueByTerm& min_values, Term term,
                                   uint64_t read_value) {
  for (const auto& [floor_term, floor] : min_values) {
    if ((floor_term == term || floor_term.none()) && read_value < floor) {
      report_violation("stale read of a write-back cache value: " + std::to_string(read_value) +
                       " was read from the key of client " + std::to_string(owner.number) +
                       ", expected at least " + std::to_string(floor) + ", in term " +
                       std::to_string(term.value()));
    }
  }
}

}  // namespace quorate::sim
