// SPDX-License-Identifier: Apache-2.0
#include "programs/sim/workloads/kv_workload.h"

#include <algorithm>
#include <utility>

#include "base/format.h"
#include "kv/verbs/index_key.h"

namespace quorate::sim {
namespace {

constexpr uint64_t kWatchers = 4;
constexpr uint64_t kStoreKeys = 16;
// The maximum number of keys in the keyspace, including the two keys that the transactions write.
// The clients try to create more keys than this, in order to hit the quota.
constexpr uint64_t kKeysMax = 14;
constexpr uint64_t kNumberValues = 4;
constexpr uint64_t kUniqueFieldValues = 8;
constexpr uint64_t kBurst = 5;
constexpr uint64_t kRequestsPerBucket = 8;
constexpr uint64_t kSetupSteps = 4;
constexpr Duration kWatchPollInterval = Duration::millis(50);
constexpr std::string_view kTxnKeyPair[] = {"t0", "t1"};

kv::KeyspaceId keyspace_of(GroupId group) { return kv::KeyspaceId(group.value()); }

}  // namespace

// Receives the watch events of one node for a watcher. It ignores them once the watcher has moved
// to another node, or the node has crashed.
class KvWorkload::WatcherSink : public kv::Watches::Sink {
 public:
  WatcherSink(KvWorkload& workload, Watcher& watcher)
      : workload_(workload), watcher_(watcher), node_(watcher.node) {}
  void detach() { is_detached_ = true; }
  [[nodiscard]] bool is_writable() const override { return true; }
  [[nodiscard]] bool is_disconnected() const override { return is_detached_; }
  void on_start() override {
    if (is_listening() && !watcher_.started) {
      watcher_.started = true;
      watcher_.watch.start_revision = positions().front().delivered_through.value();
      watcher_.watch.through_revision = watcher_.watch.start_revision;
    }
  }
  void on_change(GroupId, const kv::Change& change) override {
    if (is_listening()) {
      watcher_.watch.changes.push_back({change.kind, change.revision.value(),
                                        std::string(change.key), std::string(change.value)});
    }
  }
  void on_page(size_t) override {
    if (is_listening()) {
      watcher_.watch.through_revision = positions().front().delivered_through.value();
    }
  }
  void on_end(const Status& status) override {
    if (is_listening()) {
      is_detached_ = true;
      workload_.on_watch_end(watcher_, status);
    }
  }

 private:
  [[nodiscard]] bool is_listening() const {
    return !is_detached_ && workload_.cluster_.is_alive(node_);
  }

