// SPDX-License-Identifier: Apache-2.0
// quorate init: generates the certificates, secrets and configuration files of a new cluster, of
// one more machine, or of the successor of a lost cluster.
#include <sys/stat.h>

#include <algorithm>
#include <cctype>
#include <cerrno>
#include <cstring>
#include <filesystem>
#include <iostream>
#include <map>
#include <numeric>
#include <set>
#include <sstream>

#include "base/format.h"
#include "base/parse.h"
#include "base/text.h"
#include "programs/cli/arguments.h"
#include "programs/cli/command_context.h"
#include "programs/server/commands.h"
#include "programs/system/files.h"
#include "server/access/certificates.h"
#include "server/access/secrets.h"

namespace quorate::server {
namespace {

constexpr std::string_view kInitHelp = R"(quorate init [FLAGS] HOST...

Generates the certificates, the root token and the configuration files of a new
cluster with one node on each HOST. TLS and access control are enabled. It
connects to no host, and prints only the Redis URL on standard output.

  quorate init db1.example db2.example db3.example
  quorate init db1,10.0.0.1 db2,10.0.0.2 db3,10.0.0.3 --hosts redis.example
  quorate init --add db4 --replace 2
  quorate init --recover db1 db3 db4

A HOST is the DNS name or IP address at which clients and other nodes reach a
node. Further names of that host may follow after commas; its certificate
is valid for all of them.

  --dir DIR         the directory to create. Default: quorate-cluster
  --hosts HOST,...  names that every certificate must also cover, such as the
                    name of a load balancer. A stopping node sends Redis clients
                    to the first one, which may be HOST:PORT. Default port: 7001
  --add             prepare one more host for the cluster in DIR. It gets the
                    --hosts and the settings in the folder of the newest node
  --replace N       that host replaces node N, gets its settings and zone,
                    and may have its name
  --node N          the number of that node. Default: the next free one in DIR
  --recover         the cluster in DIR is lost: make the folders of these HOSTs
                    start a new, empty one. They keep their settings and
                    certificates, and the root token stays the same

Copy DIR/node-N to host N, and run its script 'install' there as root. Keep
DIR secret: ca.key signs certificates, and root.token has all permissions.

Exit codes: 0 done; 1 failed; 2 wrong command line.
)";

constexpr cli::FlagSpec kInitFlags[] = {{"--dir", "DIR", ""}, {"--hosts", "HOST,...", ""},
                                        {"--add", "", ""},    {"--replace", "N", ""},
                                        {"--node", "N", ""},  {"--recover", "", ""}};

constexpr uint16_t kInitRespPort = 7001;
constexpr uint16_t kInitHttpPort = 8001;
constexpr uint16_t kInitRaftPort = 9001;
constexpr size_t kRootTokenBytes = 32;
// The folder of a replaced node gets a file of this name, so that a later --add ignores it.
constexpr char kReplacedMarker[] = "/replaced";

// The paths and the user name must match deploy/systemd/quorate.service.
constexpr std::string_view kInstallScript = R"sh(#!/bin/sh
# Installs the files of this node in /etc/quorate, and starts the node. Run it as root.
set -eu
cd "$(dirname "$0")"
if ! getent passwd quorate >/dev/null; then
  echo "install: the user quorate does not exist; install the package quorate first" >&2
  exit 1
fi
if [ -e /etc/quorate/quorate.conf ] && ! cmp -s quorate.conf /etc/quorate/quorate.conf; then
  echo "install: /etc/quorate/quorate.conf exists and differs; nothing was changed" >&2
  exit 1
fi
install -d -m 750 -g quorate /etc/quorate
install -m 640 -g quorate -t /etc/quorate quorate.conf ca.pem node-*.pem node-*.key
install -m 600 -o quorate -t /etc/quorate root.token
systemctl enable --now quorate
)sh";

struct ClusterInitSpec {
  // The names of each node's machine, by the node's number. The first name is advertised.
  std::map<uint32_t, std::vector<std::string>> machines;
  uint32_t added_node = 0;                  // the node that joins the others; zero in a new cluster
  std::map<uint32_t, uint16_t> http_ports;  // as read from existing folders
  std::map<uint32_t, Address> raft_addresses;  // likewise
  std::vector<std::string> shared_hosts;
  std::optional<Address> load_balancer;
  std::string directory;
  std::string id = std::to_string(2 + std::stoull(hex(random_bytes(6)), nullptr, 16));
  std::string root_token = hex(random_bytes(kRootTokenBytes));

