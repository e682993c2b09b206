// SPDX-License-Identifier: Apache-2.0
// The table of all settings, and the parsers for their values.
#include <algorithm>
#include <array>
#include <cctype>
#include <charconv>

#include "base/format.h"
#include "base/hash.h"
#include "base/limits.h"
#include "base/text.h"
#include "server/config/config.h"

namespace quorate::server {
namespace {

using SettingValues = std::vector<std::string>;

Status invalid_value(std::string expected) {
  return Status(Code::kInvalidArgument, std::move(expected));
}

Result<uint64_t> read_count(std::string_view text, uint64_t min, uint64_t max) {
  std::string digits(text);
  std::erase(digits, '_');
  uint64_t value = 0;
  const auto [end, error] = std::from_chars(digits.data(), digits.data() + digits.size(), value);
  if (digits.empty() || error != std::errc() || end != digits.data() + digits.size() ||
      value < min || value > max) {
    return invalid_value(str_format("must be a whole number from {} to {}", min, max));
  }
  return value;
}

Result<Address> read_address(std::string_view text) {
  const std::optional<Address> address = parse_address(text);
  if (!address.has_value()) {
    return invalid_value("must be an address such as 127.0.0.1:8001, with a port up to 65535");
  }
  return *address;
}

template <Duration Config::* field>
Status set_duration(Config& config, const SettingValues& values) {
  // This limit can be added to any time without overflow.
  constexpr Duration kDurationMax = Duration::seconds(int64_t{36'500} * 86'400);
  const std::optional<Duration> duration = parse_duration(values[0], DurationSyntax::kSetting);
  if (!duration.has_value() || *duration > kDurationMax) {
    return invalid_value("must be a duration such as 50us, 150ms, 10s, 5m or 1h");
  }
  config.*field = *duration;
  return Status::success();
}

template <uint64_t Config::* field, uint64_t max>
Status set_size(Config& config, const SettingValues& values) {
  const std::optional<uint64_t> bytes = parse_size(values[0]);
  if (!bytes.has_value()) {
    return invalid_value("must be a size such as 65536, 64KiB, 64MiB or 1GiB");
  }
  constexpr uint64_t kMebibyte = uint64_t{1} << 20;
  if (*bytes < kMebibyte || *bytes > max) {
    return invalid_value(str_format("must be from 1MiB to {}MiB", max / kMebibyte));
  }
  config.*field = *bytes;
  return Status::success();
}

Status set_state_memory(Config& config, const SettingValues& values) {
  if (values[0] == "auto") {
    config.state_memory_max = 0;
    return Status::success();
  }
  return set_size<&Config::state_memory_max, uint64_t{1} << 50>(config, values);
}

Status set_spill_max(Config& config, const SettingValues& values) {
  config.spill_max = parse_size(values[0]);
  if (values[0] != "auto" && config.spill_max.value_or(UINT64_MAX) > uint64_t{1} << 50) {
    return invalid_value("must be auto, 0, or a size such as 64MiB or 100GiB");
  }
  return Status::success();
}

template <auto field, uint64_t min, uint64_t max>
Status set_count(Config& config, const SettingValues& values) {
  const Result<uint64_t> value = read_count(values[0], min, max);
  RETURN_IF_ERROR(value);
  config.*field = static_cast<std::remove_reference_t<decltype(config.*field)>>(*value);
  return Status::success();
}

template <std::string Config::* field>
Status set_text(Config& config, const SettingValues& values) {
  config.*field = values[0];
  return Status::success();
}

template <std::vector<std::string> Config::* field>
Status set_strings(Config& config, const SettingValues& values) {
  config.*field = values;
  return Status::success();
}

template <bool Config::* field>
Status set_flag(Config& config, const SettingValues& values) {
  if (values[0] != "true" && values[0] != "false") {
    return invalid_value("must be true or false");
  }
  config.*field = values[0] == "true";
  return Status::success();
}

template <Address Config::* field>
Status set_address(Config& config, const SettingValues& values) {
  const Result<Address> parsed = read_address(values[0]);
  RETURN_IF_ERROR(parsed);
  config.*field = *parsed;
  return Status::success();
}

template <std::optional<Address> Config::* field>
Status set_optional_address(Config& config, const SettingValues& values) {
  config.*field = std::nullopt;
  if (!values[0].empty()) {
    const Result<Address> parsed = read_address(values[0]);
    RETURN_IF_ERROR(parsed);
    config.*field = *parsed;
  }
  return Status::success();
}

// Clients split this address at its first colon.
Status set_load_balancer(Config& config, const SettingValues& values) {
  if (std::ranges::count(values[0], ':') > 1) {
    return invalid_value("must have a DNS name or an IPv4 address, such as redis.example:7001");
  }
  return set_optional_address<&Config::resp_load_balancer>(config, values);
}

Status check_one_of(const std::string& value, std::initializer_list<std::string_view> allowed) {
  if (std::ranges::contains(allowed, value)) {
    return Status::success();
  }
  const std::string list = join(allowed, ", ");
  return invalid_value("must be one of " + list);
}

// Parses a setting that is a name, such as `zone` or `host`. Only a few special characters are
// allowed, because names appear in tables, metric labels and comma-separated lists.
template <std::string Config::* field>
Status set_name(Config& config, const SettingValues& values) {
  const bool is_valid_name = std::ranges::all_of(values[0], [](unsigned char c) {
    return std::isalnum(c) != 0 || c == '-' || c == '_' || c == '.';
  });
  if (!is_valid_name || values[0].size() > limits::kNameBytesMax) {
    return invalid_value(str_format("must be a name of up to {} letters, digits, '-', '_' and '.'",
                                    limits::kNameBytesMax));
  }
  if (values[0] == "any") {
    return invalid_value(
        "must not be 'any', which is a keyword of 'quorate cluster set-leader-zones'");
  }
  return set_text<field>(config, values);
}

// The names must not contain spaces or commas, because those separate the fields of Sentinel
// messages.
Status set_sentinel_names(Config& config, const SettingValues& values) {
  const auto is_valid_name = [](const std::string& value) {
    return !value.empty() && std::ranges::all_of(value, [](unsigned char c) {
      return std::isgraph(c) != 0 && c != ',';
    });
  };
  if (values.empty() || !std::ranges::all_of(values, is_valid_name)) {
    return invalid_value("must be one or more names without spaces and commas");
  }
  config.sentinel_names = values;
  return Status::success();
}

Status set_data(Config& config, const SettingValues& values) {
  if (values[0].empty()) {
    return invalid_value("must name a directory");
  }
  config.data = values[0];
  return Status::success();
}

Result<ClusterNode> parse_node(std::string_view text) {
  const size_t equals = text.find('=');
  const size_t comma = text.find(',');
  const Result<uint64_t> id = read_count(text.substr(0, equals), 1, UINT32_MAX);
  if (equals == std::string_view::npos || !id.ok()) {
    return invalid_value("must be like 1=10.0.0.1:9001 or 1=10.0.0.1:9001,http=10.0.0.1:8001");
  }
  ClusterNode node;
  node.id = static_cast<uint32_t>(*id);
  const Result<Address> raft = read_address(
      text.substr(equals + 1, comma == std::string_view::npos ? comma : comma - equals - 1));
  RETURN_IF_ERROR(raft);
  node.raft = *raft;
  if (comma != std::string_view::npos) {
    const std::string_view rest = text.substr(comma + 1);
    if (!rest.starts_with("http=")) {
      return invalid_value("only ,http=host:port may follow the node-to-node address");
    }
    const Result<Address> http = read_address(rest.substr(5));
    RETURN_IF_ERROR(http);
    node.http = *http;
  }
  return node;
}

Status set_nodes(Config& config, const SettingValues& values) {
  config.cluster_nodes.clear();
  for (const std::string& value : values) {
    const Result<ClusterNode> node = parse_node(value);
    RETURN_IF_ERROR(node);
    for (const ClusterNode& other : config.cluster_nodes) {
      if (other.id == node->id || other.raft == node->raft) {
        return invalid_value(str_format("names node {} or its address twice", node->id));
      }
    }
    config.cluster_nodes.push_back(*node);
  }
  return Status::success();
}

Status set_join(Config& config, const SettingValues& values) {
  config.cluster_join.clear();
  for (const std::string& value : values) {
    const Result<Address> parsed = read_address(value);
    RETURN_IF_ERROR(parsed);
    config.cluster_join.push_back(*parsed);
  }
  return Status::success();
}

// Sets the lease and the election timeouts from a preset. Their individual settings come later in
// the table, so they override the preset.
Status set_preset(Config& config, const SettingValues& values) {
  const std::string& name = values[0];
  RETURN_IF_ERROR(
      check_one_of(name, {"development", "testing", "production", "continent", "global"}));
  if (name == "global") {
    config.lease = Duration::millis(1'000);
  } else if (name == "continent") {
    config.lease = Duration::millis(400);
  } else {
    config.lease = Duration::millis(150);
  }
  config.election_timeout_min = name == "production" ? Duration::millis(300) : config.lease;
  config.election_timeout_max = config.election_timeout_min * 2;
  return Status::success();
}

Status set_sync(Config& config, const SettingValues& values) {
  RETURN_IF_ERROR(check_one_of(values[0], {"always", "interval", "never"}));
  config.sync = values[0];
  return Status::success();
}

Status set_tls_clients(Config& config, const SettingValues& values) {
  RETURN_IF_ERROR(check_one_of(values[0], {"optional", "required"}));
  config.tls_clients = values[0];
  return Status::success();
}

Status set_engine(Config& config, const SettingValues& values) {
  RETURN_IF_ERROR(check_one_of(values[0], {"uring", "plain"}));
  config.disk_engine = values[0];
  return Status::success();
}

Status set_log_level(Config& config, const SettingValues& values) {
  static constexpr std::string_view kLevels[] = {"info", "warning", "error"};
  RETURN_IF_ERROR(check_one_of(values[0], {"info", "warning", "error"}));
  config.log_level = static_cast<LogLevel>(
      std::find(std::begin(kLevels), std::end(kLevels), values[0]) - std::begin(kLevels));
  return Status::success();
}

constexpr ConfigKeySpec kKeys[] = {
    {"node", "number", "1", "The number of this node. Never reuse the number of a removed node.",
     set_count<&Config::node, 1, UINT32_MAX>},
    {"data", "path", "data", "The directory for the persistent data of this node.", set_data},
    {"zone", "word", "",
     "The zone or region of this host. With three zones or more, every group survives the loss "
     "of one zone.",
     set_name<&Config::zone>},
    {"host", "word", "",
     "Name of this node's host. Set it if several nodes share a host, so that a group gets "
     "at most one replica there.",
     set_name<&Config::host>},
    {"processes", "number", "1",
     "Number of server processes to run, to use more cores. Each is a separate node: node 2 also "
     "runs nodes 1002, 2002 and so on, on consecutive Raft ports. All processes share the client "
     "ports.",
     set_count<&Config::processes, 1, limits::kProcessesMax>},
    {"pid_file", "path", "", "File for the process id. Default: none.",
     set_text<&Config::pid_file>},
    {"declarations", "path", "",
     "File with keyspaces and users, which the node creates or updates after it has started.",
     set_text<&Config::declarations>},
    {"stop_timeout", "duration", "10s",
     "How long a stopping node waits until its leaderships have moved and its requests have "
     "finished.",
     set_duration<&Config::stop_timeout>},

    {"http.listen", "address", "127.0.0.1:8001", "Address for HTTP.",
     set_address<&Config::http_listen>},
    {"http.advertise", "address", "",
     "HTTP address advertised to clients and other nodes. Default: http.listen or, if that is a "
     "wildcard address, this node's host in cluster.nodes.",
     set_optional_address<&Config::http_advertise>},
    {"http.hosts", "list", "",
     "Additional names to accept in the Host header if access control is off. IP addresses, names "
     "without a dot and the nodes' own names are always accepted. Use * to accept any name.",
     set_strings<&Config::http_hosts>, true},
    {"http.connections_max", "number", "20000",
     "Maximum number of HTTP connections. Further ones replace a recent one, or are closed; "
     "without TLS, they get status "
     "503.",
     set_count<&Config::http_connections_max, 1, 1'000'000>},
    {"http.idle_timeout", "duration", "75s",
     "Idle connections are closed after this time. 0s: never.",
     set_duration<&Config::http_idle_timeout>},
    {"http.page", "path", "",
     "For developing the web console: a directory from which its files are read at each request. "
     "Default: the built-in console.",
     set_text<&Config::http_page>},

    {"resp.listen", "address", "127.0.0.1:7001",
     "Address for Redis clients. Empty: the Redis protocol is off.",
     set_optional_address<&Config::resp_listen>},
    {"resp.advertise", "address", "",
     "Address advertised to Redis Cluster clients. Default: resp.listen or, if that is a wildcard "
     "address, this node's host in cluster.nodes.",
     set_optional_address<&Config::resp_advertise>},
    {"resp.load_balancer", "address", "",
     "Address of the load balancer, to which a stopping node sends the clients that ask for "
     "notice. Default: they reconnect to the address that they know.",
     set_load_balancer},
    {"resp.drain_time", "duration", "4500ms",
     "How long a stopping node with such clients waits for the load balancer's next health "
     "check. 0s: it gives no notice.",
     set_duration<&Config::resp_drain_time>},
    {"resp.connections_max", "number", "20000",
     "Maximum number of Redis connections. Further ones are closed; without TLS, they get the same "
     "error as in Redis.",
     set_count<&Config::resp_connections_max, 1, 1'000'000>},
    {"resp.idle_timeout", "duration", "0s",
     "Idle connections are closed after this time. 0s: never.",
     set_duration<&Config::resp_idle_timeout>},
    {"resp.cluster", "flag", "false",
     "If true, even a keyspace with one partition appears as a Redis Cluster, for clients that "
     "require cluster mode. A keyspace with several partitions always does.",
     set_flag<&Config::resp_cluster>},

    {"sentinel.listen", "address", "",
     "Address of a port that acts as a Redis Sentinel. Default: none.",
     set_optional_address<&Config::sentinel_listen>},
    {"sentinel.advertise", "address", "",
     "Address at which clients reach the Sentinel port. Default: sentinel.listen or, if that is a "
     "wildcard address, the host of resp.advertise.",
     set_optional_address<&Config::sentinel_advertise>},
    {"sentinel.names", "list", "mymaster", "The master names that the Sentinel port reports.",
     set_sentinel_names, true},

    {"raft.listen", "address", "127.0.0.1:9001", "Address on which to listen for other nodes.",
     set_address<&Config::raft_listen>},
    {"raft.advertise", "address", "",
     "Address at which the other nodes reach this one. Default: raft.listen or, if that is a "
     "wildcard address, this node's address in cluster.nodes.",
     set_optional_address<&Config::raft_advertise>},
    {"raft.compress", "flag", "false",
     "Compresses large messages to nodes in other zones. Saves traffic, and costs CPU time.",
     set_flag<&Config::raft_compress>},

    {"cluster.id", "number", "1", "Nodes with different cluster ids refuse to talk to each other.",
     set_count<&Config::cluster_id, 1, UINT64_MAX>},
    {"cluster.nodes", "list", "",
     "The initial nodes of a new cluster, including this one, each in the form "
     "1=host:port,http=host:port. Default: this node alone.",
     set_nodes, true},
    {"cluster.join", "list", "",
     "To join a running cluster, list the HTTP addresses of some of its nodes here instead of "
     "setting cluster.nodes.",
     set_join, true},
    {"cluster.groups", "number", "12",
     "Number of Raft groups in a new cluster. Cannot be changed later.",
     set_count<&Config::cluster_groups, 1, kSlots>},
    {"cluster.partitions", "number", "1",
     "Number of Raft groups over which the default keyspace is sharded. With 1, a multi-key Redis "
     "command can combine any keys. Cannot be changed later.",
     set_count<&Config::cluster_partitions, 1, kSlots>},
    {"cluster.replication", "number", "",
     "Number of replicas per group in a new cluster. Default: 3, or 5 with five or more hosts. "
     "Change it later with 'quorate cluster set-replication'.",
     set_count<&Config::cluster_replication, 1, 9>},
    {"cluster.initial_size", "number", "",
     "Number of hosts of a new cluster, if some of them use cluster.join. The default of "
     "cluster.replication is chosen when all have joined.",
     set_count<&Config::cluster_initial_size, 1, limits::kNodesMax>},
    {"cluster.replace_after", "duration", "10m",
     "If a node is dead for this long, the other nodes take over its replicas. 0s: never.",
     set_duration<&Config::cluster_replace_after>},

    {"tls.directory", "path", "",
     "Directory with ca.pem, node-N.pem and node-N.key from 'quorate certs'. Turns on TLS for "
     "clients and between nodes.",
     set_text<&Config::tls_directory>},
    {"tls.authority", "path", "",
     "PEM file of the authority that signs the nodes' certificates, instead of ca.pem.",
     set_text<&Config::tls_authority>},
    {"tls.certificate", "path", "",
     "PEM file with this node's certificate chain, instead of node-N.pem. It must name node-N and "
     "this host.",
     set_text<&Config::tls_certificate>},
    {"tls.key", "path", "", "PEM file with the key of the certificate, instead of node-N.key.",
     set_text<&Config::tls_key>},
    {"tls.clients", "word", "optional",
     "Set to required to make clients present a certificate signed by the certificate authority. "
     "Nodes always need one to connect to each other.",
     set_tls_clients},

    {"access.control", "flag", "false",
     "Every request needs a user or token with sufficient permissions. Only GET /healthz, /readyz, "
     "/docs, /openapi.json and the files of the console stay open.",
     set_flag<&Config::access_control>},
    {"access.trust_network", "flag", "false",
     "Lets the node listen beyond loopback without access control or TLS. Everyone who can reach "
     "its ports can then read and change all data, and run commands on the workers.",
     set_flag<&Config::access_trust_network>},
    {"access.root_token_file", "path", "",
     "File with the root token, a secret of at least 32 characters that has all permissions. You "
     "need it to create the first user, and this node uses it to join a cluster.",
     set_text<&Config::access_root_token_file>},
    {"access.audit_log_max", "size", "1GiB",
     "Maximum size of the audit log of each process. Above it, the oldest files are removed. "
     "Rejected requests have a quarter of it, and cannot push out changes.",
     set_size<&Config::audit_log_max, uint64_t{1} << 50>},

    {"consensus.preset", "word", "development",
     "Sets the election timeout and the leader's read lease. development and testing: timeout "
     "150-300 ms, lease 150 ms. production: 300-600 ms, lease 150 ms. For nodes in distant "
     "regions, use continent (400-800 ms, lease 400 ms) or global (1-2 s, lease 1 s).",
     set_preset},
    {"consensus.election_timeout_min", "duration", "", "Overrides the preset.",
     set_duration<&Config::election_timeout_min>},
    {"consensus.election_timeout_max", "duration", "", "Overrides the preset.",
     set_duration<&Config::election_timeout_max>},
    {"consensus.heartbeat_interval", "duration", "50ms",
     "Time between Raft heartbeats. Keep it well below consensus.lease, or some reads will need a "
     "round trip to a quorum.",
     set_duration<&Config::heartbeat_interval>},
    {"consensus.lease", "duration", "",
     "How long a leader may serve reads locally after a quorum has confirmed its leadership. "
     "Overrides the preset, and must not exceed election_timeout_min.",
     set_duration<&Config::lease>},
    {"consensus.lease_reads", "flag", "true",
     "true: leaders serve linearizable reads under their lease. false: each read asks a quorum.",
     set_flag<&Config::lease_reads>},
    {"consensus.minority_reads", "flag", "false",
     "true: a node that is cut off from the majority serves reads of keys from its own replicas, "
     "which may be stale. false: such reads fail.",
     set_flag<&Config::minority_reads>},
    {"consensus.quiet_after", "duration", "5s",
     "An idle group stops its heartbeats after this time. 0s: never.",
     set_duration<&Config::quiet_after>},

    {"storage.sync", "word", "always",
     "always: writes are on disk before they are acknowledged. interval, never: a power cut on a "
     "majority of the hosts can lose acknowledged writes.",
     set_sync},
    {"storage.sync_interval", "duration", "10ms",
     "Time between two syncs if storage.sync = interval.", set_duration<&Config::sync_interval>},
    {"storage.engine", "word", "uring",
     "Disk I/O engine: uring or plain. If the kernel does not allow io_uring, a node uses plain by "
     "itself. Its log line 'open' names the engine in use.",
     set_engine},
    {"storage.segment_bytes", "size", "64MiB", "Size of each segment file of the write-ahead log.",
     set_size<&Config::segment_bytes, limits::kWalSegmentBytesMax>},
    {"storage.snapshot_log_bytes", "size", "64MiB",
     "A group takes a snapshot when its log has grown by this size, or by the size of its state "
     "if that is larger.",
     set_size<&Config::snapshot_log_bytes, uint64_t{1} << 40>},
    {"storage.snapshot_state_percent", "number", "100",
     "A group only takes a snapshot once its log has reached this percentage of the size of its "
     "state. A lower value shortens restarts but causes more disk writes.",
     set_count<&Config::snapshot_state_percent, 0, 1'000>},
    {"storage.backup_log_max", "size", "8GiB",
     "Maximum size of the log entries that the node retains until backups and archivers have read "
     "them. Above this size, or if the disk is nearly full, unread entries are dropped, which "
     "leaves a gap in the archive.",
     set_size<&Config::backup_log_max, uint64_t{1} << 50>},
    {"storage.spill_max", "size", "auto",
     "Limit for the values of keys that move to disk when memory is short. Above it, the memory "
     "fills up, and the node refuses writes. auto means ten times the memory limit, or less if the "
     "disk is small. 0 keeps all values in memory. The limit is split evenly among the host's "
     "processes.",
     set_spill_max},
    {"storage.spill_memory_percent", "number", "75",
     "Values move to disk when the data that cannot be evicted exceeds this percentage of the "
     "memory "
     "limit. With 0, even the smallest values move immediately, which is only useful for tests.",
     set_count<&Config::spill_memory_percent, 0, 80>},
    {"memory.state_max", "size", "auto",
     "Memory limit for stored data. Above it, the node evicts keys or refuses writes that need "
     "more memory. auto means half of the host's or container's RAM, and any value is capped at "
     "three quarters of that RAM. The limit is split evenly among the host's processes. CONFIG "
     "SET maxmemory overrides this setting.",
     set_state_memory},
    {"loop.spin", "duration", "0s",
     "How long an idle node busy-polls before it sleeps. A value such as 200us lowers "
     "latency, but can double the CPU time at a moderate load.",
     set_duration<&Config::loop_spin>},
    {"loop.io_threads", "number", "0",
     "Number of threads in each process that read, write and encrypt for clients after their "
     "login. With 0, the event loop does this itself. Use them only if cores are idle.",
     set_count<&Config::io_threads, 0, 16>},

    {"log.level", "word", "info", "info, warning or error.", set_log_level},
};

}  // namespace

bool ConfigKeySpec::is_advanced() const {
  static constexpr std::string_view kAdvanced[] = {"http.page",
                                                   "resp.drain_time",
                                                   "raft.compress",
                                                   "cluster.initial_size",
                                                   "consensus.election_timeout_min",
                                                   "consensus.election_timeout_max",
                                                   "consensus.heartbeat_interval",
                                                   "consensus.lease",
                                                   "consensus.lease_reads",
                                                   "consensus.quiet_after",
                                                   "storage.segment_bytes",
                                                   "storage.snapshot_log_bytes",
                                                   "storage.snapshot_state_percent",
                                                   "storage.spill_memory_percent",
                                                   "loop.spin"};
  return std::ranges::count(kAdvanced, name) != 0;
}

std::span<const ConfigKeySpec> config_keys() { return kKeys; }

const ConfigKeySpec* find_config_key(std::string_view name) {
  const auto found = std::find_if(std::begin(kKeys), std::end(kKeys),
                                  [name](const ConfigKeySpec& key) { return key.name == name; });
  return found == std::end(kKeys) ? nullptr : found;
}

}  // namespace quorate::server
