// SPDX-License-Identifier: Apache-2.0
// Tests of the configuration (file format, precedence of sources, errors) and of log lines.
#include "server/config/config.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <fstream>
#include <iterator>

#include "base/prng.h"
#include "server/logger.h"
#include "server/node_runtime.h"
#include "testing/seed.h"
#include "testing/tree.h"

namespace quorate::server {
namespace {

Result<Config> load(std::string file, std::vector<std::string> arguments = {},
                    std::function<std::optional<std::string>(const std::string&)> env = {}) {
  return load_config({std::move(file), "q.conf", std::move(env), std::move(arguments)});
}

constexpr char kTrustedNetwork[] = "[access]\ntrust_network = true\n";

TEST(config, defaults_match_the_table_of_settings) {
  const Result<Config> config = load("");
  ASSERT_TRUE(config.ok()) << config.status().message();
  EXPECT_EQ(config->http_listen.text(), "127.0.0.1:8001");
  EXPECT_EQ(config->election_timeout_max.millis(), 300);
  EXPECT_EQ(config->segment_bytes, 64u << 20);
  EXPECT_EQ(config->sync, "always");
  EXPECT_TRUE(config->cluster_nodes.empty());
}

TEST(config, the_clients_variable_for_the_authority_does_not_override_the_file) {
  const auto authority_of = [](const std::string& file) {
    const Result<Config> config = load(file, {}, [](const std::string& name) {
      return name == "QUORATE_TLS_AUTHORITY" ? std::optional<std::string>("env.pem") : std::nullopt;
    });
    return config.ok() ? config->tls_authority : config.status().message();
  };
  const std::string files = "[tls]\ncertificate = \"a.pem\"\nkey = \"a.key\"\n";
  EXPECT_EQ(authority_of("[tls]\ndirectory = \"certs\"\n"), "certs/ca.pem");
  EXPECT_EQ(authority_of(files + "authority = \"own.pem\"\n"), "own.pem");
  EXPECT_EQ(authority_of(files), "env.pem");
  EXPECT_EQ(authority_of(""), "");
}

TEST(config, the_log_syncs_as_the_configuration_says) {
  const std::pair<const char*, wal::SyncPolicy> policies[] = {
      {"always", wal::SyncPolicy::kAlways},
      {"interval", wal::SyncPolicy::kInterval},
      {"never", wal::SyncPolicy::kNever}};
  for (const auto& [word, policy] : policies) {
    const Result<Config> config =
        load("", {"--storage-sync", word, "--storage-sync-interval", "70ms"});
    ASSERT_TRUE(config.ok()) << config.status().message();
    const wal::Options options = node_options(*config).wal;
    EXPECT_EQ(options.sync, policy) << word;
    EXPECT_EQ(options.sync_interval.millis(), 70);
  }
}

TEST(config, a_file_with_every_setting_is_parsed) {
  const Result<Config> config = load(R"(# three nodes
node = 2
data = "/var/lib/\"q\"" # where it lives
[cluster]
nodes = ["1=10.0.0.1:9001", # one
  "2=10.0.0.2:9001,http=10.0.0.2:8001",
]
groups = 1_000
[ http ]
listen="[::1]:0"
[consensus]
preset = "production"
heartbeat_interval = "80ms"
lease_reads = false
)");
  ASSERT_TRUE(config.ok()) << config.status().message();
  EXPECT_EQ(config->node, 2u);
  EXPECT_EQ(config->data, "/var/lib/\"q\"");
  ASSERT_EQ(config->cluster_nodes.size(), 2u);
  EXPECT_EQ(config->cluster_nodes[0].raft.text(), "10.0.0.1:9001");
  EXPECT_EQ(config->cluster_nodes[1].http->text(), "10.0.0.2:8001");
  EXPECT_EQ(config->cluster_groups, 1000u);
  EXPECT_EQ(config->http_listen, (Address{"::1", 0}));
  EXPECT_EQ(config->election_timeout_min.millis(), 300);
  EXPECT_EQ(config->heartbeat_interval.millis(), 80);
  EXPECT_FALSE(config->lease_reads);
}

TEST(config, a_node_on_a_wildcard_address_advertises_its_address_from_the_member_list) {
  const std::vector<std::string> everywhere = {"--node",          "2",
                                               "--raft-listen",   "0.0.0.0:9001",
                                               "--http-listen",   "[::]:8001",
                                               "--resp-listen",   "0.0.0.0:7001",
                                               "--cluster-nodes", "1=a:9001,2=b:9002"};
  const Result<Config> config = load(kTrustedNetwork, everywhere);
  ASSERT_TRUE(config.ok()) << config.status().message();
  EXPECT_EQ(config->raft_advertise->text(), "b:9002");
  EXPECT_EQ(config->http_advertise->text(), "b:8001");
  EXPECT_EQ(config->resp_advertise->text(), "b:7001");
  const Result<Config> with_advertise =
      load(kTrustedNetwork, {"--http-listen", "0.0.0.0:8001", "--http-advertise", "c:1",
                             "--cluster-nodes", "1=a:9001,http=a:8009"});
  ASSERT_TRUE(with_advertise.ok()) << with_advertise.status().message();
  EXPECT_EQ(with_advertise->http_advertise->text(), "c:1")
      << "what is said counts before what is known";
  EXPECT_FALSE(with_advertise->raft_advertise.has_value()) << "it listens where others find it";
}

TEST(config, a_single_node_advertises_its_host_name) {
  ConfigSources sources;
  sources.arguments = {"--http-listen", "0.0.0.0:8001", "--access-trust-network=true"};
  sources.host_name = "box";
  const Result<Config> config = load_config(sources);
  ASSERT_TRUE(config.ok()) << config.status().message();
  EXPECT_EQ(config->http_advertise->text(), "box:8001");
}

TEST(config, a_node_on_a_wildcard_address_without_an_advertised_address_is_refused) {
  const Result<Config> config =
      load(kTrustedNetwork, {"--raft-listen", "0.0.0.0:9001", "--cluster-join", "10.0.0.1:8001"});
  ASSERT_FALSE(config.ok());
  EXPECT_NE(config.status().message().find("raft.advertise"), std::string::npos);
  EXPECT_FALSE(load(kTrustedNetwork, {"--http-listen", "0.0.0.0:8001"}).ok());
  EXPECT_TRUE(load(kTrustedNetwork, {"--raft-listen", "0.0.0.0:9001", "--raft-advertise",
                                     "10.0.0.2:9001", "--cluster-join", "10.0.0.1:8001"})
                  .ok());
}

TEST(config, a_port_beyond_loopback_needs_authentication_or_a_trusted_network) {
  const std::string control = "[access]\ncontrol = true\n";
  const std::string tls = "[tls]\ndirectory = \"certs\"\n";
  const auto error_of = [](const std::string& file, const std::string& key, const char* address) {
    return load(file + "[resp]\nlisten = \"127.0.0.1:7001\"\n", {flag_of(key), address})
        .status()
        .message();
  };
  for (const std::string key : {"http.listen", "resp.listen", "sentinel.listen", "raft.listen"}) {
    const bool is_raft = key == "raft.listen";
    const std::string error = error_of("", key, "10.0.0.1:1");
    EXPECT_TRUE(error.contains(key + " (10.0.0.1:1) is open to the network")) << error;
    EXPECT_TRUE(error.contains(is_raft ? "tls.directory" : "access.control = true")) << error;
    EXPECT_TRUE(error.contains("access.trust_network = true")) << error;
    EXPECT_FALSE(error.contains("QUORATE_")) << "this node reads no environment";
    EXPECT_TRUE(error_of("node = 0\n", key, "10.0.0.1:1").contains(error)) << "among other errors";
    EXPECT_NE(error_of("", key, "127.example.com:1"), "") << key;
    EXPECT_EQ(error_of("", key, "127.0.0.2:1"), "");
    EXPECT_EQ(error_of(kTrustedNetwork, key, "10.0.0.1:1"), "");
    EXPECT_EQ(error_of(control, key, "10.0.0.1:1").empty(), !is_raft) << key;
    EXPECT_EQ(error_of(tls, key, "10.0.0.1:1").empty(), is_raft) << key;
    EXPECT_EQ(error_of(tls + "clients = \"required\"\n", key, "10.0.0.1:1"), "");
  }
}

TEST(config, access_control_that_can_be_bypassed_causes_a_warning) {
  const std::string control = "[access]\ncontrol = true\n";
  const std::string raft = "[raft]\nlisten = \"10.0.0.1:9001\"\n";
  const std::string http = "[http]\nlisten = \"[::]:8001\"\nadvertise = \"a:8001\"\n";
  const std::string tls =
      "[tls]\nauthority = \"ca.pem\"\ncertificate = \"node-1.pem\"\nkey = \"node-1.key\"\n";
  const auto doubts = [](const std::string& file) {
    const Result<Config> config = load(file, {"--access-trust-network=true"});
    EXPECT_TRUE(config.ok()) << config.status().message();
    return config_warnings(*config);
  };
  EXPECT_TRUE(doubts("").empty());
  EXPECT_TRUE(doubts(control).empty()) << "on loopback";
  EXPECT_EQ(doubts(raft), doubts(control + raft));
  EXPECT_TRUE(doubts(http + tls + "clients = \"required\"\n").empty());
  ASSERT_EQ(doubts(raft + http).size(), 2u);
  EXPECT_NE(doubts(raft + http)[0].find("can read and change everything"), std::string::npos);
  EXPECT_TRUE(doubts(control + raft + http + tls).empty());
  ASSERT_EQ(doubts(control + raft).size(), 1u);
  EXPECT_NE(doubts(control + raft)[0].find("raft.listen (10.0.0.1:9001)"), std::string::npos);
  ASSERT_EQ(doubts(control + http).size(), 1u);
  EXPECT_NE(doubts(control + http)[0].find("in the clear"), std::string::npos);
}

TEST(config, a_misspelled_environment_variable_is_reported) {
  EXPECT_TRUE(
      environment_warnings({"PATH", "QUORATE_TOKEN", "QUORATE_HTTP_LISTEN", "QUORATE_BINARY",
                            "QUORATE_SERVICE_HOST", "QUORATE_PORT_8001_TCP_ADDR"})
          .empty());
  const std::vector<std::string> doubts = environment_warnings({"QUORATE_ACCES_CONTROL"});
  ASSERT_EQ(doubts.size(), 1u);
  EXPECT_TRUE(doubts[0].ends_with("did you mean QUORATE_ACCESS_CONTROL?")) << doubts[0];
}

TEST(config, the_allowed_host_names_include_all_configured_addresses) {
  const Result<Config> config = load(R"([http]
listen = "0.0.0.0:8001"
hosts = ["db.example", "*"]
[cluster]
nodes = ["1=a.example:9001,http=b.example:8001", "2=c.example:9001"]
[access]
control = true
)");
  ASSERT_TRUE(config.ok()) << config.status().message();
  const std::vector<std::string> names = allowed_host_names(*config);
  for (const char* name : {"db.example", "*", "a.example", "b.example", "c.example"}) {
    EXPECT_NE(std::find(names.begin(), names.end(), name), names.end()) << name;
  }
}

TEST(config, flags_beat_the_environment_which_beats_the_file) {
  const auto env = [](const std::string& name) -> std::optional<std::string> {
    if (name == "QUORATE_NODE") {
      return "3";
    }
    if (name == "QUORATE_CLUSTER_NODES") {
      return "3=a:1,http=a:2,4=b:1,5=c:1,http=c:2";
    }
    return name == "QUORATE_DATA" ? std::optional<std::string>("from-env") : std::nullopt;
  };
  const Result<Config> config = load("node = 2\n[log]\nlevel = \"warning\"\n",
                                     {"--data", "from-flag", "--log-level=error"}, env);
  ASSERT_TRUE(config.ok()) << config.status().message();
  EXPECT_EQ(config->node, 3u);
  EXPECT_EQ(config->data, "from-flag");
  EXPECT_EQ(config->log_level, LogLevel::kError);
  ASSERT_EQ(config->cluster_nodes.size(), 3u);
  EXPECT_EQ(config->cluster_nodes[2].http->text(), "c:2");
}

struct WrongRow {
  const char* file;
  const char* error;
};

TEST(config, an_error_names_the_setting_and_its_line) {
  const WrongRow rows[] = {
      {"node = 0", "q.conf:1: 'node' must be a whole number from 1 to 4294967295"},
      {"\n[http]\nlisten = \"x\"", "q.conf:3: 'http.listen' must be an address such as"},
      {"[http]\nlisten = \"x:99999\"", "with a port up to 65535"},
      {"[http]\nlitsen = \"x:1\"",
       "q.conf:2: there is no key 'http.litsen'; did you mean "
       "'http.listen'?"},
      {"zzzzzzzzz = 1", "there is no key 'zzzzzzzzz'"},
      {"node = 1\nnode = 2", "q.conf:2: 'node' was set at q.conf:1 already"},
      {"node 1", "q.conf:1: expected 'name = value'"},
      {"[http", "q.conf:1: a section must be written as [name]"},
      {"data = \"x", "q.conf:1: the closing quote is missing"},
      {"data = \"\\x\"", "q.conf:1: only"},
      {"data = x", "q.conf:1: text needs quotes: \"x\""},
      {"data =", "q.conf:1: the value is missing"},
      {"data = \"x\" y", "q.conf:1: unexpected text after the value"},
      {"data = [\"x\"]", "'data' must not be a list"},
      {"[cluster]\nnodes = \"1=a:1\"", "q.conf:2: 'cluster.nodes' must be a list in brackets"},
      {"[cluster]\nnodes = [\"1=a:1\" \"2=b:1\"]", "q.conf:2: expected ',' or ']' in a list"},
      {"[cluster]\nnodes = [\"1=a:1\", \"1=b:1\"]", "names node 1 or its address twice"},
      {"[cluster]\nnodes = [\"2=a:1\"]", "cluster.nodes must name this node too"},
      {"[cluster]\nnodes = [\"1=a:1\"]\njoin = [\"a:1\"]", "exclude each other"},
      {"[storage]\nsync = \"often\"", "'storage.sync' must be one of always, interval, never"},
      {"stop_timeout = \"10x\"", "'stop_timeout' must be a duration"},
      {"[storage]\nsegment_bytes = \"5KiB\"", "must be from 1MiB"},
      {"[consensus]\nheartbeat_interval = \"200ms\"", "at most half of election_timeout_min"},
      {"[consensus]\nelection_timeout_min = \"140ms\"", "must be at least consensus.lease"},
      {"[consensus]\nlease = \"200ms\"", "must be at least consensus.lease"},
      {"[tls]\nkey = \"k\"", "must be set together"},
      {"[tls]\nclients = \"required\"", "needs TLS"},
      {"[consensus]\nlease_reads = 1", "must be true or false"},
  };
  for (const WrongRow& row : rows) {
    const Result<Config> config = load(row.file);
    ASSERT_FALSE(config.ok()) << row.file;
    EXPECT_NE(config.status().message().find(row.error), std::string::npos)
        << row.file << "\n"
        << config.status().message();
  }
}

TEST(config, all_errors_are_reported_together) {
  const Result<Config> config = load("node = 0\n[http]\nlisten = \"x\"\n", {"--dta", "--data"});
  ASSERT_FALSE(config.ok());
  const std::string& text = config.status().message();
  EXPECT_NE(text.find("'node'"), std::string::npos);
  EXPECT_NE(text.find("'http.listen'"), std::string::npos);
  EXPECT_NE(text.find("--dta: no such flag; did you mean --data?"), std::string::npos);
  EXPECT_NE(text.find("--data: needs a value"), std::string::npos);
}

TEST(config, a_line_that_cannot_be_read_hides_no_other_error) {
  const Result<Config> config = load(
      "node = 0\nnode = 2\ndata\n"
      "[cluster]\nnodes = [\"2=a:1\"\n  \"1=a:2\",\n]\nid = x\n"
      "[\"http\"]\nlisten = \"a:1\"\n[log]\nlevel = \"loud\"\n");
  ASSERT_FALSE(config.ok());
  EXPECT_EQ(config.status().message(),
            "q.conf:2: 'node' was set at q.conf:1 already\n"
            "q.conf:3: expected 'name = value' or '[section]'\n"
            "q.conf:6: expected ',' or ']' in a list\n"
            "q.conf:8: text needs quotes: \"x\"\n"
            "q.conf:9: a section must be written as [name]\n"
            "q.conf:1: 'node' must be a whole number from 1 to 4294967295\n"
            "q.conf:12: 'log.level' must be one of info, warning, error");
}

TEST(config, conflicts_between_settings_are_reported_together_with_invalid_values) {
  const Result<Config> config = load(
      "node = 3\n[http]\nlisten = \"127.0.0.1:7001\"\n[storage]\nsync = \"x\"\n"
      "[cluster]\nnodes = [\"1=a:1\"]\njoin = [\"a:1\"]\n"
      "[consensus]\nelection_timeout_min = \"300ms\"\nelection_timeout_max = \"100ms\"\n");
  ASSERT_FALSE(config.ok());
  const std::string& text = config.status().message();
  for (const char* part : {"'storage.sync'", "less than election_timeout_max",
                           "cluster.join to join one", "must name this node too",
                           "http.listen and resp.listen are the same address: 127.0.0.1:7001"}) {
    EXPECT_NE(text.find(part), std::string::npos) << part << "\n" << text;
  }
  // An invalid value causes only one error: it is not also compared with other settings.
  const Result<Config> broken = load("[consensus]\nelection_timeout_max = \"x\"\n");
  ASSERT_FALSE(broken.ok());
  EXPECT_EQ(broken.status().message().find('\n'), std::string::npos) << broken.status().message();
  EXPECT_TRUE(load(kTrustedNetwork, {"--http-listen=a:0", "--resp-listen=a:0"}).ok());
  EXPECT_FALSE(load(kTrustedNetwork,
                    {"--http-listen=a:1", "--http-advertise=a:1", "--resp-listen=0.0.0.0:1"})
                   .ok());
}

TEST(config, the_printed_configuration_loads_to_the_same_values) {
  const ConfigSources sources{"node = 7\n", "q.conf", {}, {"--cluster-join", "a:1,b:2"}};
  const std::string shown = show_config(sources);
  EXPECT_NE(shown.find("node = 7  # q.conf:1\n"), std::string::npos) << shown;
  const Result<Config> again = load(shown);
  ASSERT_TRUE(again.ok()) << again.status().message() << shown;
  EXPECT_EQ(again->node, 7u);
  EXPECT_EQ(again->cluster_join.size(), 2u);
  EXPECT_EQ(again->election_timeout_min.millis(), 150);
}

TEST(config, arbitrary_text_is_parsed_or_refused) {
  Prng prng(testing::seed(5));
  const std::string alphabet = "ab=\"\\[]#\n., 1_\xff";
  for (int i = 0; i < 3'000; ++i) {
    std::string text;
    for (uint64_t n = prng.below(30); n > 0; --n) {
      text += alphabet[prng.below(alphabet.size())];
    }
    for (const ConfigFileError& problem : parse_config_file(text, "f").problems) {
      EXPECT_FALSE(problem.text.empty());
    }
  }
}

TEST(config, every_setting_accepts_its_own_default) {
  for (const ConfigKeySpec& key : config_keys()) {
    EXPECT_FALSE(key.help.empty()) << key.name;
    Config config;
    if (!key.default_value.empty()) {
      EXPECT_TRUE(key.set(config, {std::string(key.default_value)}).ok()) << key.name;
    }
  }
  EXPECT_EQ(env_variable_of("http.idle_timeout"), "QUORATE_HTTP_IDLE_TIMEOUT");
  EXPECT_EQ(flag_of("http.idle_timeout"), "--http-idle-timeout");
}

TEST(config, the_guide_shows_the_table_of_keys) {
  std::ifstream file(testing::repository_path("docs/reference/config.md"));
  const std::string page{std::istreambuf_iterator<char>(file), std::istreambuf_iterator<char>()};
  EXPECT_NE(page.find(config_table()), std::string::npos)
      << "put what 'quorate config keys' prints into docs/reference/config.md";
}

class FixedClock final : public env::Clock {
 public:
  [[nodiscard]] Instant now() const override { return Instant(); }
  [[nodiscard]] Stamp wall() const override { return Stamp::from_micros(1'700'000'000'000'042); }
};

TEST(log, a_line_holds_time_level_event_and_fields) {
  const FixedClock clock;
  std::string lines;
  const auto sink = [&lines](std::string_view line) { lines += line; };
  const Logger log(clock, LogLevel::kInfo, sink);
  Logger(clock, LogLevel::kWarning, sink).info("hidden");
  log.info("start", {{"node", 3}, {"data", "/tmp/a b"}, {"empty", ""}});
  log.warning("odd", {{"text", "a\"b\n\x01"}, {"plain", "x:1/y"}});
  EXPECT_EQ(lines,
            "2023-11-14T22:13:20.000042Z info  start node=3 data=\"/tmp/a b\" empty=\"\"\n"
            "2023-11-14T22:13:20.000042Z warn  odd text=\"a\\\"b\\n\\x01\" plain=x:1/y\n");
}

}  // namespace
}  // namespace quorate::server
