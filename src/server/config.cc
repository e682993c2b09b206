// SPDX-License-Identifier: Apache-2.0
#include "server/config.h"

#include <algorithm>
#include <initializer_list>
#include <map>
#include <optional>
#include <set>
#include <utility>

#include "base/limits.h"
#include "base/status.h"
#include "base/text.h"

namespace quorate::server {
namespace {

bool is_bare(char c) {
  return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') || c == '_' ||
         c == '-' || c == '.';
}

class ConfigFileParser {
 public:
  ConfigFileParser(std::string_view text, std::string_view file) : text_(text), file_(file) {}

  ParsedConfigFile run() {
    for (skip_blank(true); at_ < text_.size(); skip_blank(true)) {
      name_.clear();
      within_ = SkipExtent::kLine;
      if (const Status status = statement(); !status.ok()) {
        out_.problems.push_back({origin(), status.message(), name_});
        pass_over();
      }
    }
    return std::move(out_);
  }

 private:
  // How much to skip after an error: the rest of the line, of the list, or of the section.
  enum class SkipExtent : uint8_t { kLine, kList, kSection };

  [[nodiscard]] std::string origin() const {
    return std::string(file_) + ":" + std::to_string(line_);
  }
  [[nodiscard]] static Status wrong(std::string text) {
    return Status(Code::kInvalidArgument, std::move(text));
  }

  Status statement() {
    if (text_[at_] == '[') {
      RETURN_IF_ERROR(section());
    } else {
      RETURN_IF_ERROR(setting());
    }
    skip_blank(false);
    if (at_ != text_.size() && text_[at_] != '\n') {
      return wrong("unexpected text after the value");
    }
    return Status::success();
  }

  // Skips input after a syntax error, so that parsing can continue. Normally this skips the rest of
  // the line. An error in a list skips the whole list, and a bad section header the whole section.
  void pass_over() {
    do {
      at_ = std::min(text_.find('\n', at_), text_.size());
      skip_blank(true);
    } while (at_ < text_.size() && !begins_again());
  }

  [[nodiscard]] bool begins_again() const {
    const std::string_view line = text_.substr(at_, text_.find('\n', at_) - at_);
    const bool is_section = line[0] == '[';
    return within_ == SkipExtent::kLine || is_section ||
           (within_ == SkipExtent::kList && is_bare(line[0]) && line.find('=') != line.npos);
  }

  // Skips spaces and comments. If `lines` is true, it also skips line ends.
  void skip_blank(bool lines) {
    while (at_ < text_.size()) {
      const char c = text_[at_];
      if (c == '#') {
        at_ = std::min(text_.find('\n', at_), text_.size());
      } else if (c == ' ' || c == '\t' || c == '\r') {
        ++at_;
      } else if (c == '\n' && lines) {
        ++at_;
        ++line_;
      } else {
        return;
      }
    }
  }

  bool consume(char c) {
    if (at_ < text_.size() && text_[at_] == c) {
      ++at_;
      return true;
    }
    return false;
  }

  std::string bare() {
    const size_t begin = at_;
    while (at_ < text_.size() && is_bare(text_[at_])) {
      ++at_;
    }
    return std::string(text_.substr(begin, at_ - begin));
  }

  Status section() {
    consume('[');
    skip_blank(false);
    section_ = bare();
    skip_blank(false);
    within_ = section_.empty() ? SkipExtent::kSection : SkipExtent::kLine;
    if (section_.empty() || !consume(']')) {
      return wrong("a section must be written as [name]");
    }
    out_.sections.push_back({section_, {}, false, origin()});
    return Status::success();
  }

  Status setting() {
    ParsedSetting setting;
    setting.origin = origin();
    const std::string name = bare();
    skip_blank(false);
    if (name.empty() || section_.empty()) {
      name_ = name;
    } else {
      name_ = section_ + "." + name;
    }
    if (name.empty() || !consume('=')) {
      return wrong("expected 'name = value' or '[section]'");
    }
    setting.name = name_;
    skip_blank(false);
    if (consume('[')) {
      RETURN_IF_ERROR(list(setting));
    } else {
      RETURN_IF_ERROR(value(setting));
    }
    const auto other =
        std::find_if(out_.settings.begin(), out_.settings.end(),
                     [this](const ParsedSetting& each) { return each.name == name_; });
    if (other != out_.settings.end()) {
      return wrong("'" + name_ + "' was set at " + other->origin + " already");
    }
    out_.settings.push_back(std::move(setting));
    return Status::success();
  }