  [[nodiscard]] Address address(uint32_t node, uint16_t port) const {
    return {machines.at(node).front(), port};
  }
  [[nodiscard]] Address http_address(uint32_t node) const {
    return address(node, http_ports.contains(node) ? http_ports.at(node) : kInitHttpPort);
  }
  [[nodiscard]] Address raft_address(uint32_t node) const {
    return raft_addresses.contains(node) ? raft_addresses.at(node) : address(node, kInitRaftPort);
  }
  [[nodiscard]] std::string folder(uint32_t node) const {
    return str_format("{}/node-{}", directory, node);
  }
};

// The first host is the load balancer. A host that is invalid is left for check_new_cluster().
void set_shared_hosts(const std::string& list, ClusterInitSpec& cluster) {
  cluster.shared_hosts = split_list(list);
  if (cluster.shared_hosts.empty()) {
    return;
  }
  const std::optional<Address> address = parse_address(cluster.shared_hosts.front(), kInitRespPort);
  // Clients cannot use a wildcard or an IPv6 address for resp.load_balancer.
  if (address.has_value() && address->port != 0 &&
      address->host.find_first_of("*:") == std::string::npos) {
    cluster.shared_hosts.front() = address->host;
    cluster.load_balancer = address;
  }
}

Status check_new_cluster(const ClusterInitSpec& cluster) {
  const auto invalid = [](const std::string& text) { return Status(Code::kInvalidArgument, text); };
  if (cluster.machines.empty()) {
    return invalid("init needs the host of each node");
  }
  for (const std::string& host : cluster.shared_hosts) {
    RETURN_IF_ERROR(check_host(host));
  }
  std::set<std::string> seen;
  for (const auto& [node, hosts] : cluster.machines) {
    if (hosts.empty()) {
      return invalid("a host must not be empty");
    }
    for (const std::string& host : hosts) {
      RETURN_IF_ERROR(check_host(host));
    }
    const Address address = cluster.address(node, kInitRaftPort);
    if (address.host == "0.0.0.0" || address.host == "::" || address.host.starts_with('*')) {
      return invalid(
          str_format("'{}' is a wildcard, to which other nodes cannot connect", address.host));
    }
    if (address.is_loopback() !=
        cluster.address(cluster.machines.begin()->first, kInitRaftPort).is_loopback()) {
      return invalid("either all nodes or none must have a loopback address, such as 127.0.0.1");
    }
    std::string host = address.host;
    std::transform(host.begin(), host.end(), host.begin(), [](char c) { return std::tolower(c); });
    if (!seen.insert(host).second) {
      return invalid(str_format(
          "'{}' is given twice; each node needs its own host{}", address.host,
          cluster.added_node == 0 ? "" : ". Install its folder again, or use --replace"));
    }
  }
  return Status::success();
}

Address listen_address_for(const Address& advertised) {
  const char* const wildcard = !advertised.host.contains(':') ? "0.0.0.0" : "::";
  return advertised.is_loopback() ? advertised : Address{wildcard, advertised.port};
}

std::string listener_section(std::string_view name, const Address& advertised) {
  const Address listen = listen_address_for(advertised);
  return str_format("\n[{}]\nlisten = \"{}\"\nadvertise = \"{}\"\n", name, listen.text(),
                    advertised.text());
}

// Returns the value of cluster.nodes.
std::string initial_nodes(const ClusterInitSpec& cluster) {
  std::vector<std::string> nodes;
  for (const auto& [node, hosts] : cluster.machines) {
    nodes.push_back(str_format("\"{}={},http={}\"", node, cluster.raft_address(node).text(),
                               cluster.http_address(node).text()));
  }
  return str_format("[{}]", join(nodes, ",\n         "));
}

