// SPDX-License-Identifier: Apache-2.0
// INFO and LATENCY HISTOGRAM, with the sections and fields that Redis's clients and tools read.

#include <algorithm>
#include <array>
#include <unordered_set>

#include "base/text.h"
#include "base/when_all.h"
#include "resp/client/reply_target.h"
#include "resp/commands/families.h"

namespace quorate::resp {
namespace {

// Appends "name:value" lines under headings.
class InfoWriter {
 public:
  void section(std::string_view title) {
    text_ += (text_.empty() ? "# " : "\r\n# ") + std::string(title) + "\r\n";
  }
  void line(std::string_view name, std::string_view value) {
    text_.append(name).append(":").append(value).append("\r\n");
  }
  void line(std::string_view name, uint64_t value) { line(name, std::to_string(value)); }
  [[nodiscard]] const std::string& text() const { return text_; }

 private:
  std::string text_;
};

struct InfoSources {
  Context& context;
  bool is_cluster = false;
  bool has_majority = true;
  bool is_volatile = false;
  uint16_t port = 0;  // the port that the client connected to
  uint64_t replica_count = 0;
  GroupId first_group = {};          // the group of the first hash slot of the client's keyspace
  std::string eviction_policy = {};  // maxmemory-policy; empty if it is unknown
  std::array<kv::KeyspaceUsage, redis::kDatabaseCount> usage = {};  // indexed by database
};

// Returns 40 hexadecimal digits that change with each start of the process.
std::string run_id_of(const Context& context) {
  uint64_t state = mix64(context.process_id) ^ static_cast<uint64_t>(context.started_at.nanos());
  std::string id;
  while (id.size() < 40) {
    state = mix64(state + 1);
    id += hex_digit(state);
  }
  return id;
}

void add_server(const InfoSources& sources, InfoWriter& writer) {
  const Context& context = sources.context;
  const ClusterView view = sources.context.topology.view();
  const auto uptime =
      static_cast<uint64_t>((context.clock.now() - context.started_at).millis() / 1'000);
  writer.line("redis_version", redis::kRedisVersion);
  writer.line("redis_git_sha1", "00000000");  // as in a release of Redis
  writer.line("redis_git_dirty", uint64_t{0});
  const char* mode = "standalone";
  if (context.is_sentinel) {
    mode = "sentinel";
  } else if (sources.is_cluster) {
    mode = "cluster";
  }
  writer.line("redis_mode", mode);
  writer.line("quorate_version", context.version);
  writer.line("os", "Linux");
  writer.line("arch_bits", 64);
  writer.line("multiplexing_api", "epoll");
  writer.line("process_id", context.process_id);
  writer.line("run_id", run_id_of(context));
  const NodeView* const self = view.node(view.self);
  uint64_t port = 0;
  if (context.is_sentinel) {
    port = sources.port;
  } else if (self != nullptr) {
    port = self->port;
  }
  writer.line("tcp_port", port);
  writer.line("server_time_usec", static_cast<uint64_t>(context.clock.wall().micros()));
  writer.line("uptime_in_seconds", uptime);
  writer.line("uptime_in_days", uptime / 86'400);
}

void add_clients(const InfoSources& sources, InfoWriter& writer) {
  writer.line("connected_clients", sources.context.server.connections());
  writer.line("maxclients", sources.context.server.connections_max());
  uint64_t blocked = 0;
  for (const std::shared_ptr<Connection>& connection : sources.context.server.all_connections()) {
    if (client_of(*connection).is_waiting()) {
      ++blocked;
    }
  }
  writer.line("blocked_clients", blocked);
  writer.line("pubsub_clients", sources.context.subscribers.client_count());
  writer.line("tracking_clients", sources.context.tracking.stats().clients);
}

// Formats a quotient with two decimals. REQUIRES: divisor > 0.
std::string format_quotient(uint64_t dividend, uint64_t divisor) {
  const std::string hundredths = std::to_string(100 + dividend % divisor * 100 / divisor).substr(1);
  return std::to_string(dividend / divisor) + "." + hundredths;
}

// Formats a size like Redis: "1.50M".
std::string format_bytes(uint64_t bytes) {
  constexpr std::string_view kUnits = "BKMGT";
  size_t unit = 0;
  uint64_t scale = 1;
  while (bytes / scale >= 1024 && unit + 1 < kUnits.size()) {
    scale *= 1024;
    ++unit;
  }
  if (unit == 0) {
    return std::to_string(bytes) + "B";
  }
  return format_quotient(bytes, scale) + kUnits[unit];
}

void add_memory(const InfoSources& sources, InfoWriter& writer) {
  const auto add_size = [&writer](const std::string& name, uint64_t bytes) {
    writer.line(name, bytes);
    writer.line(name + "_human", format_bytes(bytes));
  };
  if (sources.context.process_stats) {
    const ProcessStats stats = sources.context.process_stats();
    add_size("used_memory", stats.state_bytes);
    add_size("used_memory_rss", stats.resident_bytes);
    add_size("used_memory_peak", std::max(stats.state_bytes_peak, stats.state_bytes));
    writer.line("used_memory_fences", stats.fence_bytes);
    writer.line("fences", stats.fences);
    add_size("spilled_bytes", stats.spilled_bytes);
    add_size("spilled_bytes_max", stats.spilled_bytes_max);
    add_size("spill_file_bytes", stats.spill_file_bytes);
    writer.line("cold_reads", stats.cold_reads);
    writer.line("lazyfree_pending_objects", stats.lazyfree_pending_keys);
    add_size("total_system_memory", stats.system_memory_bytes);
    writer.line("mem_fragmentation_ratio",
                format_quotient(stats.resident_bytes, std::max<uint64_t>(stats.state_bytes, 1)));
  }
  uint64_t bytes = 0;
  std::ranges::for_each(sources.usage,
                        [&bytes](const kv::KeyspaceUsage& db_usage) { bytes += db_usage.bytes; });
  writer.line("used_memory_dataset", bytes);
  add_size("maxmemory", sources.context.memory_limit());
  if (!sources.eviction_policy.empty()) {
    writer.line("maxmemory_policy", sources.eviction_policy);
  }
}

// Every acknowledged write is on disk, so the time of the last save is now.
void add_persistence(const InfoSources& sources, InfoWriter& writer) {
  writer.line("loading", uint64_t{0});
  writer.line("rdb_bgsave_in_progress", uint64_t{0});
  writer.line("rdb_changes_since_last_save", uint64_t{0});
  writer.line("rdb_last_save_time",
              static_cast<uint64_t>(sources.context.clock.wall().millis() / 1'000));
  writer.line("rdb_last_bgsave_status", "ok");
  writer.line("aof_enabled", sources.is_volatile ? 0 : 1);
  writer.line("aof_last_write_status", "ok");
  writer.line("volatile_keyspace", sources.is_volatile ? 1 : 0);
}

void add_stats(const InfoSources& sources, InfoWriter& writer) {
  writer.line("total_connections_received", sources.context.server.accepted_count());
  writer.line("rejected_connections", sources.context.server.refused_count());
  writer.line("total_commands_processed", sources.context.command_count);
  writer.line("instantaneous_ops_per_sec",
              sources.context.command_rate.last_second_count(sources.context.clock.now()));
  writer.line("total_error_replies", sources.context.error_count);
  if (sources.context.process_stats) {
    const ProcessStats current_stats = sources.context.process_stats();
    for (const auto& [name, count] : {std::pair("expired_keys", &ProcessStats::expired_keys),
                                      std::pair("evicted_keys", &ProcessStats::evicted_keys)}) {
      writer.line(name, current_stats.*count -
                            std::min(current_stats.*count, sources.context.stats_at_reset.*count));
    }
  }
  writer.line("total_net_input_bytes", sources.context.server.received_bytes());
  writer.line("total_net_output_bytes", sources.context.server.sent_bytes());
  writer.line("keyspace_hits", sources.context.lookups.hits);
  writer.line("keyspace_misses", sources.context.lookups.misses);
  const Subscribers& subscribers = sources.context.subscribers;
  writer.line("pubsub_channels", subscribers.topic_count(redis::SubscriptionKind::kChannel));
  writer.line("pubsub_patterns", subscribers.topic_count(redis::SubscriptionKind::kPattern));
  writer.line("pubsubshard_channels", subscribers.topic_count(redis::SubscriptionKind::kShard));
  const TrackingTable::Stats tracking_stats = sources.context.tracking.stats();
  writer.line("tracking_total_keys", tracking_stats.keys);
  writer.line("tracking_total_items", tracking_stats.items);
  writer.line("tracking_total_prefixes", tracking_stats.prefixes);
  writer.line("quorate_reads_here", sources.context.local_reads);
}

void add_replication(const InfoSources& sources, InfoWriter& writer) {
  writer.line("role", sources.has_majority ? "master" : "slave");
  if (!sources.has_majority) {
    writer.line("master_host", "?");
    writer.line("master_port", uint64_t{0});
    writer.line("master_link_status", "down");
  }
  writer.line("connected_slaves", sources.replica_count);
  writer.line("master_repl_offset", uint64_t{0});
  if (sources.context.leader_uptime) {
    const Duration uptime = sources.context.leader_uptime(sources.first_group);
    writer.line("quorate_leader_uptime_in_seconds", static_cast<uint64_t>(uptime.millis() / 1'000));
  }
}

// The server has no child processes, so their CPU time is zero.
void add_cpu(const InfoSources& sources, InfoWriter& writer) {
  if (sources.context.process_stats) {
    const ProcessStats stats = sources.context.process_stats();
    const auto seconds = [](Duration time) {
      const std::string micros = std::to_string(1'000'000 + time.micros() % 1'000'000).substr(1);
      return std::to_string(time.micros() / 1'000'000) + "." + micros;
    };
    writer.line("used_cpu_sys", seconds(stats.system_cpu_time));
    writer.line("used_cpu_user", seconds(stats.user_cpu_time));
    writer.line("used_cpu_sys_children", seconds({}));
    writer.line("used_cpu_user_children", seconds({}));
  }
}

void add_command_stats(const InfoSources& sources, InfoWriter& writer) {
  const auto add = [&writer](const CommandTable::Entry& entry) {
    if (entry.calls == 0 && entry.rejected == 0) {
      return;
    }
    const Histogram* const seconds = entry.stats.seconds;
    const uint64_t micros = seconds == nullptr ? 0 : seconds->sum() / 1'000;
    writer.line(
        "cmdstat_" + entry.name,
        "calls=" + std::to_string(entry.calls) + ",usec=" + std::to_string(micros) +
            ",usec_per_call=" + std::to_string(entry.calls == 0 ? 0 : micros / entry.calls) +
            ".00,rejected_calls=" + std::to_string(entry.rejected) +
            ",failed_calls=" + std::to_string(entry.stats.failed));
  };
  for (const CommandTable::Entry* entry : sources.context.table.commands()) {
    add(*entry);
    for (const CommandTable::Entry* subcommand : entry->subcommands) {
      add(*subcommand);
    }
  }
}

void add_error_stats(const InfoSources& sources, InfoWriter& writer) {
  for (const auto& [code, count] : sources.context.errors_by_code) {
    writer.line("errorstat_" + code, "count=" + std::to_string(count));
  }
}

void add_sentinel(const InfoSources& sources, InfoWriter& writer) {
  const std::vector<std::string> masters = sources.context.sentinel.describe_masters();
  writer.line("sentinel_masters", masters.size());
  writer.line("sentinel_tilt", uint64_t{0});
  for (size_t at = 0; at < masters.size(); ++at) {
    writer.line("master" + std::to_string(at), masters[at]);
  }
}

void add_cluster(const InfoSources& sources, InfoWriter& writer) {
  writer.line("cluster_enabled", uint64_t{sources.is_cluster});
}

void add_keyspace(const InfoSources& sources, InfoWriter& writer) {
  for (size_t db = 0; db < sources.usage.size(); ++db) {
    if (const kv::KeyspaceUsage& usage = sources.usage[db]; usage.keys > 0) {
      writer.line("db" + std::to_string(db), "keys=" + std::to_string(usage.keys) + ",expires=" +
                                                 std::to_string(usage.expiring) + ",avg_ttl=0");
    }
  }
}

struct InfoSection {
  std::string_view name;
  std::string_view title;
  bool by_default;
  void (*add)(const InfoSources&, InfoWriter&);
};

constexpr InfoSection kSections[] = {
    {"server", "Server", true, add_server},
    {"clients", "Clients", true, add_clients},
    {"memory", "Memory", true, add_memory},
    {"persistence", "Persistence", true, add_persistence},
    {"stats", "Stats", true, add_stats},
    {"replication", "Replication", true, add_replication},
    {"cpu", "CPU", true, add_cpu},
    {"commandstats", "Commandstats", false, add_command_stats},
    {"errorstats", "Errorstats", true, add_error_stats},
    {"cluster", "Cluster", true, add_cluster},
    {"keyspace", "Keyspace", true, add_keyspace},
};

constexpr InfoSection kSentinelSections[] = {
    {"server", "Server", true, add_server},
    {"clients", "Clients", true, add_clients},
    {"cpu", "CPU", true, add_cpu},
    {"stats", "Stats", true, add_stats},
    {"sentinel", "Sentinel", true, add_sentinel},
};

bool is_section_requested(const InfoSection& section, const std::vector<std::string>& words) {
  if (words.empty()) {
    return section.by_default;
  }
  return std::ranges::any_of(words, [&](const std::string& word) {
    return word == section.name || word == "all" || word == "everything" ||
           (word == "default" && section.by_default);
  });
}

// Collects the data for INFO or MEMORY STATS, and then replies by calling `write`. The key counts
// are left out if there is no leader, or if the user may not read all keys.
void collect_and_reply(const ReplyTarget& target, bool counts_keys,
                       std::function<void(const InfoSources&, ReplyWriter&)> write) {
  Client& client = target.client();
  Context& context = client.context();
  const InfoSources sources{context,
                            context.is_cluster(client.keyspace()),
                            context.has_majority(client.keyspace()),
                            context.kv.is_volatile(client.keyspace()),
                            client.connection().port(),
                            live_replicas(client).size(),
                            context.kv.group_of_slot(client.keyspace(), 0)};
  WhenAll<InfoSources> all(sources);
  counts_keys = counts_keys && sources.has_majority && client.login().has_grant();
  if (counts_keys) {
    read_setting(client, redis::kEvictionPolicySetting,
                 all.add([](InfoSources& info, const Status& status, std::string_view value) {
                   info.eviction_policy = status.ok() ? value : "";
                 }));
  }
  counts_keys = counts_keys && client.login().has_rights(rights::kRead, "");
  for (redis::DbIndex db = 0; counts_keys && db < redis::kDatabaseCount; ++db) {
    context.kv.stats(
        {.keyspace = kv::keyspace_of(client.keyspace(), db)}, {},
        all.add([db](InfoSources& info, const Result<kv::KeyspaceUsage>& usage, const auto&) {
          info.usage[db] = usage.ok() ? *usage : kv::KeyspaceUsage();
        }));
  }
  all.then([target, write = std::move(write)](InfoSources& info) {
    target.finish([&](ReplyWriter& reply) { write(info, reply); });
  });
}

void write_memory_stats(const InfoSources& sources, ReplyWriter& reply) {
  const Context& context = sources.context;
  const ProcessStats stats = context.process_stats ? context.process_stats() : ProcessStats();
  uint64_t keys = 0;
  uint64_t bytes = 0;
  for (const kv::KeyspaceUsage& usage : sources.usage) {
    keys += usage.keys;
    bytes += usage.bytes;
  }
  const uint64_t peak = std::max(stats.state_bytes_peak, stats.state_bytes);
  reply.map(9);
  reply.field("peak.allocated", peak);
  reply.field("total.allocated", stats.state_bytes);
  reply.field("keys.count", keys);
  reply.field("keys.bytes-per-key", bytes / std::max<uint64_t>(keys, 1));
  reply.field("dataset.bytes", bytes);
  reply.bulk("dataset.percentage");
  reply.number(format_quotient(100 * bytes, std::max<uint64_t>(stats.state_bytes, 1)));
  reply.bulk("peak.percentage");
  reply.number(format_quotient(100 * stats.state_bytes, std::max<uint64_t>(peak, 1)));
  reply.bulk("fragmentation");
  reply.number(format_quotient(stats.resident_bytes, std::max<uint64_t>(stats.state_bytes, 1)));
  reply.field("fragmentation.bytes",
              stats.resident_bytes - std::min(stats.resident_bytes, stats.state_bytes));
}

// Adds the command and its subcommands to `entries`, except those without recorded latencies.
void collect_latencies(const CommandTable::Entry& entry,
                       std::vector<const CommandTable::Entry*>& entries) {
  if (entry.stats.seconds != nullptr && entry.stats.seconds->count() > 0) {
    entries.push_back(&entry);
  }
  for (const CommandTable::Entry* subcommand : entry.subcommands) {
    collect_latencies(*subcommand, entries);
  }
}

// Writes a cumulative histogram: pairs of microseconds and the number of calls that took at most
// that long. Empty buckets are left out.
void write_latencies(const Histogram& seconds, ReplyWriter& reply) {
  constexpr int kFirstBucketBits = 10;  // about a microsecond, in nanoseconds
  std::vector<std::pair<uint64_t, uint64_t>> buckets;
  for (int bits = kFirstBucketBits; bits <= Histogram::kValueBits; ++bits) {
    const bool is_last = bits == Histogram::kValueBits;
    const uint64_t cumulative_count =
        is_last ? seconds.count() : seconds.count_below_power_of_two(bits);
    if (cumulative_count > (buckets.empty() ? 0 : buckets.back().second)) {
      buckets.emplace_back((uint64_t{1} << bits) / 1'000, cumulative_count);
    }
  }
  reply.map(2);
  reply.field("calls", seconds.count());
  reply.bulk("histogram_usec");
  reply.map(buckets.size());
  for (const auto& [micros, cumulative_count] : buckets) {
    reply.integer(static_cast<int64_t>(micros));
    reply.integer(static_cast<int64_t>(cumulative_count));
  }
}

}  // namespace

void run_latency_histogram(Client& client, Arguments arguments, ReplyWriter& reply) {
  CommandTable& table = client.context().table;
  std::vector<const CommandTable::Entry*> found;
  // A repeated name is reported once, because thousands of histograms would block the event loop.
  std::unordered_set<const CommandTable::Entry*> seen_commands;
  for (const std::string_view name : arguments.subspan(2)) {
    if (const CommandTable::Entry* const entry = table.find(name);
        entry != nullptr && seen_commands.insert(entry).second) {
      collect_latencies(*entry, found);
    }
  }
  if (arguments.size() == 2) {
    for (const CommandTable::Entry* entry : table.commands()) {
      collect_latencies(*entry, found);
    }
  }
  reply.map(found.size());
  for (const CommandTable::Entry* entry : found) {
    if (reply.is_full()) {
      return;
    }
    reply.bulk(entry->name);
    write_latencies(*entry->stats.seconds, reply);
  }
}

void start_memory_stats(Client& client, Arguments, ReplyTicket ticket) {
  collect_and_reply(reply_target_of(client, ticket), true, write_memory_stats);
}

void start_info(Client& client, Arguments arguments, ReplyTicket ticket) {
  std::vector<std::string> words;
  for (const std::string_view word : arguments.subspan(1)) {
    words.push_back(lower_case(word));
  }
  std::span<const InfoSection> available_sections = kSections;
  if (client.context().is_sentinel) {
    available_sections = kSentinelSections;
  }
  std::vector<const InfoSection*> sections;
  bool counts_keys = false;
  for (const InfoSection& section : available_sections) {
    if (is_section_requested(section, words)) {
      sections.push_back(&section);
      counts_keys = counts_keys || section.add == add_memory || section.add == add_keyspace;
    }
  }
  collect_and_reply(reply_target_of(client, ticket), counts_keys,
                    [sections](const InfoSources& sources, ReplyWriter& reply) {
                      InfoWriter writer;
                      for (const InfoSection* const section : sections) {
                        writer.section(section->title);
                        section->add(sources, writer);
                      }
                      reply.verbatim(writer.text());
                    });
}

}  // namespace quorate::resp
