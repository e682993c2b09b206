// SPDX-License-Identifier: Apache-2.0
// Config: the settings of a server. They come from four sources, in increasing priority: defaults,
// the file, the environment (QUORATE_HTTP_LISTEN), and flags (--http-listen).
//
// One table (config_keys()) lists each setting with its default, its help text and its parser.
// Environment variables, flags, `quorate config` and docs/reference/config.md are all derived from
// it. The error for an invalid value says where the value came from, and the error for an unknown
// setting suggests the closest name.
#pragma once

#include <cstdint>
#include <functional>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/parse.h"
#include "base/status.h"
#include "base/time.h"

namespace quorate::server {

// The syntax of the configuration file:
//
//   # a comment
//   [http]                                   a prefix for the names below: http.listen
//   listen = "0.0.0.0:8001"                  quotes around text; \" \\ \n \t inside
//   connections_max = 20000                  numbers and true/false have no quotes
//   [cluster]
//   nodes = ["1=10.0.0.1:9001",              a list may span lines
//            "2=10.0.0.2:9001"]
//
// This is a subset of TOML. A line that is not understood is an error, and is never skipped
// silently. Parsing continues after an error, so that all errors are reported at once.

struct ParsedSetting {
  std::string name;                 // with its section: "http.listen"
  std::vector<std::string> values;  // one, unless it is a list
  bool is_list = false;
  std::string origin;  // where it was set: "quorate.conf:12", "--http-listen"
};

struct ConfigFileError {
  std::string origin;
  std::string text;
  std::string name;  // the affected setting; may be empty
};

struct ParsedConfigFile {
  std::vector<ParsedSetting> settings;  // no name appears twice
  std::vector<ConfigFileError> problems;
  std::vector<ParsedSetting> sections;  // the headings, without values
};

// Parses the text of a configuration file. `file` is its name, which is only used in the `origin`
// of settings and problems.
[[nodiscard]] ParsedConfigFile parse_config_file(std::string_view text, std::string_view file);

enum class LogLevel : uint8_t { kInfo, kWarning, kError };

// An entry of cluster.nodes, written as "1=10.0.0.1:9001" or "1=10.0.0.1:9001,http=10.0.0.1:8001".
struct ClusterNode {
  uint32_t id = 0;
  Address raft;
  std::optional<Address> http;
  bool operator==(const ClusterNode&) const = default;
};

struct Config {
  uint32_t node = 1;
  std::string data = "data";
  std::string zone;
  std::string host;
  uint32_t processes = 1;
  std::string pid_file;
  std::string declarations;
  Duration stop_timeout = Duration::seconds(10);

  Address http_listen{"127.0.0.1", 8001};
  std::optional<Address> http_advertise;
  std::vector<std::string> http_hosts;  // allowed Host headers, besides the nodes' addresses
  uint64_t http_connections_max = 0;    // the real defaults are in config_keys()
  Duration http_idle_timeout;
  std::string http_page;

  std::optional<Address> resp_listen;  // not set: the Redis protocol is off
  std::optional<Address> resp_advertise;
  std::optional<Address> resp_load_balancer;
  Duration resp_drain_time;
  uint64_t resp_connections_max = 0;
  Duration resp_idle_timeout;
  bool resp_cluster = false;

  std::optional<Address> sentinel_listen;  // not set: the node has no Sentinel port
  std::optional<Address> sentinel_advertise;
  std::vector<std::string> sentinel_names = {"mymaster"};

  Address raft_listen{"127.0.0.1", 9001};
  std::optional<Address> raft_advertise;
  bool raft_compress = false;

  uint64_t cluster_id = 1;
  uint32_t cluster_groups = 12;
  uint32_t cluster_partitions = 1;
  uint32_t cluster_replication = 0;   // zero: the cluster chooses
  uint32_t cluster_initial_size = 0;  // zero: the size of `cluster_nodes`
  std::vector<ClusterNode> cluster_nodes;
  std::vector<Address> cluster_join;
  Duration cluster_replace_after;

