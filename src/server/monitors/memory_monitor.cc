// SPDX-License-Identifier: Apache-2.0
#include "server/monitors/memory_monitor.h"

#include <algorithm>
#include <optional>
#include <string>
#include <utility>

#include "base/codec.h"
#include "base/crc.h"
#include "base/format.h"
#include "base/text.h"
#include "meta/state.h"
#include "server/monitors/set_metric.h"
#include "server/services/all_services.h"

namespace quorate::server {
namespace {

// Each poll measures the memory of every Raft group, so each group lengthens the poll interval.
constexpr Duration kPollIntervalPerGroup = Duration::micros(250);

// Commands that drain queues may need a little memory, but help to free more, so they may exceed
// the memory limit by a reserve. The reserve is 1/kDrainReserveDivisor of the limit, but at least
// kDrainReserveBytesMin. That minimum covers the writes that may be accepted between two
// measurements of the memory.
constexpr uint64_t kDrainReserveDivisor = 8;
constexpr uint64_t kDrainReserveBytesMin = 32 * 1024 * 1024;

// The last 1/kWorkerRoomDivisor of the limit is kept for workers: producers must not use it.
constexpr uint64_t kWorkerRoomDivisor = 8;
constexpr char kProducersRefused[] =
    "a node has used seven eighths of its memory limit, so pushes onto lists are refused; the rest "
    "is kept for the workers that drain them";

// One poll evicts at most this many bytes. If the limit was set too low by mistake, the operator
// can then raise it before all keys are gone.
constexpr uint64_t kEvictionBytesPerPollMax = 256 * 1024 * 1024;
constexpr Duration kEvictionTimeout = Duration::seconds(2);
constexpr Duration kMemoryConfirmationTtl = Duration::seconds(1);
// The time that the other nodes need to notice a new memory limit, and to report whether they
// exceed it.
constexpr Duration kLimitPropagationDelay = Duration::millis(500);
constexpr Duration kEvictionLogInterval = Duration::seconds(60);

// The name under which the meta group stores the memory limit, as a decimal number.
constexpr char kLimitObjectName[] = "maxmemory";

// A copy of the limit from CONFIG SET maxmemory, for the next start. A node loads its snapshots
// before it replays the meta group's log, which has the limit.
constexpr char kLimitFileName[] = "maxmemory";
constexpr char kSpillLimitReached[] =
    "the values on its disk have reached the limit storage.spill_max";

struct SavedLimit {
  uint64_t bytes = 0;  // zero if there is none
  Index index = {};    // the meta group had this limit at this index
};

// The file is only a hint, so a missing or damaged one is ignored.
SavedLimit read_saved_limit(env::Disk& disk) {
  const Result<std::unique_ptr<env::File>> file = disk.open(kLimitFileName, env::OpenMode::kRead);
  std::string bytes(2 * sizeof(uint64_t) + sizeof(uint32_t), '\0');
  if (!file.ok() || !(*file)->read(0, bytes).ok()) {
    return {};
  }
  Reader reader(bytes);
  const SavedLimit limit{reader.u64(), Index(reader.u64())};
  return reader.u32() == crc32c(bytes.substr(0, 2 * sizeof(uint64_t))) ? limit : SavedLimit();
}

// Returns the command that stores the memory limit in the meta group. `found` is the result of
// looking up the stored limit.
Result<meta::Command> limit_command(const meta::Answer& found, uint64_t bytes) {
  if (found.status().code() == Code::kNotFound) {
    return meta::Command(
        meta::CreateObject{state::ServiceId::kNode, kLimitObjectName, 1, std::to_string(bytes)});
  }
  RETURN_IF_ERROR(found);
  const auto* const stored = std::get_if<meta::ObjectFound>(&*found);
  if (stored == nullptr) {
    return Status(Code::kCorrupted, "unexpected response type");
  }
  return meta::Command(meta::ChangeObject{state::ServiceId::kNode, kLimitObjectName,
                                          stored->object.id, stored->object.options,
                                          std::to_string(bytes)});
}

}  // namespace

uint64_t MemoryMonitor::limit_at_start(const Limits& limits, env::Disk& disk) {
  const uint64_t saved = read_saved_limit(disk).bytes;
  return std::min(saved > 0 ? saved : limits.configured, limits.upper_bound);
}

MemoryMonitor::MemoryMonitor(const Dependencies& deps, const Limits& limits)
    : deps_(deps), meta_(deps.node), limits_(limits) {
  const SavedLimit saved = read_saved_limit(deps.disk);
  cluster_limit_ = saved_cluster_limit_ = saved.bytes;
  cluster_limit_index_ = saved.index;
}

void MemoryMonitor::poll(Instant now) {
  if (now < next_check_at_) {
    return;
  }
  now_ = now;
  const std::vector<GroupId> groups = deps_.node.group_ids();
  next_check_at_ = now + std::min(kPollIntervalPerGroup * static_cast<int64_t>(groups.size()),
                                  Duration::seconds(1));
  update_usage(groups);
  evict(groups);
  evicted_keys_logged_ = std::min(evicted_keys_logged_, usage_.evicted_keys);  // a replica is gone
  if (usage_.evicted_keys > evicted_keys_logged_ && now >= next_eviction_log_at_) {
    next_eviction_log_at_ = now + kEvictionLogInterval;
    const uint64_t keys =
        usage_.evicted_keys - std::exchange(evicted_keys_logged_, usage_.evicted_keys);
    deps_.log.info("evicted",
                   {{"keys", keys}, {"state_bytes", usage_.used}, {"limit", bytes_max_}});
  }
}

void MemoryMonitor::update_usage(const std::vector<GroupId>& groups) {
  update_limit();
  usage_ = measure(groups);
  usage_.fixed = deps_.spill.update(usage_.used - usage_.evictable, bytes_max_, now_);
  used_bytes_peak_ = std::max(used_bytes_peak_, usage_.used);
  update_refusals();
  update_shortage_errors();
  publish_metrics();
}

// ---- the limit ----------------------------------------------------------------------------------

void MemoryMonitor::set_cluster_limit(uint64_t bytes, UniqueFunction<void(const Status&)> done) {
  if (bytes > limits_.upper_bound) {
    return done(
        Status(Code::kInvalidArgument,
               str_format("the host or control group of this node has room for at most {} bytes",
                          limits_.upper_bound)));
  }
  const ObjectLifetime::AliveToken alive = lifetime_.observe();
  auto on_stored = [this, alive, bytes, done = std::move(done)](
                       const meta::Answer& stored, const state::AnswerOrigin& origin) mutable {
    if (stored.ok() && alive) {
      cluster_limit_ = bytes;
      cluster_limit_index_ = origin.index;
      update_usage(deps_.node.group_ids());
    }
    done(stored.status());
  };
  meta_.query(meta::GetObject{state::ServiceId::kNode, kLimitObjectName}, {},
              [this, alive, bytes, on_stored = std::move(on_stored)](
                  const meta::Answer& found, const state::AnswerOrigin&) mutable {
                const Result<meta::Command> command = limit_command(found, bytes);
                if (!command.ok()) {
                  on_stored(command.status(), {});
                } else if (alive) {
                  meta_.apply(*command, std::move(on_stored));
                }
              });
}

void MemoryMonitor::update_limit() {
  const state::LocalReadView view = deps_.node.peek(meta::kMetaGroup, state::ServiceId::kMeta);
  const auto* const meta_state = state::machine_cast<meta::State>(view.machine);
  if (meta_state != nullptr && view.origin.index >= cluster_limit_index_) {
    const std::optional<meta::CatalogObject> object =
        meta_state->object(state::ServiceId::kNode, kLimitObjectName);
    if (!object.has_value() || !parse_whole_number(object->options, cluster_limit_)) {
      cluster_limit_ = 0;
    }
  }
  if (cluster_limit_ != saved_cluster_limit_) {
    save_cluster_limit(std::max(view.origin.index, cluster_limit_index_));
  }
  const uint64_t requested_limit = cluster_limit_ > 0 ? cluster_limit_ : limits_.configured;
  const uint64_t limit = std::min(requested_limit, limits_.upper_bound);
  const uint64_t old_limit = std::exchange(bytes_max_, limit);
  if (old_limit == limit) {
    return;
  }
  if (old_limit != 0 && limit > old_limit) {
    ignore_peer_reports_until_ = now_ + kLimitPropagationDelay;
  }
  const char* const source = cluster_limit_ > 0 ? "CONFIG SET maxmemory" : "configuration";
  if (limit == requested_limit) {
    deps_.log.info("memory", {{"limit", limit}, {"source", source}});
  } else {
    deps_.log.warning("memory", {{"limit", limit},
                                 {"source", source},
                                 {"message",
                                  "the limit was lowered to three quarters of the memory of the "
                                  "host or control group"}});
  }
}

// The file is not synced, and errors are ignored: without it, the next start only needs more
// memory.
void MemoryMonitor::save_cluster_limit(Index index) {
  saved_cluster_limit_ = cluster_limit_;
  std::string bytes;
  Writer writer(bytes);
  writer.u64(cluster_limit_);
  writer.u64(index.value());
  writer.u32(crc32c(bytes));
  if (const auto file = deps_.disk.open(kLimitFileName, env::OpenMode::kCreate); file.ok()) {
    (void)(*file)->write_blocking(0, bytes);
  }
}

// Returns true if a recent linearizable read has confirmed the memory limit, and starts another
// read when needed. Eviction must not rely on the local replica of the meta group: after a restart
// or a partition, that replica may still have an old, lower limit.
bool MemoryMonitor::confirm_limit() {
  if (now_ + kMemoryConfirmationTtl / 2 >= limit_confirmed_until_ &&
      !std::exchange(is_confirming_limit_, true)) {
    meta_.query(meta::GetObject{state::ServiceId::kNode, kLimitObjectName}, {},
                lifetime_.guard([this, requested_at = now_](const meta::Answer& found,
                                                            const state::AnswerOrigin& origin) {
                  is_confirming_limit_ = false;
                  const auto* const stored =
                      found.ok() ? std::get_if<meta::ObjectFound>(&*found) : nullptr;
                  limit_confirmation_failed_ =
                      stored == nullptr && found.status().code() != Code::kNotFound;
                  if (stored != nullptr && origin.index >= cluster_limit_index_ &&
                      parse_whole_number(stored->object.options, cluster_limit_)) {
                    cluster_limit_index_ = origin.index;
                  }
                  if (!limit_confirmation_failed_) {
                    limit_confirmed_until_ = requested_at + kMemoryConfirmationTtl;
                  }
                }),
                /*is_internal=*/true);
    update_limit();  // the read may have completed synchronously with a new limit
  }
  return now_ < limit_confirmed_until_;
}

// ---- enforcing the limit ------------------------------------------------------------------------

// The limit applies to the memory that the state uses, and not to the resident size of the process.
// A limit on the resident size might be unreachable even by deleting keys, because the allocator
// does not return all freed memory to the system.
MemoryMonitor::Usage MemoryMonitor::measure(const std::vector<GroupId>& groups) const {
  Usage usage;
  for (const GroupId id : groups) {
    const node::GroupState& replica = deps_.node.group(id)->state();
    const state::GroupMachine& machine = replica.machine();
    usage.used += machine.memory_bytes();
    // The data of a restore in progress counts as memory of the key-value service, because a
    // restore is refused when that service is short of memory.
    usage.used_by_service[static_cast<size_t>(state::ServiceId::kKv)] += machine.staged_bytes();
    for (const verb::ServiceInfo& service : all_services()) {
      const state::AnyMachine* const hosted_machine = machine.service(service.id);
      uint64_t bytes = hosted_machine == nullptr ? 0 : hosted_machine->memory_bytes();
      if (const kv::State* const kv_state = state::machine_cast<kv::State>(hosted_machine)) {
        const kv::State::MemoryStats memory = kv_state->memory_stats();
        usage.used -= bytes - memory.used_bytes;
        if (!replica.is_halted()) {
          usage.evictable += memory.evictable_bytes;
        }
        usage.count_removed_keys(memory);
        bytes = memory.used_bytes;
      }
      usage.used_by_service[static_cast<size_t>(service.id)] += bytes;
      if (service.fences != nullptr && hosted_machine != nullptr) {
        const verb::FenceTotals fences = service.fences(*hosted_machine);
        usage.fences[static_cast<size_t>(service.id)].count += fences.count;
        usage.fences[static_cast<size_t>(service.id)].bytes += fences.bytes;
      }
    }
    if (const node::GroupState* const volatile_replica = deps_.node.group(id)->volatile_state()) {
      usage.add_volatile(volatile_replica->machine());
    }
  }
  return usage;
}

void MemoryMonitor::Usage::add_volatile(const state::GroupMachine& machine) {
  const kv::State& kv_state =
      *state::machine_cast<kv::State>(machine.service(state::ServiceId::kKv));
  const kv::State::MemoryStats memory = kv_state.memory_stats();
  used += memory.used_bytes + machine.sessions().memory_bytes();
  used_by_service[static_cast<size_t>(state::ServiceId::kKv)] += memory.used_bytes;
  evictable += memory.evictable_bytes;
  volatile_evictable += memory.evictable_bytes;
  count_removed_keys(memory);
}

// Asks the groups to evict keys, each in proportion to its evictable bytes. That includes groups in
// which this node is a follower, because this node may have less memory than their leaders. A node
// that is still replaying its log requests no eviction, because its state is out of date.
void MemoryMonitor::evict(const std::vector<GroupId>& groups) {
  const bool is_replaying = deps_.node.peers().report_of(deps_.node.id()).is_behind &&
                            deps_.node.replicas().halted().empty();
  if (usage_.used <= bytes_max_ || usage_.evictable == 0 || is_replaying) {
    return;
  }
  // The local copy of the limit may be stale, so confirm it and compare again before evicting.
  if (!confirm_limit() || usage_.used <= bytes_max_) {
    return;
  }
  const uint64_t excess = std::min(usage_.used - bytes_max_, kEvictionBytesPerPollMax);
  // Volatile keys go first, so that they never displace a durable key.
  const uint64_t volatile_excess = std::min(excess, usage_.volatile_evictable);
  for (const GroupId id : groups) {
    if (!id.none()) {
      request_eviction(state::volatile_group_of(id), volatile_excess, usage_.volatile_evictable);
      request_eviction(id, excess - volatile_excess, usage_.evictable - usage_.volatile_evictable);
    }
  }
}

// Asks a group to free its share of `excess`. The groups that share it have `evictable_sum` bytes.
void MemoryMonitor::request_eviction(GroupId id, uint64_t excess, uint64_t evictable_sum) {
  const auto* const kv_state =
      state::machine_cast<kv::State>(deps_.node.peek(id, state::ServiceId::kKv).machine);
  const uint64_t evictable = kv_state == nullptr ? 0 : kv_state->memory_stats().evictable_bytes;
  if (excess == 0 || evictable_sum == 0 || evictable == 0 || !evicting_groups_.insert(id).second) {
    return;
  }
  const double fraction = static_cast<double>(excess) / static_cast<double>(evictable_sum);
  const kv::SetEvictionTarget command = kv_state->eviction_target_to_free(
      1 + static_cast<uint64_t>(fraction * static_cast<double>(evictable)));
  // Errors are ignored, because the next poll requests eviction again.
  deps_.kv.send_internal_command(
      id, command, {.timeout = kEvictionTimeout},
      lifetime_.guard([this, id](const auto&, const auto&) { evicting_groups_.erase(id); }));
}

// Returns which writes must be refused for lack of memory on this node. Evictable keys do not count
// toward the limit here. As long as eviction can free enough memory, writes are only delayed, not
// rejected.
node::HeartbeatReport::MemoryPressure MemoryMonitor::local_pressure() const {
  const uint64_t unevictable = usage_.fixed + (limit_confirmation_failed_ ? usage_.evictable : 0);
  const uint64_t reserve = std::max(bytes_max_ / kDrainReserveDivisor, kDrainReserveBytesMin);
  node::Node::ServiceSet large_services;
  for (size_t number = 0; number < large_services.size(); ++number) {
    const bool is_kv = number == static_cast<size_t>(state::ServiceId::kKv);
    const uint64_t bytes =
        usage_.used_by_service[number] + (is_kv ? deps_.spill.spilled_bytes() : 0);
    large_services.set(number, bytes > bytes_max_ / kSmallServiceDivisor);
  }
  return {.low_memory_services = unevictable > bytes_max_ ? large_services.to_ullong() : 0,
          .has_reserve = unevictable <= bytes_max_ + reserve,
          .refuses_producers = unevictable >= bytes_max_ - bytes_max_ / kWorkerRoomDivisor &&
                               large_services[static_cast<size_t>(state::ServiceId::kKv)]};
}

// Refuses the writes that this node or any live peer has no memory for. Peers count because a write
// through this node is also stored on their replicas.
void MemoryMonitor::update_refusals() {
  node::HeartbeatReport::MemoryPressure shortage = local_pressure();
  deps_.node.report_memory_pressure(shortage);
  const node::Peers& peers = deps_.node.peers();
  NodeId full_node = deps_.node.id();
  for (const NodeId peer : peers.all()) {
    const node::HeartbeatReport::MemoryPressure peer_pressure = peers.report_of(peer).memory;
    const bool is_over_limit = peer_pressure.low_memory_services != 0;
    if ((is_over_limit || peer_pressure.refuses_producers) && peers.is_alive(peer) &&
        now_ >= ignore_peer_reports_until_) {
      if (shortage.low_memory_services == 0 && (is_over_limit || !shortage.refuses_producers)) {
        full_node = peer;
      }
      shortage.low_memory_services |= peer_pressure.low_memory_services;
      shortage.has_reserve = shortage.has_reserve && peer_pressure.has_reserve;
      shortage.refuses_producers = shortage.refuses_producers || peer_pressure.refuses_producers;
    }
  }
  deps_.node.set_memory_reserve(shortage.has_reserve);
  const node::Node::ServiceSet refused(shortage.low_memory_services);
  if (refused == refused_services_ && shortage.refuses_producers == refuses_producers_) {
    return;
  }
  refused_services_ = refused;
  refuses_producers_ = shortage.refuses_producers;
  deps_.node.set_short_of_memory(refused);
  log_refusals(full_node);
}

void MemoryMonitor::log_refusals(NodeId full_node) const {
  std::string names;
  for (const verb::ServiceInfo& service : all_services()) {
    if (refused_services_[static_cast<size_t>(service.id)]) {
      names.append(names.empty() ? "" : ", ").append(service.name.singular);
    }
  }
  const std::string node = str_format("node {}", full_node);
  std::string message = "all writes are accepted again";
  if (refused_services_.any()) {
    message = str_format(
        "{} is over its limit, so writes that need more memory are refused for: {}", node, names);
  } else if (refuses_producers_) {
    message = node + " is near its limit, so pushes onto lists are refused";
  }
  if ((refused_services_.any() || refuses_producers_) && full_node == deps_.node.id() &&
      deps_.spill.is_at_limit()) {
    message += str_format("; {}", kSpillLimitReached);
  }
  deps_.log.warning("memory",
                    {{"state_bytes", usage_.used}, {"limit", bytes_max_}, {"message", message}});
}

// Deleting data does not free fences, so the error names them if they fill the memory.
void MemoryMonitor::update_shortage_errors() const {
  const auto with_spill_limit = [this](const Status& error) {
    if (error.ok() || !deps_.spill.is_at_limit()) {
      return error;
    }
    return error.with_message(str_format("{}; {}", error.message(), kSpillLimitReached));
  };
  for (const verb::ServiceInfo& service : all_services()) {
    const auto number = static_cast<size_t>(service.id);
    Status error;
    if (refused_services_[number]) {
      error = usage_.fences[number].shortage_error(usage_.used_by_service[number],
                                                   service.fence_setting);
    }
    deps_.node.set_shortage_error(service.id, with_spill_limit(error));
  }
  Status producer_error;
  if (refuses_producers_) {
    producer_error = Status(Reason::kOutOfMemory).with_message(kProducersRefused);
  }
  deps_.node.set_producer_error(with_spill_limit(producer_error));
}

void MemoryMonitor::publish_metrics() const {
  Metrics& metrics = deps_.metrics;
  set_gauge(metrics, "quorate_state_bytes", "Memory used by the state of this node's replicas.",
            usage_.used);
  set_gauge(metrics, "quorate_state_max_bytes",
            "Limit above which keys are evicted, or writes that need memory are rejected.",
            bytes_max_);
  set_gauge(metrics, "quorate_state_evictable_bytes",
            "The part of quorate_state_bytes that eviction can free.", usage_.evictable);
  set_counter(metrics, "quorate_state_evicted_keys_total",
              "Keys that this node's replicas have evicted.", usage_.evicted_keys);
  for (const verb::ServiceInfo& service : all_services()) {
    const auto number = static_cast<size_t>(service.id);
    const Labels labels = {{"service", std::string(service.name.singular)}};
    metrics
        .gauge("quorate_service_bytes", "The part of quorate_state_bytes that a service holds.",
               labels)
        .set(static_cast<int64_t>(usage_.used_by_service[number]));
    if (service.fences != nullptr) {
      metrics.gauge("quorate_service_fences", "Fences that this node's replicas remember.", labels)
          .set(static_cast<int64_t>(usage_.fences[number].count));
      metrics
          .gauge("quorate_service_fence_bytes",
                 "The part of quorate_service_bytes that fences use.", labels)
          .set(static_cast<int64_t>(usage_.fences[number].bytes));
    }
  }
}

}  // namespace quorate::server