  Status list(ParsedSetting& setting) {
    setting.list = true;
    within_ = SkipExtent::kList;
    skip_blank(true);
    while (!consume(']')) {
      RETURN_IF_ERROR(value(setting));
      skip_blank(true);
      if (!consume(',') && (at_ == text_.size() || text_[at_] != ']')) {
        return wrong("expected ',' or ']' in a list");
      }
      skip_blank(true);
    }
    within_ = SkipExtent::kLine;
    return Status::success();
  }

  Status value(ParsedSetting& setting) {
    if (consume('"')) {
      return quoted(setting);
    }
    const std::string text = bare();
    const bool number = !text.empty() && text.find_first_not_of("0123456789_") == std::string::npos;
    if (text.empty()) {
      return wrong("the value is missing");
    }
    if (text != "true" && text != "false" && !number) {
      return wrong("text needs quotes: \"" + text + "\"");
    }
    setting.values.push_back(text);
    return Status::success();
  }

  Status quoted(ParsedSetting& setting) {
    std::string text;
    while (at_ < text_.size() && text_[at_] != '\n') {
      const char c = text_[at_++];
      if (c == '"') {
        setting.values.push_back(std::move(text));
        return Status::success();
      }
      if (c != '\\') {
        text += c;
        continue;
      }
      const std::optional<char> escaped = escape();
      if (!escaped) {
        return wrong("only \\\" \\\\ \\n and \\t may follow a backslash");
      }
      text += *escaped;
    }
    return wrong("the closing quote is missing");
  }

  std::optional<char> escape() {
    switch (at_ < text_.size() ? text_[at_++] : '\0') {
      case '"': return '"';
      case '\\': return '\\';
      case 'n': return '\n';
      case 't': return '\t';
      default: return std::nullopt;
    }
  }

  const std::string_view text_;
  const std::string_view file_;
  size_t at_ = 0;
  int line_ = 1;
  std::string section_;
  std::string name_;  // the name of the setting being parsed
  SkipExtent within_ = SkipExtent::kLine;
  ParsedConfigFile out_;
};

}  // namespace

ParsedConfigFile parse_config_file(std::string_view text, std::string_view file) {
  return ConfigFileParser(text, file).run();
}

namespace {

std::string spelled(std::string_view name, char separator, bool upper) {
  std::string text;
  for (const char c : name) {
    const char plain = c == '.' || c == '_' ? separator : c;
    if (upper && plain >= 'a' && plain <= 'z') {
      text += static_cast<char>(plain - 'a' + 'A');
    } else {
      text += plain;
    }
  }
  return text;
}

std::vector<std::string> split(std::string_view text) {
  std::vector<std::string> parts;
  // Split at commas, except before "http=": "1=a:1,http=b:2" is a single entry of cluster.nodes.
  while (!text.empty()) {
    size_t comma = text.find(',');
    while (comma != std::string_view::npos && text.substr(comma + 1).starts_with("http=")) {
      comma = text.find(',', comma + 1);
    }
    parts.emplace_back(text.substr(0, comma));
    if (comma == std::string_view::npos) {
      text = std::string_view();
    } else {
      text = text.substr(comma + 1);
    }
  }
  return parts;
}

ParsedSetting from_text(const ConfigKeySpec& key, std::string_view text, std::string origin) {
  ParsedSetting setting{std::string(key.name), {}, key.list, std::move(origin)};
  if (key.list) {
    setting.values = split(text);
  } else {
    setting.values = std::vector<std::string>{std::string(text)};
  }
  return setting;
}

class SettingsCollector {
 public:
  void problem(const std::string& origin, const std::string& text) {
    if (!problems_.empty()) {
      problems_ += "\n";
    }
    problems_ += origin + ": " + text;
  }

  void add(ParsedSetting setting) {
    const ConfigKeySpec* key = find_config_key(setting.name);
    if (key == nullptr) {
      std::vector<std::string_view> known;
      for (const ConfigKeySpec& each : config_keys()) {
        known.push_back(each.name);
      }
      const std::string meant(closest(setting.name, known));
      problem(setting.origin, "there is no key '" + setting.name + "'" +
                                  (meant.empty() ? "" : "; did you mean '" + meant + "'?"));
      return;
    }
    if (setting.list != key->list) {
      problem(setting.origin,
              "'" + setting.name + "' must " + (key->list ? "" : "not ") + "be a list in brackets");
      return;
    }
    settings_[setting.name] = std::move(setting);
  }