  // The directory with the TLS files that `quorate certs` has generated. Alternatively, set the
  // path of each file in tls_authority, tls_certificate and tls_key.
  std::string tls_directory;
  std::string tls_authority;
  std::string tls_certificate;
  std::string tls_key;
  std::string tls_clients;  // client certificates: "optional" or "required"

  bool access_control = false;
  bool access_trust_network = false;
  std::string access_root_token_file;

  Duration election_timeout_min;
  Duration election_timeout_max;
  Duration heartbeat_interval;
  Duration lease;
  bool lease_reads = true;
  bool minority_reads = false;
  Duration quiet_after;

  std::string sync;  // always, interval, never
  Duration sync_interval;
  std::string disk_engine;  // uring, plain
  uint64_t segment_bytes = 0;
  uint64_t snapshot_log_bytes = 0;
  uint64_t snapshot_state_percent = 0;
  uint64_t backup_log_max = 0;
  std::optional<uint64_t> spill_max;  // empty: it follows the memory limit and the disk
  uint64_t spill_memory_percent = 0;
  uint64_t audit_log_max = 0;
  Duration loop_spin;
  uint64_t io_threads = 0;
  uint64_t state_memory_max = 0;  // 0: half of what the process may use

  LogLevel log_level = LogLevel::kInfo;

  [[nodiscard]] bool tls() const { return !tls_certificate.empty(); }
};

struct ConfigKeySpec {
  std::string_view name;           // "http.listen"
  std::string_view type;           // shown in the documentation: "address", "duration", ...
  std::string_view default_value;  // the default value, without quotes
  std::string_view help;
  Status (*set)(Config& config, const std::vector<std::string>& values);
  bool is_list = false;

  // True for a setting that few installations need. The help and the guide list these apart.
  [[nodiscard]] bool is_advanced() const;
};

[[nodiscard]] std::span<const ConfigKeySpec> config_keys();
[[nodiscard]] const ConfigKeySpec* find_config_key(std::string_view name);
// These return the environment variable and the flag for a setting. For "http.listen" they are
// "QUORATE_HTTP_LISTEN" and "--http-listen".
[[nodiscard]] std::string env_variable_of(std::string_view name);
[[nodiscard]] std::string flag_of(std::string_view name);

struct ConfigSources {
  std::string file_text;  // empty: no file
  std::string file_name;
  std::function<std::optional<std::string>(const std::string&)> environment;  // may be empty
  std::vector<std::string> arguments;  // "--http-listen", "x:1" or "--http-listen=x:1"
  std::vector<std::string> env_variable_names = {};  // the names of all environment variables
  // The host name of this machine. A node advertises this name if it has no peers and listens on
  // every interface.
  std::string host_name = {};
};

// Builds the configuration from its sources. A failure lists all errors at once, one per line.
[[nodiscard]] Result<Config> load_config(const ConfigSources& sources);

// To prevent DNS rebinding, a node without access control checks the HTTP Host header
// (http/host_allowlist.h). Returns the allowed names, which come from the setting http.hosts and
// from the configured addresses of this node and its peers.
[[nodiscard]] std::vector<std::string> allowed_host_names(const Config& config);

// Warnings about settings that are valid but probably a mistake, one sentence each. They are shown
// by `quorate config check` and logged at startup.
[[nodiscard]] std::vector<std::string> config_warnings(const Config& config);
// Warnings about environment variables that look like a misspelled setting.
[[nodiscard]] std::vector<std::string> environment_warnings(
    const std::vector<std::string>& variables);

// Returns the effective configuration in the syntax of the file. Loading that text gives the same
// configuration.
[[nodiscard]] std::string show_config(const ConfigSources& sources);
// Returns all settings as the Markdown table that docs/reference/config.md shows.
[[nodiscard]] std::string config_table();

}  // namespace quorate::server
