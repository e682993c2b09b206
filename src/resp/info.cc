// SPDX-License-Identifier: Apache-2.0
// INFO and LATENCY HISTOGRAM, with the sections and fields that Redis's clients and tools read.

#include <algorithm>
#include <array>
#include <unordered_set>

#include "resp/families.h"
#include "resp/reply_target.h"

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
  uint16_t port = 0;        // the port that the client connected to
  std::string policy = {};  // maxmemory-policy; empty if it is unknown
  std::array<kv::KeyspaceUsage, redis::kDatabases> usage = {};  // indexed by database
};

void add_server(const InfoSources& facts, InfoWriter& page) {
  const Context& context = facts.context;
  const ClusterView view = facts.context.topology.view();
  const auto uptime = static_cast<uint64_t>((context.clock.now() - context.begun).millis() / 1'000);
  page.line("redis_version", redis::kRedisVersion);
  const char* mode = "standalone";
  if (context.is_sentinel) {
    mode = "sentinel";
  } else if (facts.is_cluster) {
    mode = "cluster";
  }
  page.line("redis_mode", mode);
  page.line("quorate_version", context.version);
  page.line("os", "Linux");
  page.line("arch_bits", 64);
  page.line("multiplexing_api", "epoll");
  page.line("process_id", context.process);
  page.line("run_id", node_name(view.cluster_id, view.self));
  const NodeView* const self = view.node(view.self);
  uint64_t port = 0;
  if (context.is_sentinel) {
    port = facts.port;
  } else if (self != nullptr) {
    port = self->port;
  }
  page.line("tcp_port", port);
  page.line("server_time_usec", static_cast<uint64_t>(context.clock.wall().micros()));
  page.line("uptime_in_seconds", uptime);
  page.line("uptime_in_days", uptime / 86'400);
}

void add_clients(const InfoSources& facts, InfoWriter& page) {
  page.line("connected_clients", facts.context.server.connections());
  page.line("maxclients", facts.context.server.connections_max());
  uint64_t blocked = 0;
  for (const std::shared_ptr<Connection>& each : facts.context.server.all()) {
    if (client_of(*each).is_blocked()) {
      ++blocked;
    }
  }
  page.line("blocked_clients", blocked);
  page.line("pubsub_clients", facts.context.subscribers.clients());
  page.line("tracking_clients", facts.context.tracking.stats().clients);
}

// Formats a quotient with two decimals. REQUIRES: divisor > 0.
std::string quotient(uint64_t dividend, uint64_t divisor) {
  const std::string hundredths = std::to_string(100 + dividend % divisor * 100 / divisor).substr(1);
  return std::to_string(dividend / divisor) + "." + hundredths;
}

// Formats a size like Redis: "1.50M".
std::string human(uint64_t bytes) {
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
  return quotient(bytes, scale) + kUnits[unit];
}

void add_memory(const InfoSources& facts, InfoWriter& page) {
  const auto add_size = [&page](const std::string& name, uint64_t bytes) {
    page.line(name, bytes);
    page.line(name + "_human", human(bytes));
  };
  if (facts.context.process_stats) {
    const ProcessStats stats = facts.context.process_stats();
    add_size("used_memory", stats.state_bytes);
    add_size("used_memory_rss", stats.resident_bytes);
    add_size("used_memory_peak", std::max(stats.state_bytes_peak, stats.state_bytes));
    add_size("total_system_memory", stats.system_bytes);
    page.line("mem_fragmentation_ratio",
              quotient(stats.resident_bytes, std::max<uint64_t>(stats.state_bytes, 1)));
  }
  uint64_t bytes = 0;
  std::ranges::for_each(facts.usage,
                        [&bytes](const kv::KeyspaceUsage& each) { bytes += each.bytes; });
  page.line("used_memory_dataset", bytes);
  add_size("maxmemory", facts.context.memory_limit());
  if (!facts.policy.empty()) {
    page.line("maxmemory_policy", facts.policy);
  }
}

// Every acknowledged write is on disk, so the time of the last save is now.
void add_persistence(const InfoSources& facts, InfoWriter& page) {
  page.line("loading", uint64_t{0});
  page.line("rdb_bgsave_in_progress", uint64_t{0});
  page.line("rdb_changes_since_last_save", uint64_t{0});
  page.line("rdb_last_save_time",
            static_cast<uint64_t>(facts.context.clock.wall().millis() / 1'000));
  page.line("rdb_last_bgsave_status", "ok");
  page.line("aof_enabled", 1);
  page.line("aof_last_write_status", "ok");
}

void add_stats(const InfoSources& facts, InfoWriter& page) {
  page.line("total_connections_received", facts.context.server.accepted());
  page.line("rejected_connections", facts.context.server.refused());
  page.line("total_commands_processed", facts.context.commands);
  page.line("instantaneous_ops_per_sec", facts.context.rate.last(facts.context.clock.now()));
  page.line("total_error_replies", facts.context.errors);
  if (facts.context.process_stats) {
    const ProcessStats now = facts.context.process_stats();
    for (const auto& [name, count] : {std::pair("expired_keys", &ProcessStats::expired_keys),
                                      std::pair("evicted_keys", &ProcessStats::evicted_keys)}) {
      page.line(name, now.*count - std::min(now.*count, facts.context.stats_at_reset.*count));
    }
  }
  page.line("total_net_input_bytes", facts.context.server.received_bytes());
  page.line("total_net_output_bytes", facts.context.server.sent_bytes());
  page.line("keyspace_hits", facts.context.lookups.hits);
  page.line("keyspace_misses", facts.context.lookups.misses);
  const Subscribers& subscribers = facts.context.subscribers;
  page.line("pubsub_channels", subscribers.topics(redis::SubscriptionKind::kChannel));
  page.line("pubsub_patterns", subscribers.topics(redis::SubscriptionKind::kPattern));
  page.line("pubsubshard_channels", subscribers.topics(redis::SubscriptionKind::kShard));
  const TrackingTable::Stats tracked = facts.context.tracking.stats();
  page.line("tracking_total_keys", tracked.keys);
  page.line("tracking_total_items", tracked.items);
  page.line("tracking_total_prefixes", tracked.prefixes);
  page.line("quorate_reads_here", facts.context.reads_here);
}

void add_replication(const InfoSources& facts, InfoWriter& page) {
  page.line("role", facts.has_majority ? "master" : "slave");
  if (!facts.has_majority) {
    page.line("master_host", "?");
    page.line("master_port", uint64_t{0});
    page.line("master_link_status", "down");
  }
  page.line("connected_slaves", uint64_t{0});
  page.line("master_repl_offset", uint64_t{0});
}

// The server has no child processes, so their CPU time is zero.
void add_cpu(const InfoSources& facts, InfoWriter& page) {
  if (facts.context.process_stats) {
    const ProcessStats stats = facts.context.process_stats();
    const auto seconds = [](Duration time) {
      const std::string micros = std::to_string(1'000'000 + time.micros() % 1'000'000).substr(1);
      return std::to_string(time.micros() / 1'000'000) + "." + micros;
    };
    page.line("used_cpu_sys", seconds(stats.system));
    page.line("used_cpu_user", seconds(stats.user));
    page.line("used_cpu_sys_children", seconds({}));
    page.line("used_cpu_user_children", seconds({}));
  }
}

void add_command_stats(const InfoSources& facts, InfoWriter& page) {
  const auto add = [&page](const CommandTable::Entry& entry) {
    if (entry.calls == 0 && entry.rejected == 0) {
      return;
    }
    const Histogram* const seconds = entry.stats.seconds;
    const uint64_t micros = seconds == nullptr ? 0 : seconds->sum() / 1'000;
    page.line("cmdstat_" + entry.name,
              "calls=" + std::to_string(entry.calls) + ",usec=" + std::to_string(micros) +
                  ",usec_per_call=" + std::to_string(entry.calls == 0 ? 0 : micros / entry.calls) +
                  ".00,rejected_calls=" + std::to_string(entry.rejected) +
                  ",failed_calls=" + std::to_string(entry.stats.failed));
  };
  for (const CommandTable::Entry* entry : facts.context.table.commands()) {
    add(*entry);
    for (const CommandTable::Entry* subcommand : entry->subcommands) {
      add(*subcommand);
    }
  }
}

void add_error_stats(const InfoSources& facts, InfoWriter& page) {
  for (const auto& [code, count] : facts.context.errors_by_code) {
    page.line("errorstat_" + code, "count=" + std::to_string(count));
  }
}

void add_sentinel(const InfoSources& facts, InfoWriter& page) {
  const std::vector<std::string> masters = facts.context.sentinel.describe_masters();
  page.line("sentinel_masters", masters.size());
  page.line("sentinel_tilt", uint64_t{0});
  for (size_t at = 0; at < masters.size(); ++at) {
    page.line("master" + std::to_string(at), masters[at]);
  }
}

void add_cluster(const InfoSources& facts, InfoWriter& page) {
  page.line("cluster_enabled", uint64_t{facts.is_cluster});
}

void add_keyspace(const InfoSources& facts, InfoWriter& page) {
  for (size_t db = 0; db < facts.usage.size(); ++db) {
    if (const kv::KeyspaceUsage& usage = facts.usage[db]; usage.keys > 0) {
      page.line("db" + std::to_string(db), "keys=" + std::to_string(usage.keys) + ",expires=" +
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

bool is_wanted(const InfoSection& section, const std::vector<std::string>& words) {
  if (words.empty()) {
    return section.by_default;
  }
  return std::any_of(words.begin(), words.end(), [&](const std::string& word) {
    return word == section.name || word == "all" || word == "everything" ||
           (word == "default" && section.by_default);
  });
}

// An INFO or MEMORY STATS command in progress. It queries the Raft groups for the key counts and
// the eviction policy, and replies when all responses have arrived.
struct PendingInfoCommand {
  ReplyTarget place;
  InfoSources facts;
  std::function<void(const InfoSources&, ReplyWriter&)> write;
  size_t awaited = 1;

  void arrive() {
    if (--awaited == 0) {
      place.finish([this](ReplyWriter& reply) { write(facts, reply); });
    }
  }
};

// Collects the data for INFO or MEMORY STATS, and then replies by calling `write`. The key counts
// are left out if there is no leader, or if the user may not read all keys.
void reply_with_facts(const ReplyTarget& target, bool counts_keys,
                      std::function<void(const InfoSources&, ReplyWriter&)> write) {
  Client& client = target.client();
  Context& context = client.context();
  const InfoSources facts{context, context.is_cluster(client.keyspace()),
                          context.has_majority(client.keyspace()), client.connection().port()};
  const auto info = std::make_shared<PendingInfoCommand>(target, facts, std::move(write));
  counts_keys = counts_keys && facts.has_majority && client.scope().has_grant();
  if (counts_keys) {
    ++info->awaited;
    read_setting(client, redis::kPolicySetting,
                 [info](const Status& status, std::string_view value) {
                   info->facts.policy = status.ok() ? value : "";
                   info->arrive();
                 });
  }
  counts_keys = counts_keys && client.scope().may(rights::kRead, "");
  for (redis::DbIndex db = 0; counts_keys && db < redis::kDatabases; ++db) {
    ++info->awaited;
    context.kv.stats({.keyspace = kv::keyspace_of(client.keyspace(), db)}, {},
                     [info, db](const Result<kv::KeyspaceUsage>& usage, const auto&) {
                       info->facts.usage[db] = usage.ok() ? *usage : kv::KeyspaceUsage();
                       info->arrive();
                     });
  }
  info->arrive();
}

void write_memory_stats(const InfoSources& facts, ReplyWriter& reply) {
  const Context& context = facts.context;
  const ProcessStats stats = context.process_stats ? context.process_stats() : ProcessStats();
  uint64_t keys = 0;
  uint64_t bytes = 0;
  for (const kv::KeyspaceUsage& usage : facts.usage) {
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
  reply.number(quotient(100 * bytes, std::max<uint64_t>(stats.state_bytes, 1)));
  reply.bulk("peak.percentage");
  reply.number(quotient(100 * stats.state_bytes, std::max<uint64_t>(peak, 1)));
  reply.bulk("fragmentation");
  reply.number(quotient(stats.resident_bytes, std::max<uint64_t>(stats.state_bytes, 1)));
  reply.field("fragmentation.bytes",
              stats.resident_bytes - std::min(stats.resident_bytes, stats.state_bytes));
}

// Adds the command and its subcommands to `all`, except those without recorded latencies.
void collect_latencies(const CommandTable::Entry& entry,
                       std::vector<const CommandTable::Entry*>& all) {
  if (entry.stats.seconds != nullptr && entry.stats.seconds->count() > 0) {
    all.push_back(&entry);
  }
  for (const CommandTable::Entry* subcommand : entry.subcommands) {
    collect_latencies(*subcommand, all);
  }
}

// Writes a cumulative histogram: pairs of microseconds and the number of calls that took at most
// that long. Empty buckets are left out.
void write_latencies(const Histogram& seconds, ReplyWriter& reply) {
  constexpr int kFirstBits = 10;  // about a microsecond, in nanoseconds
  std::vector<std::pair<uint64_t, uint64_t>> steps;
  for (int bits = kFirstBits; bits <= Histogram::kValueBits; ++bits) {
    const bool is_last = bits == Histogram::kValueBits;
    const uint64_t below = is_last ? seconds.count() : seconds.count_below_power(bits);
    if (below > (steps.empty() ? 0 : steps.back().second)) {
      steps.emplace_back((uint64_t{1} << bits) / 1'000, below);
    }
  }
  reply.map(2);
  reply.field("calls", seconds.count());
  reply.bulk("histogram_usec");
  reply.map(steps.size());
  for (const auto& [micros, below] : steps) {
    reply.integer(static_cast<int64_t>(micros));
    reply.integer(static_cast<int64_t>(below));
  }
}

}  // namespace

void run_latency_histogram(Client& client, Arguments arguments, ReplyWriter& reply) {
  CommandTable& table = client.context().table;
  std::vector<const CommandTable::Entry*> found;
  // A repeated name is reported once, because thousands of histograms would block the event loop.
  std::unordered_set<const CommandTable::Entry*> named;
  for (const std::string_view name : arguments.subspan(2)) {
    if (const CommandTable::Entry* const entry = table.find(name);
        entry != nullptr && named.insert(entry).second) {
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
  reply_with_facts(place_of(client, ticket), true, write_memory_stats);
}

void start_info(Client& client, Arguments arguments, ReplyTicket ticket) {
  std::vector<std::string> words;
  for (const std::string_view word : arguments.subspan(1)) {
    words.push_back(lower_case(word));
  }
  std::span<const InfoSection> all = kSections;
  if (client.context().is_sentinel) {
    all = kSentinelSections;
  }
  std::vector<const InfoSection*> sections;
  bool counts_keys = false;
  for (const InfoSection& section : all) {
    if (is_wanted(section, words)) {
      sections.push_back(&section);
      counts_keys = counts_keys || section.add == add_memory || section.add == add_keyspace;
    }
  }
  reply_with_facts(place_of(client, ticket), counts_keys,
                   [sections](const InfoSources& facts, ReplyWriter& reply) {
                     InfoWriter page;
                     for (const InfoSection* const section : sections) {
                       page.section(section->title);
                       section->add(facts, page);
                     }
                     reply.verbatim(page.text());
                   });
}

}  // namespace quorate::resp