  // Marks a setting as invalid, so that consistency checks between it and other settings are
  // skipped.
  void leave_out(const std::string& name) { broken_.insert(name); }

  void add_arguments(const std::vector<std::string>& arguments) {
    for (size_t i = 0; i < arguments.size(); ++i) {
      std::string flag = arguments[i];
      const size_t equals = flag.find('=');
      std::optional<std::string> value;
      if (equals != std::string::npos) {
        value = flag.substr(equals + 1);
        flag.resize(equals);
      }
      const auto key =
          std::find_if(config_keys().begin(), config_keys().end(),
                       [&flag](const ConfigKeySpec& each) { return flag_of(each.name) == flag; });
      if (key == config_keys().end()) {
        unknown_flag(flag);
        // Skip the unknown flag's value, so that it is not reported as a second error.
        if (!value && i + 1 < arguments.size() && !arguments[i + 1].starts_with("--")) {
          ++i;
        }
        continue;
      }
      if (!value && i + 1 == arguments.size()) {
        problem(flag, "needs a value");
        continue;
      }
      add(from_text(*key, value ? *value : arguments[++i], flag));
    }
  }

  // Applies the settings in the order of config_keys(), regardless of their source. So
  // consensus.preset, which sets several timeouts, is applied before the settings that override it.
  void apply(Config& config) {
    for (const ConfigKeySpec& key : config_keys()) {
      const auto at = settings_.find(key.name);
      if (at == settings_.end()) {
        continue;
      }
      // If a setting has no default, an empty value means "not set".
      const ParsedSetting& setting = at->second;
      const bool unset = !key.list && setting.values[0].empty() && key.fallback.empty();
      if (const Status status = unset ? Status::success() : key.set(config, setting.values);
          !status.ok()) {
        problem(setting.origin, "'" + setting.name + "' " + status.message());
        broken_.insert(setting.name);
      }
    }
  }

  [[nodiscard]] const std::map<std::string, ParsedSetting, std::less<>>& settings() const {
    return settings_;
  }
  [[nodiscard]] const std::string& problems() const { return problems_; }
  // True if all of these settings have valid values, so that they can be checked against each
  // other.
  [[nodiscard]] bool sound(std::initializer_list<std::string_view> names) const {
    return std::none_of(names.begin(), names.end(), [this](std::string_view name) {
      return broken_.contains(std::string(name));
    });
  }

 private:
  void unknown_flag(const std::string& flag) {
    std::vector<std::string> flags;
    for (const ConfigKeySpec& each : config_keys()) {
      flags.push_back(flag_of(each.name));
    }
    const std::string meant(closest(flag, {flags.begin(), flags.end()}));
    problem(flag, "no such flag" + (meant.empty() ? "" : "; did you mean " + meant + "?"));
  }

