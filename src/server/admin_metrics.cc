// SPDX-License-Identifier: Apache-2.0
// The metrics of a node.
#include <algorithm>
#include <memory>
#include <set>
#include <utility>

#include "os/process.h"
#include "server/access/certificates.h"
#include "server/admin.h"
#include "server/cache_metrics.h"
#include "server/hazards.h"
#include "server/processes.h"
#include "server/set_metric.h"

namespace quorate::server {
namespace {

// A follower that is late under load gets so long to reach what its leader had.
constexpr Duration kBehindGrace = Duration::seconds(5);

void collect_net(const os::Net::Counters& net, Metrics& metrics) {
  set_counter(metrics, "quorate_net_sent_bytes_total", "Bytes sent to other nodes.",
              net.bytes_sent);
  set_counter(metrics, "quorate_net_received_bytes_total", "Bytes received from other nodes.",
              net.bytes_received);
  set_counter(metrics, "quorate_net_links_down_total", "Links to other nodes that broke.",
              net.links_down);
  set_counter(metrics, "quorate_net_dropped_total",
              "Messages to other nodes that had no link or no room; they are sent again.",
              net.dropped_no_link + net.dropped_full + net.dropped_size);
  set_counter(metrics, "quorate_net_damaged_total",
              "Links closed for bytes that were not what was sent.", net.corrupt + net.oversized);
  set_counter(metrics, "quorate_net_refused_total",
              "Links to nodes of another cluster, or without the right certificate.",
              net.refused_hello + net.refused_tls);
  set_counter(
      metrics, "quorate_net_twins_refused_total",
      "Links that were refused here or by a peer, for another process with the same number.",
      net.refused_twins);
}

}  // namespace

void NodeAdmin::collect() {
  Metrics& metrics = parts_.metrics;
  const node::Counters& node = parts_.node.counters();
  if (certificate_end_.ok()) {
    metrics.gauge("quorate_tls_certificate_days", "Days until the certificate in use expires.")
        .set(days_until(*certificate_end_, parts_.clock.wall()));
  }
  set_counter(metrics, "quorate_node_turns_total", "Turns of the node's loop.", node.turns);
  set_counter(metrics, "quorate_node_proposals_total", "Commands proposed here.", node.proposals);
  set_counter(metrics, "quorate_node_commands_applied_total", "Commands applied.",
              node.commands_applied);
  set_counter(metrics, "quorate_node_entries_applied_total", "Log entries applied.",
              node.entries_applied);
  set_counter(metrics, "quorate_node_reads_local_total", "Reads served under a lease or locally.",
              node.reads_local);
  set_counter(metrics, "quorate_node_reads_by_round_total", "Reads that asked a quorum.",
              node.reads_by_round);
  set_counter(metrics, "quorate_node_forwarded_total", "Requests passed to another node.",
              node.forwarded);
  set_counter(metrics, "quorate_node_leader_changes_total", "Changes of leader seen by a group.",
              node.leader_changes);
  set_counter(metrics, "quorate_node_snapshots_taken_total", "Snapshots taken.",
              node.snapshots_taken);
  set_counter(metrics, "quorate_node_snapshots_installed_total",
              "Snapshots received and installed.", node.snapshots_installed);
  collect_damage();
  collect_room();
  collect_layout();
  const wal::Stats wal = parts_.node.storage().wal().stats();
  set_counter(metrics, "quorate_wal_flushes_total", "Writes of the log.", wal.flushes);
  set_counter(metrics, "quorate_wal_syncs_total", "Syncs of the log.", wal.syncs);
  set_counter(metrics, "quorate_wal_written_bytes_total", "Bytes written to the log.", wal.bytes);
  metrics.histogram("quorate_disk_sync_seconds", "How long the disk took to make writes durable.",
                    Unit::kNanos) = parts_.disk.counters().syncs_took;
  metrics.gauge("quorate_wal_segments", "Files of the log in use.")
      .set(static_cast<int64_t>(wal.segments));
  collect_net(parts_.net.counters(), metrics);
  parts_.services.collect(metrics);
  collect_cache(parts_.node.cache(), metrics);
  metrics
      .gauge("quorate_node_clock_behind_ms",
             "How far the machine's clock was set ahead of the node's time (back: negative).")
      .set(parts_.node.clock().behind().millis());
  const os::ProcessUsage usage = os::process_usage();
  metrics.gauge("quorate_process_resident_bytes", "Memory in use.")
      .set(static_cast<int64_t>(usage.resident_bytes));
  metrics.gauge("quorate_process_descriptors", "Open descriptors.")
      .set(static_cast<int64_t>(usage.descriptors));
  set_counter(metrics, "quorate_process_cpu_micros_total", "Processor time used, in microseconds.",
              static_cast<uint64_t>((usage.user + usage.system).micros()));
  metrics.gauge("quorate_process_uptime_seconds", "Since the process started.")
      .set((parts_.clock.now() - begun_).millis() / 1'000);
}

// Metrics of damage that disks or memory have caused. Each node reports the groups that it leads,
// so that the sum over all nodes is that of the cluster.
void NodeAdmin::collect_damage() {
  Metrics& metrics = parts_.metrics;
  const node::Counters& node = parts_.node.counters();
  set_counter(metrics, "quorate_node_holes_found_total", "Log entries found damaged.",
              node.holes_found);
  set_counter(metrics, "quorate_node_replicas_diverged_total",
              "Replicas replaced because their leader lacked writes that were acknowledged.",
              node.replicas_diverged);
  set_counter(metrics, "quorate_node_states_unequal_total",
              "Replicas whose state was equal to their leader's, and is not any more.",
              node.states_unequal);
  for (const auto& [work, kind] : parts_.node.retries().kinds) {
    Counter& counter = metrics.counter("quorate_node_retries_total",
                                       "Failures of work in the background, which is tried again.",
                                       {{"work", std::string(work)}});
    counter.add(kind.count - counter.value());
  }
  metrics.gauge("quorate_node_start_damages", "Damaged places of the disk that the start found.")
      .set(static_cast<int64_t>(node.start_damages));
}

void NodeAdmin::collect_room() {
  if (const Result<os::DiskSpace> space = os::disk_space(parts_.config.data); space.ok()) {
    set_gauge(parts_.metrics, "quorate_disk_free_bytes",
              "Free space of the file system with the data directory.", space->free_bytes);
    set_gauge(parts_.metrics, "quorate_disk_bytes", "Size of that file system.",
              space->total_bytes);
  }
}

void NodeAdmin::collect_layout() {
  Metrics& metrics = parts_.metrics;
  set_counter(metrics, "quorate_node_busy_micros_total",
              "Time in which the node has worked, without its waits for clients and the disk.",
              static_cast<uint64_t>(parts_.loop.counters().busy.micros()));
  set_gauge(metrics, "quorate_node_round_trip_ms", "To the farthest node; 0 within a data center.",
            static_cast<uint64_t>(parts_.node.round_trip().millis()));
  set_gauge(metrics, "quorate_node_lease_too_short",
            "1 if leases end before the farthest node can renew them.", is_lease_short() ? 1 : 0);
  set_counter(metrics, "quorate_net_saved_bytes_total", "Bytes that compression has saved.",
              parts_.packing.saved_bytes());
}

void NodeAdmin::update_lag() {
  if (view_ != nullptr) {  // what leaders say is a second old, so it is only a reason to look
    const std::set<GroupId> behind = view_->behind_of(parts_.node.id());
    catch_up_.doubt({behind.begin(), behind.end()}, parts_.clock.now() + kBehindGrace);
  }
  lag_.begin(parts_.clock.now());
  for (const GroupId id : parts_.node.group_ids()) {
    const node::Group& group = *parts_.node.group(id);
    if (!group.leads()) {
      continue;
    }
    for (const raft::PeerView& peer : group.raft().peers()) {
      lag_.observe(id, peer.node, peer.match, group.raft().last_index());
    }
  }
}

const Metrics& NodeAdmin::metrics() {
  collect();
  int64_t led = 0;
  int64_t leaderless = 0;
  uint64_t lag = 0;
  for (const GroupId id : parts_.node.group_ids()) {
    const node::Group& group = *parts_.node.group(id);
    led += group.leads() ? 1 : 0;
    leaderless += group.raft().leader().none() ? 1 : 0;
    for (const raft::PeerView& peer : group.raft().peers()) {
      const Index last = group.raft().last_index();
      lag = std::max(lag, last > peer.match ? last - peer.match : 0);
    }
  }
  Metrics& metrics = parts_.metrics;
  metrics.gauge("quorate_node_groups", "Replicas on this node.")
      .set(static_cast<int64_t>(parts_.node.group_ids().size()));
  metrics.gauge("quorate_node_groups_led", "Groups that this node leads.").set(led);
  metrics.gauge("quorate_node_groups_leaderless", "Groups here that know no leader.")
      .set(leaderless);
  metrics
      .gauge("quorate_node_groups_halted",
             "Replicas here that cannot apply their log: it was written by a newer release.")
      .set(static_cast<int64_t>(parts_.node.replicas().halted().size()));
  metrics.gauge("quorate_node_lag_entries_max", "Of the followers of groups led here.")
      .set(static_cast<int64_t>(lag));
  metrics.gauge("quorate_node_lag_ms_max", "For how long one of them has lacked an entry.")
      .set(lag_.worst().millis());
  std::string why;
  metrics.gauge("quorate_node_ready", "1 if /readyz says so.").set(ready(why) ? 1 : 0);
  shown_ = Metrics();
  shown_.merge(metrics);
  parts_.services.collect_objects(shown_);
  for (const Hazard& hazard : find_hazards(status())) {
    shown_
        .gauge("quorate_groups_exposed", "Groups that would stop if this zone or host failed.",
               {{"zone", hazard.zone}, {"host", hazard.host}})
        .set(static_cast<int64_t>(hazard.groups.size()));
  }
  return shown_;
}

// A process that does not answer is left out, as if it could not be scraped.
void NodeAdmin::write_all_metrics(UniqueFunction<void(std::string)> done) {
  const std::vector<NodeId> siblings = siblings_of(parts_.config);
  if (siblings.empty()) {
    return Admin::write_all_metrics(std::move(done));
  }
  struct Gathering {
    std::vector<MetricsOfNode> texts;
    UniqueFunction<void(std::string)> done;
  };
  const auto all =
      std::make_shared<Gathering>(Gathering{{{parts_.node.id(), ""}}, std::move(done)});
  metrics().write(all->texts.front().text);
  for (const NodeId node : siblings) {
    parts_.node.requests().ask(
        node, std::string(1, static_cast<char>(kAsksForMetrics)), Duration::seconds(2),
        [all, node, count = siblings.size()](const Status&, std::string_view text) {
          all->texts.push_back({node, std::string(text)});
          if (all->texts.size() > count) {
            all->done(join_metrics(all->texts));
          }
        });
  }
}

}  // namespace quorate::server