  KvWorkload& workload_;
  Watcher& watcher_;
  const NodeId node_;
  bool is_detached_ = false;
};

KvWorkload::KvWorkload(Cluster& cluster)
    : Workload(cluster, cluster.plan().kv_clients),
      checker_(kKeysMax),
      clients_(cluster.plan().kv_clients),
      watchers_(clients_.empty() ? 0 : kWatchers) {
  for (uint64_t i = 0; i < watchers_.size(); ++i) {
    watchers_[i].number = i + 1;
    watchers_[i].group = GroupId(static_cast<uint32_t>(1 + i % cluster.plan().groups));
    watchers_[i].prefix = i % 3 == 2 ? "k1" : "";
    watchers_[i].watch.prefix = watchers_[i].prefix;
  }
}

void KvWorkload::start() {
  for (Client& client : clients_) {
    schedule_next(client);
  }
  for (Watcher& watcher : watchers_) {
    run_watcher(watcher);
  }
}

void KvWorkload::schedule_next(Client& client) {
  client.busy = false;
  ++client.operation;
  world_.schedule_after(think_time(), [this, &client, operation = client.operation] {
    if (client.operation == operation && !stopped_) {
      begin_operation(client);
    }
  });
}

void KvWorkload::begin_operation(Client& client) {
  const uint64_t operation = ++client.operation;
  client.group = GroupId(static_cast<uint32_t>(1 + prng_.below(cluster_.plan().groups)));
  client.node = cluster_.random_entry_node(prng_);
  client.min_revision = checker_.newest_revision(client.group);
  if (!cluster_.is_running(client.node)) {
    schedule_next(client);
    return;
  }
  client.busy = true;
  ++operations_;
  // Run the request inside the node's simulated process, so that it is delayed if the node is
  // paused, and dropped if the node dies.
  world_.schedule_after(cluster_.incarnation(client.node), Duration(), [this, &client, operation] {
    KvFrontend* const frontend = cluster_.frontend<KvFrontend>(client.node);
    if (client.operation == operation && frontend != nullptr && cluster_.is_alive(client.node)) {
      const uint64_t step = setup_steps_done_[client.group];
      if (step < kSetupSteps) {
        run_setup_step(client, frontend->api(), step);
      } else {
        run_random_operation(client, frontend->api());
      }
    }
  });
  world_.schedule_after(cluster_.plan().attempt_timeout * 5 / 4, [this, &client, operation] {
    if (client.operation == operation) {
      schedule_next(client);
    }
  });
}

bool KvWorkload::accept_response(Client& client, uint64_t operation, NodeId node,
                                 const Status& status) {
  if (client.operation != operation || !cluster_.is_alive(node)) {
    return false;
  }
  if (status.ok() || info_of(status.code()).retry == RetrySafety::kNo) {
    ++completed_operations_;
  }
  schedule_next(client);
  return true;
}

// ---- writes -------------------------------------------------------------------------------------

void KvWorkload::run_setup_step(Client& client, kv::Api& api, uint64_t step) {
  const auto done = [this, &client, step, operation = client.operation, node = client.node](
                        const Result<kv::AdminResult>& result, const state::AnswerOrigin&) {
    if (accept_response(client, operation, node, result.status())) {
      on_setup_step_done(client, step, result.status());
    }
  };
  const kv::WriteOptions options{.timeout = cluster_.plan().attempt_timeout};
  const kv::KeyspaceId keyspace = keyspace_of(client.group);
  switch (step) {
    case 0: api.create_index({keyspace, "numbers", "n", false}, options, done); break;
    case 1: api.create_index({keyspace, "owners", "u", true}, options, done); break;
    case 2: put_pair_in_txn(client, api, true); break;
    default:
      api.send_internal_command(
          client.group, kv::SetKeyspace{.keyspace = keyspace, .revision = 1, .keys_max = kKeysMax},
          options, done);
  }
}

void KvWorkload::on_setup_step_done(Client& client, uint64_t step, const Status& status) {
  if (status.ok() && setup_steps_done_[client.group] == step) {
    ++setup_steps_done_[client.group];
  }
}

void KvWorkload::run_random_operation(Client& client, kv::Api& api) {
  const uint64_t draw = prng_.below(100);
  if (draw < 42) {
    put(client, api);
  } else if (draw < 50) {
    put_many(client, api);
  } else if (draw < 56) {
    put_pair_in_txn(client, api, false);
  } else if (draw < 64) {
    remove(client, api);
  } else if (draw < 72) {
    get(client, api);
  } else if (draw < 91) {
    find(client, api);
  } else if (draw < 96) {
    acquire_rate_token(client, api);
  } else {
    toggle_index(client, api);
  }
}

WrittenDocument KvWorkload::random_document() {
  WrittenDocument value;
  if (prng_.bernoulli(4, 5)) {
    value.number = prng_.below(kNumberValues);
  }
  if (prng_.bernoulli(3, 5)) {
    value.owner = prng_.below(kUniqueFieldValues);
  }
  return value;
}

std::string KvWorkload::encode_document(WrittenDocument value) {
  std::string text = "{\"id\":" + std::to_string(next_value_++);
  if (value.number) {
    text += ",\"n\":" + std::to_string(*value.number);
  }
  if (value.owner) {
    text += ",\"u\":\"o" + std::to_string(*value.owner) + "\"";
  }
  text += ",\"rest\":\"" + std::string(prng_.below(cluster_.plan().value_bytes + 1), 'p') + "\"}";
  value.created_at = world_.now();
  checker_.record_document(text, value);
  return text;
}

void KvWorkload::put(Client& client, kv::Api& api) {
  const WrittenDocument value = random_document();
  const std::string key = "k" + std::to_string(prng_.below(kStoreKeys));
  const std::string text = encode_document(value);
  kv::Expiration expiration;
  Duration ttl;
  if (prng_.bernoulli(1, 4)) {
    ttl = Duration::millis(prng_.between(200, 1'500));
    expiration = kv::Expiration::with_ttl(ttl);
  }
  api.write(kv::Put{.keyspace = keyspace_of(client.group),
                    .key = key,
                    .value = text,
                    .expiration = expiration},
            {.timeout = cluster_.plan().attempt_timeout},
            [this, &client, operation = client.operation, node = client.node, key, text, value,
             ttl](const Result<kv::PutResult>& written, const state::AnswerOrigin& origin) {
              if (!accept_response(client, operation, node, written.status())) {
                return;
              }
              KvChecker::GroupObservations& group = checker_.observations_of(client.group);
              if (written.ok()) {
                group.observed_writes.push_back({written->revision.value(), key, text});
                if (ttl > Duration()) {
                  // Read the key at about the time at which it expires, before the leader has
                  // removed it.
                  world_.schedule_after(
                      ttl - Duration::micros(prng_.between(0, 4'000)),
                      [this, group_id = client.group, key] { background_read(group_id, key); });
                }
              } else if (written.status().code() == Code::kAlreadyExists) {
                world_.count("store_not_unique");
                group.unique_violations.push_back({client.min_revision, origin.index, key,
                                                   value.owner.value_or(kUniqueFieldValues)});
              } else if (written.status().code() == Code::kQuotaExceeded) {
                world_.count("store_quota");
              }
            });
}

void KvWorkload::put_many(Client& client, kv::Api& api) {
  const std::string first_key = "k" + std::to_string(prng_.below(kStoreKeys));
  // Append "0" to get a second, different key: "k3" becomes "k30".
  const std::string last_key = first_key + "0";
  const std::string text = encode_document(random_document());
  kv::PutMany command{.keyspace = keyspace_of(client.group)};
  const std::string first_text = encode_document(random_document());
  command.items.push_back({.key = first_key, .value = first_text});
  command.items.push_back({.key = last_key, .value = text});
  api.put_many(command, {.timeout = cluster_.plan().attempt_timeout},
               [this, &client, operation = client.operation, node = client.node, last_key, text](
                   const Result<kv::PutManyResult>& stored, const state::AnswerOrigin&) {
                 if (accept_response(client, operation, node, stored.status()) && stored.ok()) {
                   checker_.observations_of(client.group)
                       .observed_writes.push_back({stored->revision.value(), last_key, text});
                 }
               });
}

void KvWorkload::put_pair_in_txn(Client& client, kv::Api& api, bool is_setup) {
  kv::Txn txn{.keyspace = keyspace_of(client.group)};
  std::string texts[2];
  WrittenDocument value;
  value.transaction_id = next_value_;
  for (int part = 0; part < 2; ++part) {
    value.number = prng_.below(kNumberValues);
    value.txn_part = part + 1;
    texts[part] = encode_document(value);
    txn.then.push_back(
        kv::Put{.keyspace = txn.keyspace, .key = kTxnKeyPair[part], .value = texts[part]});
  }
  api.txn(
      txn, {.timeout = cluster_.plan().attempt_timeout},
      [this, &client, operation = client.operation, node = client.node, text = texts[1], is_setup](
          const Result<kv::TxnResult>& txn_result, const state::AnswerOrigin&) {
        if (!accept_response(client, operation, node, txn_result.status()) || !txn_result.ok()) {
          return;
        }
        world_.count("store_txn");
        checker_.observations_of(client.group)
            .observed_writes.push_back(
                {txn_result->revision.value(), std::string(kTxnKeyPair[1]), text});
        if (is_setup) {
          on_setup_step_done(client, 2, txn_result.status());
        }
      });
}

void KvWorkload::remove(Client& client, kv::Api& api) {
  const std::string key = "k" + std::to_string(prng_.below(kStoreKeys));
  api.write(kv::Delete{.keyspace = keyspace_of(client.group), .key = key},
            {.timeout = cluster_.plan().attempt_timeout},
            [this, &client, operation = client.operation, node = client.node](
                const Result<kv::DeleteResult>& removed, const state::AnswerOrigin&) {
              (void)accept_response(client, operation, node, removed.status());
            });
}

// Randomly creates or drops the index "late", to test building and removing an index under load.
void KvWorkload::toggle_index(Client& client, kv::Api& api) {
  const kv::WriteOptions options{.timeout = cluster_.plan().attempt_timeout};
  const auto done = [this, &client, operation = client.operation, node = client.node](
                        const Result<kv::AdminResult>& result, const state::AnswerOrigin&) {
    (void)accept_response(client, operation, node, result.status());
  };
  if (prng_.bernoulli(1, 2)) {
    api.create_index({keyspace_of(client.group), "late", "n", false}, options, done);
  } else {
    api.drop_index({keyspace_of(client.group), "late"}, options, done);
  }
}

// Tests the rate limiter. A bucket starts with kBurst tokens and refills by only one token a year.
// So it must allow exactly kBurst requests during a simulation.
void KvWorkload::acquire_rate_token(Client& client, kv::Api& api) {
  RateLimitBucket& bucket = buckets_[client.group];
  if (bucket.sent == kRequestsPerBucket) {
    bucket = {.number = bucket.number + 1};
  }
  ++bucket.sent;
  const std::string name = "b" + std::to_string(bucket.number);
  api.write(
      kv::RateLimit{.keyspace = keyspace_of(client.group),
                    .name = name,
                    .burst = kBurst,
                    .tokens = 1,
                    .period = Duration::seconds(3600 * 24 * 365)},
      {.timeout = cluster_.plan().attempt_timeout},
      [this, &client, operation = client.operation, node = client.node, number = bucket.number](
          const Result<kv::RateLimitResult>& result, const state::AnswerOrigin&) {
        if (!accept_response(client, operation, node, result.status()) || !result.ok()) {
          return;
        }
        RateLimitBucket& rate_bucket = buckets_[client.group];
        if (rate_bucket.number != number) {
          return;
        }
        if (result->allowed) {
          ++rate_bucket.allowed;
        }
        world_.count(result->allowed ? "store_token" : "store_no_token");
        if (rate_bucket.allowed > kBurst || (!result->allowed && rate_bucket.sent <= kBurst)) {
          report_violation(
              str_format("a rate limiter with a burst of {} gave {} tokens for {} requests", kBurst,
                         rate_bucket.allowed, rate_bucket.sent));
        }
      });
}

// ---- reads --------------------------------------------------------------------------------------

void KvWorkload::get(Client& client, kv::Api& api) {
  const std::string key = "k" + std::to_string(prng_.below(kStoreKeys));
  const auto mode =
      prng_.bernoulli(1, 2) ? state::Consistency::kLinearizable : state::Consistency::kFollower;
  api.get({keyspace_of(client.group), key},
          {.mode = {.consistency = mode, .staleness_bound = {}},
           .timeout = cluster_.plan().attempt_timeout},
          [this, &client, operation = client.operation, node = client.node, key,
           start_stamp = wall_time_of(client.node), started_at = world_.now()](
              const Result<kv::GetResult>& found, const state::AnswerOrigin&) {
            if (accept_response(client, operation, node, found.status()) &&
                (found.ok() || found.status().code() == Code::kNotFound)) {
              const kv::Item item = found.ok() ? found->item : kv::Item();
              checker_.observations_of(client.group)
                  .reads.push_back({client.min_revision, start_stamp, started_at,
                                    item.modified.value(), key, std::string(item.value)});
            }
          });
}

// Returns the node's wall-clock time. Returns zero if the plan injects clock errors, because the
// checks must then not rely on the clock.
Stamp KvWorkload::wall_time_of(NodeId node) {
  const std::vector<FaultRule>& faults = cluster_.plan().faults;
  const bool clocks_are_correct = std::ranges::none_of(faults, [](const FaultRule& rule) {
    return rule.kind == "wrong_clock" || rule.kind == "jump";
  });
  if (!clocks_are_correct) {
    return Stamp();
  }
  return cluster_.clock(node).wall();
}

// Reads a key without occupying a simulated client, and records the result for the checker. This
// lets a read be timed to coincide with the key's expiry.
void KvWorkload::background_read(GroupId group, const std::string& key) {
  const NodeId node = cluster_.random_entry_node(prng_);
  KvFrontend* const frontend = cluster_.frontend<KvFrontend>(node);
  if (stopped_ || frontend == nullptr || !cluster_.is_alive(node)) {
    return;
  }
  frontend->api().get({keyspace_of(group), key}, {.timeout = cluster_.plan().attempt_timeout},
                      [this, group, node, key, min_revision = checker_.newest_revision(group),
                       start_stamp = wall_time_of(node), started_at = world_.now()](
                          const Result<kv::GetResult>& found, const state::AnswerOrigin&) {
                        if (cluster_.is_alive(node) && found.ok()) {
                          checker_.observations_of(group).reads.push_back(
                              {min_revision, start_stamp, started_at, found->item.modified.value(),
                               key, std::string(found->item.value)});
                        }
                      });
}

void KvWorkload::find(Client& client, kv::Api& api) {
  KvChecker::ObservedLookup lookup;
  lookup.min_revision = client.min_revision;
  const bool uses_toggled_index = prng_.bernoulli(1, 4);
  lookup.uses_unique_index = !uses_toggled_index && prng_.bernoulli(1, 3);
  std::string begin;
  std::string end;
  if (prng_.bernoulli(1, 2)) {
    lookup.searched_value =
        prng_.below(lookup.uses_unique_index ? kUniqueFieldValues : kNumberValues);
    const std::string number = std::to_string(*lookup.searched_value);
    const std::string scalar = lookup.uses_unique_index ? "\"o" + number + "\"" : number;
    (void)kv::append_ordered(kv::parse_scalar(scalar), begin);
    end = kv::prefix_end(begin);
  }
  const auto mode =
      prng_.bernoulli(1, 2) ? state::Consistency::kLinearizable : state::Consistency::kFollower;
  const char* index = "numbers";
  if (uses_toggled_index) {
    index = "late";
  } else if (lookup.uses_unique_index) {
    index = "owners";
  }
  kv::Find query{.keyspace = keyspace_of(client.group),
                 .index = index,
                 .begin = begin,
                 .end = end,
                 .backwards = prng_.bernoulli(1, 4)};
  api.find_by_index(
      query,
      {.mode = {.consistency = mode, .staleness_bound = {}},
       .timeout = cluster_.plan().attempt_timeout},
      [this, &client, operation = client.operation, node = client.node, lookup, uses_toggled_index](
          const Result<kv::FindResult>& hits, const state::AnswerOrigin&) mutable {
        if (!accept_response(client, operation, node, hits.status())) {
          return;
        }
        if (hits.ok()) {
          for (const kv::IndexHit& hit : hits->hits) {
            lookup.hits.push_back(
                {std::string(hit.key()), std::string(hit.item.value), hit.item.modified.value()});
          }
          lookup.revision = hits->revision.value();
          world_.count(uses_toggled_index ? "store_found_late" : "store_found");
          checker_.observations_of(client.group).lookups.push_back(std::move(lookup));
        } else if (!uses_toggled_index && info_of(hits.status().code()).retry == RetrySafety::kNo) {
          report_violation("a query of a ready index was rejected: " + hits.status().to_string());
        }
      });
}

// ---- watches ------------------------------------------------------------------------------------

void KvWorkload::run_watcher(Watcher& watcher) {
  const bool is_lost = watcher.watcher_sink == nullptr || watcher.watcher_sink->is_disconnected() ||
                       cluster_.incarnation(watcher.node) != watcher.incarnation ||
                       cluster_.is_paused(watcher.node);
  if (is_lost || (!stopped_ && prng_.bernoulli(1, 60))) {
    open_watch(watcher);
  }
  world_.schedule_after(kWatchPollInterval, [this, &watcher] { run_watcher(watcher); });
}

void KvWorkload::open_watch(Watcher& watcher) {
  if (watcher.watcher_sink != nullptr) {
    watcher.watcher_sink->detach();
    watcher.watcher_sink.reset();
  }
  watcher.node = cluster_.random_entry_node(prng_);
  watcher.incarnation = cluster_.incarnation(watcher.node);
  KvFrontend* const frontend = cluster_.frontend<KvFrontend>(watcher.node);
  if (frontend == nullptr || cluster_.is_paused(watcher.node)) {
    return;
  }
  watcher.watcher_sink = std::make_shared<WatcherSink>(*this, watcher);
  world_.schedule_after(
      watcher.incarnation, Duration(), [this, &watcher, watcher_sink = watcher.watcher_sink] {
        KvFrontend* const kv_frontend = cluster_.frontend<KvFrontend>(watcher.node);
        if (watcher_sink->is_disconnected() || kv_frontend == nullptr) {
          return;
        }
        kv::Watches::WatchSpec spec{.keyspace = keyspace_of(watcher.group),
                                    .prefix = watcher.prefix};
        if (watcher.started) {
          world_.count("store_watch_resumed");
          spec.resume_positions.push_back(
              {watcher.group, Revision(watcher.watch.through_revision)});
        }
        kv_frontend->watches().start(std::move(spec), watcher_sink);
      });
}

void KvWorkload::on_watch_end(Watcher& watcher, const Status& status) {
  if (status.code() == Code::kPreconditionFailed) {
    world_.count("store_watch_compacted");
    checker_.observations_of(watcher.group).watches.push_back(std::exchange(watcher.watch, {}));
    watcher.watch.prefix = watcher.prefix;
    watcher.started = false;
  } else if (info_of(status.code()).retry == RetrySafety::kNo) {
    report_violation(str_format("watcher {} is refused: {}", watcher.number, status.to_string()));
  }
}

// ---- the end of the simulation ------------------------------------------------------------------

void KvWorkload::after_event(NodeId id) {
  node::Node* const node = clients_.empty() ? nullptr : cluster_.node(id);
  if (node == nullptr) {
    return;
  }
  for (uint32_t number = 1; number <= cluster_.plan().groups; ++number) {
    const GroupId group(number);
    const node::Group* const replica = node->group(group);
    if (replica == nullptr ||
        std::exchange(applied_[{id, group}], replica->applied()) == replica->applied()) {
      continue;
    }
    const state::LocalReadView view =
        node->read_local(group, state::ServiceId::kKv,
                         {.consistency = state::Consistency::kEventual, .staleness_bound = {}});
    if (const kv::State* const state = state::machine_cast<kv::State>(view.machine)) {
      checker_.record_changes(group, *state, replica->applied(), world_.now());
    }
  }
}

bool KvWorkload::idle() { return describe_unfinished().empty(); }

std::string KvWorkload::describe_unfinished() {
  for (const Client& client : clients_) {
    if (client.busy) {
      return str_format("a client at node {}", client.node);
    }
  }
  for (const Watcher& watcher : watchers_) {
    if (!watcher.started ||
        watcher.watch.through_revision < checker_.newest_revision(watcher.group)) {
      return str_format("watcher {} at node {}", watcher.number, watcher.node);
    }
  }
  return "";
}

std::string KvWorkload::check() {
  for (Watcher& watcher : watchers_) {
    checker_.observations_of(watcher.group).watches.push_back(watcher.watch);
  }
  if (checker_.has_gap()) {
    world_.count("store_gap");
  }
  return checker_.check();
}

}  // namespace quorate::sim