std::string config_of_node(const ClusterInitSpec& cluster, uint32_t node) {
  std::string text = str_format(
      "# Generated by 'quorate init'. 'quorate config keys' lists all settings.\nnode = {}\ndata = "
      "\"/var/lib/quorate\"\n# zone = \"eu-1a\"     # set it if the hosts are in several "
      "zones\n# processes = 4      # the number of cores to use\n",
      node);
  text += listener_section("http", cluster.address(node, kInitHttpPort));
  text += listener_section("resp", cluster.address(node, kInitRespPort));
  if (cluster.load_balancer.has_value()) {
    text += str_format("load_balancer = \"{}\"\n", cluster.load_balancer->text());
  }
  text += listener_section("raft", cluster.address(node, kInitRaftPort));
  text += str_format("\n[cluster]\nid = {}\nnodes = {}\n", cluster.id, initial_nodes(cluster));
  return text +
         "\n[tls]\ndirectory = \"/etc/quorate\"\n"
         "\n[access]\ncontrol = true\nroot_token_file = \"/etc/quorate/root.token\"\n"
         "\n[consensus]\npreset = \"production\"\n";
}

Status make_private_directory(const std::string& path) {
  if (::mkdir(path.c_str(), 0700) == 0) {
    return Status::success();
  }
  const char* const reason = errno == EEXIST ? "it exists; choose another with --dir" : nullptr;
  return {Code::kUnavailable, str_format("cannot create the directory {}: {}", path,
                                         reason ? reason : std::strerror(errno))};
}

// REQUIRES: the node's folder exists.
Status write_node_files(const ClusterInitSpec& cluster, uint32_t node, const std::string& config) {
  const std::string name = str_format("node-{}", node);
  const std::string folder = cluster.folder(node);
  std::vector<std::string> hosts = cluster.machines.at(node);
  hosts.append_range(cluster.shared_hosts);
  RETURN_IF_ERROR(
      make_certificate(cluster.directory, {str_format("{}/{}", name, name), name, hosts, true}));
  const Result<std::string> authority = system::read_file(cluster.directory + "/ca.pem");
  RETURN_IF_ERROR(authority);
  RETURN_IF_ERROR(write_new_file(folder + "/ca.pem", *authority, 0644));
  RETURN_IF_ERROR(write_new_file(folder + "/root.token", cluster.root_token + "\n", 0600));
  RETURN_IF_ERROR(write_new_file(folder + "/quorate.conf", config, 0644));
  return write_new_file(folder + "/install", kInstallScript, 0755);
}

std::string quoted_for_shell(std::string_view word) {
  std::string text = "'";
  for (const char c : word) {
    if (c == '\'') {
      text += "'\\''";
    } else {
      text += c;
    }
  }
  return text + "'";
}

// Returns the contents of client.env: the environment variables with which the command line reaches
// the cluster from any working directory.
std::string client_variables(const ClusterInitSpec& cluster) {
  std::string nodes;
  for (const auto& [node, hosts] : cluster.machines) {
    nodes += (nodes.empty() ? "" : ",") + cluster.http_address(node).text();
  }
  std::error_code error;
  const std::filesystem::path directory = std::filesystem::absolute(cluster.directory, error);
  return str_format(
      "export QUORATE_NODES={}\nexport QUORATE_TLS_AUTHORITY={}\nexport QUORATE_TOKEN={}\n",
      quoted_for_shell(nodes), quoted_for_shell((directory / "ca.pem").string()),
      cluster.root_token);
}

Status write_cluster_files(const ClusterInitSpec& cluster) {
  RETURN_IF_ERROR(ensure_authority(cluster.directory));
  for (const auto& [node, hosts] : cluster.machines) {
    RETURN_IF_ERROR(make_private_directory(cluster.folder(node)));
    RETURN_IF_ERROR(write_node_files(cluster, node, config_of_node(cluster, node)));
  }
  RETURN_IF_ERROR(
      write_new_file(cluster.directory + "/root.token", cluster.root_token + "\n", 0600));
  return write_new_file(cluster.directory + "/client.env", client_variables(cluster), 0600);
}