  std::map<std::string, ParsedSetting, std::less<>> settings_;
  std::string problems_;
  std::set<std::string> broken_;
};

SettingsCollector collect(const ConfigSources& sources) {
  SettingsCollector collector;
  for (const ConfigKeySpec& key : config_keys()) {
    collector.add(from_text(key, key.fallback, "default"));
  }
  if (!sources.file_text.empty()) {
    ParsedConfigFile file = parse_config_file(sources.file_text, sources.file_name);
    for (ParsedSetting& setting : file.settings) {
      collector.add(std::move(setting));
    }
    for (const ConfigFileError& problem : file.problems) {
      collector.problem(problem.origin, problem.text);
      collector.leave_out(problem.name);
    }
  }
  if (sources.environment) {
    for (const ConfigKeySpec& key : config_keys()) {
      const std::string variable = variable_of(key.name);
      if (const std::optional<std::string> value = sources.environment(variable)) {
        collector.add(from_text(key, *value, variable));
      }
    }
  }
  collector.add_arguments(sources.arguments);
  return collector;
}

// True for a wildcard address, on which a node can listen but to which nobody can connect.
bool is_any(const Address& address) {
  return address.host == "0.0.0.0" || address.host == "::" || address.host == "[::]";
}

// True if `right` is one of the `ports` consecutive ports that begin at the address `left`.
bool collide(const Address& left, uint32_t ports, const Address& right) {
  return right.port >= left.port && right.port < left.port + ports && left.port != 0 &&
         (left.host == right.host || is_any(left) || is_any(right));
}

using Keys = std::initializer_list<std::string_view>;

void check_times(const Config& config, SettingsCollector& collector) {
  constexpr std::string_view kMinKey = "consensus.election_timeout_min";
  constexpr std::string_view kMaxKey = "consensus.election_timeout_max";
  constexpr std::string_view kHeartbeat = "consensus.heartbeat_interval";
  constexpr std::string_view kLease = "consensus.lease";
  const auto require = [&collector](Keys keys, bool holds, const char* text) {
    if (!holds && collector.sound({"consensus.preset"}) && collector.sound(keys)) {
      collector.problem("config", text);
    }
  };
  require({kMinKey, kMaxKey}, config.election_timeout_min < config.election_timeout_max,
          "consensus.election_timeout_min must be less than election_timeout_max");
  require({kMinKey, kLease}, config.lease <= config.election_timeout_min,
          "consensus.election_timeout_min must be at least consensus.lease");
  require({kMinKey, kHeartbeat}, config.heartbeat_interval * 2 <= config.election_timeout_min,
          "consensus.heartbeat_interval must be at most half of election_timeout_min");
  require({kHeartbeat}, config.heartbeat_interval >= Duration::millis(1),
          "consensus.heartbeat_interval must be at least 1ms");
}

void check_addresses(const Config& config, SettingsCollector& collector) {
  const auto apart = [&](std::string_view left, const Address& at, std::string_view right,
                         const Address& other) {
    if (!collector.sound({left, right})) {
      return;
    }
    if (collide(at, 1, other)) {
      collector.problem("config", std::string(left) + " and " + std::string(right) +
                                      " are the same address: " + other.text());
    } else if (right == "raft.listen" && collide(other, config.processes, at)) {
      collector.problem("config", std::string(left) +
                                      " is in the port range that starts at raft.listen, where "
                                      "each process needs one port: choose another port");
    }
  };
  apart("http.listen", config.http_listen, "raft.listen", config.raft_listen);
  if (config.resp_listen.has_value()) {
    apart("http.listen", config.http_listen, "resp.listen", *config.resp_listen);
    apart("resp.listen", *config.resp_listen, "raft.listen", config.raft_listen);
  }
  if (!config.sentinel_listen.has_value()) {
    return;
  }
  apart("http.listen", config.http_listen, "sentinel.listen", *config.sentinel_listen);
  apart("sentinel.listen", *config.sentinel_listen, "raft.listen", config.raft_listen);
  if (config.resp_listen.has_value()) {
    apart("resp.listen", *config.resp_listen, "sentinel.listen", *config.sentinel_listen);
  } else if (collector.sound({"resp.listen"})) {
    collector.problem("config", "sentinel.listen requires resp.listen");
  }
}

void check_processes(const Config& config, SettingsCollector& collector) {
  const auto require = [&](bool holds, const std::string& text) {
    if (!holds && config.processes > 1) {
      collector.problem("config", "with several processes, " + text);
    }
  };
  require(config.node < limits::kProcessNumberStep,
          "node must be below " + std::to_string(limits::kProcessNumberStep));
  require(config.http_listen.port != 0 && config.raft_listen.port != 0 &&
              config.resp_listen.value_or(config.http_listen).port != 0,
          "no port may be 0");
  require(std::max(config.raft_listen.port, config.raft_advertise.value_or(Address()).port) +
                  config.processes - 1 <=
              UINT16_MAX,
          "the raft port is too high: it is the first of a range with one port per process, "
          "and the last one would be above 65535");
  require(
      !config.access_control || !config.access_root_token_file.empty(),
      "access.control needs access.root_token_file, which the processes use to join the cluster");
}

// Runs the checks that involve several settings.
void check_whole(const Config& config, SettingsCollector& collector) {
  check_times(config, collector);
  check_addresses(config, collector);
  check_processes(config, collector);
  const auto require = [&collector](Keys keys, bool holds, const char* text) {
    if (!holds && collector.sound(keys)) {
      collector.problem("config", text);
    }
  };
  const bool some = !config.tls_authority.empty() || config.tls() || !config.tls_key.empty();
  const bool all = !config.tls_authority.empty() && config.tls() && !config.tls_key.empty();
  require({}, !some || all, "tls.authority, tls.certificate and tls.key must be set together");
  require({"tls.clients"}, all || config.tls_clients != "required",
          "tls.clients = required needs TLS");
  require({}, config.cluster_nodes.empty() || config.cluster_join.empty(),
          "cluster.nodes and cluster.join exclude each other: set cluster.nodes to create a "
          "cluster, or cluster.join to join one");
  const bool named =
      std::any_of(config.cluster_nodes.begin(), config.cluster_nodes.end(),
                  [&config](const ClusterNode& each) { return each.id == config.node; });
  require({"node", "cluster.nodes"}, config.cluster_nodes.empty() || named,
          "cluster.nodes must name this node too");
}

void find_tls_files(Config& config) {
  if (config.tls_directory.empty()) {
    return;
  }
  const auto fill = [&config](std::string& file, const std::string& name) {
    if (file.empty()) {
      file = config.tls_directory + "/" + name;
    }
  };
  const std::string node = "node-" + std::to_string(config.node);
  fill(config.tls_authority, "ca.pem");
  fill(config.tls_certificate, node + ".pem");
  fill(config.tls_key, node + ".key");
}

// Fills in the advertised addresses if none are set and the node listens on every interface. They
// come from the node's own entry in cluster.nodes. A node without peers uses the machine's host
// name.
void find_advertised(const std::string& host_name, Config& config, SettingsCollector& collector) {
  const auto own =
      std::find_if(config.cluster_nodes.begin(), config.cluster_nodes.end(),
                   [&config](const ClusterNode& each) { return each.id == config.node; });
  const auto fill = [&](const char* name, const Address& listen,
                        std::optional<Address>& advertise_address, std::optional<Address> known) {
    if (advertise_address.has_value() || !is_any(listen)) {
      return;
    }
    advertise_address = std::move(known);
    if (!advertise_address.has_value()) {
      collector.problem(
          std::string(name) + ".advertise",
          "must be set: " + std::string(name) + ".listen is " + listen.text() +
              ", which other nodes cannot connect to, and cluster.nodes does not name this "
              "node");
    }
  };
  const bool is_named = own != config.cluster_nodes.end();
  const bool is_alone = config.cluster_nodes.empty() && config.cluster_join.empty();
  std::string host;
  if (is_named) {
    host = own->raft.host;
  } else if (is_alone) {
    host = host_name;
  }
  const auto at = [&](const Address& listen) {
    return host.empty() ? std::nullopt : std::optional(Address{host, listen.port});
  };
  fill("raft", config.raft_listen, config.raft_advertise,
       is_named ? std::optional(own->raft) : at(config.raft_listen));
  fill("http", config.http_listen, config.http_advertise,
       is_named && own->http.has_value() ? own->http : at(config.http_listen));
  if (config.resp_listen.has_value()) {
    fill("resp", *config.resp_listen, config.resp_advertise, at(*config.resp_listen));
  }
  if (config.sentinel_listen.has_value() && config.resp_listen.has_value()) {
    const Address& resp =
        config.resp_advertise.has_value() ? *config.resp_advertise : *config.resp_listen;
    fill("sentinel", *config.sentinel_listen, config.sentinel_advertise,
         Address{resp.host, config.sentinel_listen->port});
  }
}

std::string quoted(const std::string& value) {
  std::string text = "\"";
  for (const char c : value) {
    if (c == '"' || c == '\\') {
      text += '\\';
    }
    text += c;
  }
  return text + '"';
}

std::string shown(const ConfigKeySpec& key, const ParsedSetting& setting) {
  if (key.list) {
    std::string text;
    for (const std::string& value : setting.values) {
      if (!text.empty()) {
        text += ", ";
      }
      text += quoted(value);
    }
    return "[" + text + "]";
  }
  const bool bare = key.type == "number" || key.type == "flag";
  if (bare) {
    return setting.values[0];
  }
  return quoted(setting.values[0]);
}

}  // namespace

std::string variable_of(std::string_view name) { return "QUORATE_" + spelled(name, '_', true); }
std::string flag_of(std::string_view name) { return "--" + spelled(name, '-', false); }

Result<Config> load_config(const ConfigSources& sources) {
  SettingsCollector collector = collect(sources);
  Config config;
  collector.apply(config);
  find_tls_files(config);
  check_whole(config, collector);
  if (collector.problems().empty()) {
    find_advertised(sources.host_name, config, collector);
  }
  if (!collector.problems().empty()) {
    return Status(Code::kInvalidArgument, collector.problems());
  }
  return config;
}

std::vector<std::string> host_names(const Config& config) {
  std::vector<std::string> names = config.http_hosts;
  const auto add = [&names](const std::optional<Address>& address) {
    if (address.has_value()) {
      names.push_back(address->host);
    }
  };
  add(config.http_listen);
  add(config.http_advertise);
  add(config.raft_advertise);
  for (const ClusterNode& node : config.cluster_nodes) {
    add(node.raft);
    add(node.http);
  }
  return names;
}

std::vector<std::string> doubts_about(const Config& config) {
  std::vector<std::string> doubts;
  const size_t initial_size = std::max<size_t>(config.cluster_nodes.size(), 1) * config.processes;
  if (config.cluster_join.empty() && config.processes > 1 && initial_size > config.cluster_groups) {
    doubts.push_back("the cluster has " + std::to_string(initial_size) + " processes, but only " +
                     std::to_string(config.cluster_groups) +
                     " groups to lead: increase cluster.groups before the cluster first starts");
  }
  const bool is_served_to_others =
      !config.http_listen.is_loopback() ||
      (config.resp_listen.has_value() && !config.resp_listen->is_loopback());
  if (!config.access_control && is_served_to_others) {
    doubts.emplace_back(
        "access.control is off: anyone who can connect to http.listen or resp.listen can read and "
        "change everything");
  }
  if (!config.access_control || config.tls()) {
    return doubts;
  }
  if (!config.raft_listen.is_loopback()) {
    doubts.push_back("access.control is on without TLS: anyone who reaches raft.listen (" +
                     config.raft_listen.text() +
                     ") can impersonate a node and do everything, without a password. Set "
                     "tls.directory, or let only the other nodes reach that port");
  }
  if (is_served_to_others) {
    doubts.emplace_back(
        "access.control is on without TLS: passwords and tokens cross the network in the clear. "
        "Set tls.directory");
  }
  return doubts;
}

std::vector<std::string> doubts_about_variables(const std::vector<std::string>& variables) {
  constexpr std::string_view kOurs = "QUORATE_";
  // Do not warn about these variables. They are not server settings, but are used by the CLI and
  // its child processes.
  std::vector<std::string> names = {"QUORATE_NODES",      "QUORATE_TOKEN",     "QUORATE_USER",
                                    "QUORATE_PASSWORD",   "QUORATE_LOCK_NAME", "QUORATE_LOCK_TOKEN",
                                    "QUORATE_LOCK_OWNER", "QUORATE_JOBS"};
  for (const ConfigKeySpec& key : config_keys()) {
    names.push_back(variable_of(key.name));
  }
  std::vector<std::string> doubts;
  for (const std::string& variable : variables) {
    if (!variable.starts_with(kOurs) ||
        std::find(names.begin(), names.end(), variable) != names.end()) {
      continue;
    }
    // Warn only about a name that resembles a setting. Other programs may set variables with our
    // prefix, as Kubernetes does for a service named quorate.
    const std::string meant(closest(variable, {names.begin(), names.end()}));
    if (!meant.empty()) {
      doubts.push_back("the variable " + variable + " is ignored; did you mean " + meant + "?");
    }
  }
  return doubts;
}

std::string show_config(const ConfigSources& sources) {
  const SettingsCollector collector = collect(sources);
  std::string text;
  std::string_view section;
  for (const ConfigKeySpec& key : config_keys()) {
    const size_t dot = key.name.find('.');
    std::string_view own = "";
    if (dot != std::string_view::npos) {
      own = key.name.substr(0, dot);
    }
    if (own != section) {
      section = own;
      text.append("\n[").append(section).append("]\n");
    }
    const ParsedSetting& setting = collector.settings().find(key.name)->second;
    const std::string_view bare =
        dot == std::string_view::npos ? key.name : key.name.substr(dot + 1);
    text.append(bare).append(" = ").append(shown(key, setting));
    text.append(setting.origin == "default" ? "" : "  # " + setting.origin).append("\n");
  }
  return text;
}

std::string config_table() {
  std::string text = "| key | type | default | what it does |\n|---|---|---|---|\n";
  for (const ConfigKeySpec& key : config_keys()) {
    text.append("| `").append(key.name).append("` | ").append(key.type).append(" | ");
    text.append(key.fallback.empty() ? "" : "`" + std::string(key.fallback) + "`").append(" | ");
    text.append(key.help).append(" |\n");
  }
  return text;
}

}  // namespace quorate::server