void print_next_steps(const ClusterInitSpec& cluster) {
  if (cluster.machines.size() < 3) {
    std::cerr
        << "Warning: with fewer than three nodes, the loss of one stops the cluster. Separate "
           "the hosts of different nodes by spaces, not by commas.\n";
  }
  std::cerr << "Copy each directory to its host, and run its script 'install' there as root:\n";
  for (const auto& [node, hosts] : cluster.machines) {
    std::cerr << "  " << cluster.folder(node) << "  to  " << hosts.front() << "\n";
  }
  if (!cluster.shared_hosts.empty()) {
    std::cerr << "When your load balancer is running, use its name as the host in the URL below.\n";
  }
  std::cerr << "To use the command line, run: . " << cluster.directory << "/client.env\n"
            << "Redis clients must trust " << cluster.directory << "/ca.pem.\n"
            << "This URL contains the root token, which has all permissions:\n";
  std::cout << "rediss://default:" << cluster.root_token << "@"
            << cluster.address(cluster.machines.begin()->first, kInitRespPort).text() << "\n";
}

// ---- --add and --recover ------------------------------------------------------------------------

// Adds a node's folder to `cluster`, and returns the names in its certificate.
Result<std::set<std::string>> read_node_folder(uint32_t node, ClusterInitSpec& cluster) {
  const std::string path = cluster.folder(node) + "/quorate.conf";
  const Result<std::string> text = system::read_file(path);
  RETURN_IF_ERROR(text);
  const Result<Config> config = load_config({*text, path, {}, {}});
  RETURN_IF_ERROR(config);
  const Address http = config->http_advertise.value_or(config->http_listen);
  cluster.machines[node] = {http.host};
  cluster.http_ports[node] = http.port;
  cluster.raft_addresses[node] = config->raft_advertise.value_or(config->raft_listen);
  if (config->resp_load_balancer.has_value()) {
    cluster.load_balancer = config->resp_load_balancer;
  }
  const Result<std::string> description =
      describe_certificate(str_format("{}/node-{}.pem", cluster.folder(node), node));
  RETURN_IF_ERROR(description);
  std::set<std::string> names;
  std::istringstream words(*description);
  for (std::string word; words >> word;) {
    if (word.starts_with("DNS:") || word.starts_with("Address:")) {
      names.insert(word.substr(word.find(':') + 1));
    }
  }
  return names;
}

// Reads the nodes, their shared names and the root token from the directory of an earlier init.
Status read_cluster_files(ClusterInitSpec& cluster) {
  const Result<std::string> token = system::read_file(cluster.directory + "/root.token");
  RETURN_IF_ERROR(token);
  cluster.root_token = token->substr(0, token->find_first_of("\r\n"));
  std::map<std::string, size_t> certificates_by_name;
  std::error_code ignored;
  for (const auto& entry : std::filesystem::directory_iterator(cluster.directory, ignored)) {
    const std::string name = entry.path().filename();
    if (uint32_t node = 0;
        name.starts_with("node-") && parse_whole_number(name.substr(5), node) &&
        !std::filesystem::exists(cluster.folder(node) + kReplacedMarker, ignored)) {
      const Result<std::set<std::string>> names = read_node_folder(node, cluster);
      RETURN_IF_ERROR(names);
      for (const std::string& host : *names) {
        ++certificates_by_name[host];
      }
    }
  }
  if (cluster.machines.empty()) {
    return Status(Code::kNotFound, cluster.directory + " has no folder of a node");
  }
  for (const auto& [host, count] : certificates_by_name) {
    const bool is_shared =
        count > 1 || (cluster.load_balancer && cluster.load_balancer->host == host);
    if (is_shared && std::ranges::count(cluster.shared_hosts, host) == 0) {
      cluster.shared_hosts.push_back(host);
    }
  }
  return Status::success();
}

// Derives the configuration of the added node from the file of another node, its model. Only the
// settings that name a machine change, so the operator's other settings and comments remain.
class ConfigCopier {
 public:
  ConfigCopier(const ClusterInitSpec& cluster, uint32_t model) : cluster_(cluster), model_(model) {}

  Result<std::string> for_added_node() {
    RETURN_IF_ERROR(read_model());
    for (const ParsedSetting& setting : file_.settings) {
      rewrite(setting);
    }
    const std::string result = std::accumulate(lines_.begin(), lines_.end(), std::string());
    const Result<Config> config = load_config({result, "the new quorate.conf", {}, {}});
    RETURN_IF_ERROR(config);
    if (config->node != cluster_.added_node || !has("http.advertise")) {
      return Status(Code::kInvalidArgument,
                    cluster_.folder(model_) + "/quorate.conf must set node and http.advertise");
    }
    return result;
  }

  // Returns the model's own file, as that of an initial node. The cluster gets a new id, so that it
  // refuses a node of the lost cluster that comes back with its data.
  Result<std::string> for_new_cluster() {
    RETURN_IF_ERROR(read_model());
    for (const ParsedSetting& setting : file_.settings) {
      std::string& line = lines_[line_of(setting)];
      if (setting.name == "cluster.id") {
        line.clear();
      } else if (setting.name == "cluster.nodes" || setting.name == "cluster.join") {
        erase_continuation(setting);
        const std::string lead = lead_of(setting);
        line = str_format("{}id = {}\n{}nodes = {}\n", lead, cluster_.id, lead,
                          initial_nodes(cluster_));
      }
    }
    if (has("cluster.nodes") == has("cluster.join")) {
      return Status(
          Code::kInvalidArgument,
          cluster_.folder(model_) + "/quorate.conf must set either cluster.nodes or cluster.join");
    }
    return std::accumulate(lines_.begin(), lines_.end(), std::string());
  }

  std::vector<std::string> omitted;  // the settings that the operator must choose for this machine

 private:
  static std::string quote(const std::string& text) { return str_format("\"{}\"", text); }
  static size_t line_of(const ParsedSetting& setting) {
    return std::stoul(setting.origin.substr(setting.origin.rfind(':') + 1)) - 1;
  }
  [[nodiscard]] bool has(std::string_view name) const {
    return std::ranges::count(file_.settings, name, &ParsedSetting::name) != 0;
  }

  Status read_model() {
    const Result<std::string> text = system::read_file(cluster_.folder(model_) + "/quorate.conf");
    RETURN_IF_ERROR(text);
    std::istringstream input(*text);
    for (std::string line; std::getline(input, line);) {
      lines_.push_back(line + "\n");
    }
    file_ = parse_config_file(*text, "quorate.conf");
    return Status::success();
  }

  // Returns the text before the last word of the setting's name, which may begin with its section.
  [[nodiscard]] std::string lead_of(const ParsedSetting& setting) const {
    const std::string& line = lines_[line_of(setting)];
    const std::string word = setting.name.substr(setting.name.find('.') + 1);
    return line.substr(0, line.rfind(word, line.find('=')));
  }

  void rewrite(const ParsedSetting& setting) {
    const std::string& name = setting.name;
    const std::string node = std::to_string(cluster_.added_node);
    std::string& line = lines_[line_of(setting)];
    const std::string word = name.substr(name.find('.') + 1);
    const std::string lead = lead_of(setting);
    const auto assign = [&](const std::string& value) {
      line = str_format("{}{} = {}\n", lead, word, value);
    };
    const std::string old_files = str_format("node-{}.", model_);
    if (name == "node") {
      assign(node);
    } else if (name == "host" || (name == "zone" && cluster_.machines.contains(model_))) {
      line = "# " + line;
      omitted.push_back(name);
    } else if (name == "cluster.nodes" || name == "cluster.join") {
      erase_continuation(setting);
      line = name == "cluster.nodes" && has("cluster.join") ? "" : lead + join_line();
    } else if (word == "listen" || word == "advertise") {
      if (const std::optional<Address> old = parse_address(setting.values.front(), 0)) {
        assign(quote(own_address(*old, word == "listen").text()));
      }
    } else if (const size_t at = line.find(old_files);
               name.starts_with("tls.") && at != line.npos) {
      line.replace(at, old_files.size(), str_format("node-{}.", node));
    }
    if (name == "resp.advertise" && cluster_.load_balancer && !has("resp.load_balancer")) {
      line += str_format("{}load_balancer = {}\n", lead, quote(cluster_.load_balancer->text()));
    }
  }

  // A port that the model restricts to one interface must not be opened on all.
  [[nodiscard]] Address own_address(const Address& old, bool is_listen) const {
    const Address own = cluster_.address(cluster_.added_node, old.port);
    if (is_listen && (old.host == "0.0.0.0" || old.host == "::")) {
      return listen_address_for(own);
    }
    return old.is_loopback() && !own.is_loopback() ? old : own;
  }

  [[nodiscard]] std::string join_line() const {
    std::string list;
    for (const auto& [other, hosts] : cluster_.machines) {
      if (other != cluster_.added_node) {
        list += (list.empty() ? "" : ",\n        ") + quote(cluster_.http_address(other).text());
      }
    }
    return str_format("join = [{}]\n", list);
  }

  // Erases the further lines of a list, which ends before the next setting or section.
  void erase_continuation(const ParsedSetting& list) {
    size_t end = lines_.size();
    for (const auto* const others : {&file_.settings, &file_.sections}) {
      for (const ParsedSetting& other : *others) {
        if (line_of(other) > line_of(list)) {
          end = std::min(end, line_of(other));
        }
      }
    }
    for (size_t at = line_of(list) + 1; at < end; ++at) {
      if (lines_[at] != "\n" && !lines_[at].starts_with('#')) {
        lines_[at].clear();
      }
    }
  }

  const ClusterInitSpec& cluster_;
  const uint32_t model_;  // it is not among the machines of `cluster_` if it is being replaced
  ParsedConfigFile file_;
  std::vector<std::string> lines_;
};

// Writes the folder of the added node and updates the shared files, or else changes nothing.
Status write_added_node(const ClusterInitSpec& cluster, uint32_t model) {
  const std::string folder = cluster.folder(cluster.added_node);
  ConfigCopier copier(cluster, model);
  const Result<std::string> config = copier.for_added_node();
  RETURN_IF_ERROR(config);
  RETURN_IF_ERROR(make_private_directory(folder));
  Status status = write_node_files(cluster, cluster.added_node, *config);
  if (status.ok()) {
    status = system::replace_file(cluster.directory + "/client.env", client_variables(cluster),
                                  {.mode = 0600});
  }
  if (status.ok() && !cluster.machines.contains(model)) {
    status = write_new_file(cluster.folder(model) + kReplacedMarker, "", 0644);
  }
  if (!status.ok()) {
    std::error_code ignored;
    std::filesystem::remove_all(folder, ignored);
    return status;
  }
  std::cerr << "The new node has the settings in " << cluster.folder(model) << "/quorate.conf.\n";
  for (const std::string& name : copier.omitted) {
    std::cerr << "Set its '" << name << "' in " << folder << "/quorate.conf before you go on.\n";
  }
  return status;
}

int add_machine(const cli::Arguments& arguments, ClusterInitSpec cluster) {
  if (arguments.words.size() != 1) {
    return report_usage_error("init", "--add needs the name of one host");
  }
  std::error_code ignored;
  const uint32_t newest = cluster.machines.rbegin()->first;
  uint32_t& node = cluster.added_node = newest + 1;
  while (std::filesystem::exists(cluster.folder(node), ignored)) {
    ++node;  // --recover has left this node out
  }
  if (const auto text = arguments.value("--node");
      text && (!parse_whole_number(*text, node) || node == 0 ||
               std::filesystem::exists(cluster.folder(node), ignored))) {
    return report_usage_error("init", "--node must be a number that no node has had");
  }
  uint32_t replaced = 0;
  if (const auto text = arguments.value("--replace");
      text && (!parse_whole_number(*text, replaced) || cluster.machines.size() == 1 ||
               cluster.machines.erase(replaced) == 0)) {
    return report_usage_error(
        "init", "--replace must be the number of one of several nodes in " + cluster.directory);
  }
  cluster.machines[node] = split_list(arguments.words[0]);
  if (const Status status = check_new_cluster(cluster); !status.ok()) {
    return report_usage_error("init", status.message());
  }
  const uint32_t model = replaced == 0 ? newest : replaced;
  cluster.http_ports[node] = cluster.http_ports.at(model);
  if (const Status status = write_added_node(cluster, model); !status.ok()) {
    return report_failure(status);
  }
  std::cerr
      << "Copy this directory to " << cluster.machines[node].front()
      << ", and run its script 'install' there as root. The node then joins.\n"
         "Add it to the load balancer, to Prometheus, and to QUORATE_NODES of the archiver.\n";
  if (replaced != 0) {
    std::cerr << "Run 'quorate cluster delete-node " << replaced
              << "', with --force if that host is lost.\n"
                 "If the new host has the same name, do that first.\n";
  }
  std::cout << cluster.folder(node) << "\n";
  return 0;
}

// Rewrites the files of the nodes in `cluster`, and marks the others as replaced. It can be
// repeated after a failure.
Status write_recovered_cluster(const ClusterInitSpec& cluster, const std::set<uint32_t>& others) {
  std::map<uint32_t, std::string> configs;
  for (const auto& [node, hosts] : cluster.machines) {
    const Result<std::string> config = ConfigCopier(cluster, node).for_new_cluster();
    RETURN_IF_ERROR(config);
    configs[node] = *config;
  }
  for (const auto& [node, config] : configs) {
    RETURN_IF_ERROR(
        system::replace_file(cluster.folder(node) + "/quorate.conf", config, {.mode = 0644}));
  }
  for (const uint32_t node : others) {
    RETURN_IF_ERROR(write_new_file(cluster.folder(node) + kReplacedMarker, "", 0644));
  }
  return system::replace_file(cluster.directory + "/client.env", client_variables(cluster),
                              {.mode = 0600});
}

int recover_cluster(const cli::Arguments& arguments, ClusterInitSpec cluster) {
  std::set<std::string> wanted(arguments.words.begin(), arguments.words.end());
  std::vector<std::string> known;
  std::set<uint32_t> others;
  for (const auto& [node, hosts] : cluster.machines) {
    known.push_back(hosts.front());
    if (wanted.erase(hosts.front()) == 0) {
      others.insert(node);
    }
  }
  if (arguments.words.empty() || !wanted.empty()) {
    return report_usage_error(
        "init", str_format("--recover needs hosts that have a folder in {}: {}. Prepare any other "
                           "host with --add first",
                           cluster.directory, join(known, " ")));
  }
  std::erase_if(cluster.machines, [&](const auto& each) { return others.contains(each.first); });
  if (const Status status = write_recovered_cluster(cluster, others); !status.ok()) {
    return report_failure(status);
  }
  print_next_steps(cluster);
  return 0;
}

}  // namespace

int init_main(const Args& args) {
  const bool wants_help = has_help_argument(args);
  if (args.empty() || wants_help) {
    (wants_help ? std::cout : std::cerr) << kInitHelp;
    return wants_help ? 0 : kExitUsage;
  }
  const Result<cli::Arguments> arguments = cli::parse_arguments(args, kInitFlags, {});
  if (!arguments.ok()) {
    return report_usage_error("init", arguments.status().message());
  }
  ClusterInitSpec cluster;
  cluster.directory = arguments->value("--dir").value_or("quorate-cluster");
  set_shared_hosts(arguments->value("--hosts").value_or(""), cluster);
  const bool adds = arguments->has("--add");
  if (!adds && (arguments->has("--node") || arguments->has("--replace"))) {
    return report_usage_error("init", "--node and --replace need --add");
  }
  if (arguments->has("--recover") && (adds || arguments->has("--hosts"))) {
    return report_usage_error("init", "--recover cannot be used with --add or --hosts");
  }
  if (adds || arguments->has("--recover")) {
    if (const Status status = read_cluster_files(cluster); !status.ok()) {
      return report_failure(status.with_message(
          status.message() + "; --dir must name the directory that 'quorate init' has created"));
    }
    return (adds ? add_machine : recover_cluster)(*arguments, std::move(cluster));
  }
  for (uint32_t node = 1; node <= arguments->words.size(); ++node) {
    cluster.machines[node] = split_list(arguments->words[node - 1]);
  }
  if (const Status status = check_new_cluster(cluster); !status.ok()) {
    return report_usage_error("init", status.message());
  }
  if (const Status status = make_private_directory(cluster.directory); !status.ok()) {
    return report_failure(status);
  }
  if (const Status status = write_cluster_files(cluster); !status.ok()) {
    // Remove the directory that this command has created, because it would block the next attempt.
    std::error_code ignored;
    std::filesystem::remove_all(cluster.directory, ignored);
    return report_failure(status);
  }
  print_next_steps(cluster);
  return 0;
}

}  // namespace quorate::server
