// SPDX-License-Identifier: Apache-2.0
#include "server/config/config.h"

#include <algorithm>
#include <initializer_list>
#include <map>
#include <optional>
#include <set>
#include <utility>

#include "base/format.h"
#include "base/limits.h"
#include "base/status.h"
#include "base/text.h"

namespace quorate::server {
namespace {

bool is_bare_char(char c) {
  return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') || c == '_' ||
         c == '-' || c == '.';
}

class ConfigFileParser {
 public:
  ConfigFileParser(std::string_view text, std::string_view file) : text_(text), file_(file) {}

  ParsedConfigFile run() {
    for (skip_blank(true); position_ < text_.size(); skip_blank(true)) {
      name_.clear();
      skip_extent_ = SkipExtent::kLine;
      if (const Status status = parse_statement(); !status.ok()) {
        out_.problems.push_back({origin(), status.message(), name_});
        skip_after_error();
      }
    }
    return std::move(out_);
  }

 private:
  // How much to skip after an error: the rest of the line, of the list, or of the section.
  enum class SkipExtent : uint8_t { kLine, kList, kSection };

  [[nodiscard]] std::string origin() const { return str_format("{}:{}", file_, line_); }
  [[nodiscard]] static Status syntax_error(std::string text) {
    return Status(Code::kInvalidArgument, std::move(text));
  }

  Status parse_statement() {
    if (text_[position_] == '[') {
      RETURN_IF_ERROR(parse_section());
    } else {
      RETURN_IF_ERROR(parse_setting());
    }
    skip_blank(false);
    if (position_ != text_.size() && text_[position_] != '\n') {
      return syntax_error("unexpected text after the value");
    }
    return Status::success();
  }

  // Skips input after a syntax error, so that parsing can continue. Normally this skips the rest of
  // the line. An error in a list skips the whole list, and a bad section header the whole section.
  void skip_after_error() {
    do {
      position_ = std::min(text_.find('\n', position_), text_.size());
      skip_blank(true);
    } while (position_ < text_.size() && !is_at_recovery_point());
  }

  [[nodiscard]] bool is_at_recovery_point() const {
    const std::string_view line = text_.substr(position_, text_.find('\n', position_) - position_);
    const bool is_section = line[0] == '[';
    return skip_extent_ == SkipExtent::kLine || is_section ||
           (skip_extent_ == SkipExtent::kList && is_bare_char(line[0]) && line.contains('='));
  }

  // Skips spaces and comments. If `skip_newlines` is true, it also skips line ends.
  void skip_blank(bool skip_newlines) {
    while (position_ < text_.size()) {
      const char c = text_[position_];
      if (c == '#') {
        position_ = std::min(text_.find('\n', position_), text_.size());
      } else if (c == ' ' || c == '\t' || c == '\r') {
        ++position_;
      } else if (c == '\n' && skip_newlines) {
        ++position_;
        ++line_;
      } else {
        return;
      }
    }
  }

  bool consume(char c) {
    if (position_ < text_.size() && text_[position_] == c) {
      ++position_;
      return true;
    }
    return false;
  }

  std::string parse_bare_word() {
    const size_t begin = position_;
    while (position_ < text_.size() && is_bare_char(text_[position_])) {
      ++position_;
    }
    return std::string(text_.substr(begin, position_ - begin));
  }

  Status parse_section() {
    consume('[');
    skip_blank(false);
    section_ = parse_bare_word();
    skip_blank(false);
    skip_extent_ = section_.empty() ? SkipExtent::kSection : SkipExtent::kLine;
    if (section_.empty() || !consume(']')) {
      return syntax_error("a section must be written as [name]");
    }
    out_.sections.push_back({section_, {}, false, origin()});
    return Status::success();
  }

  Status parse_setting() {
    ParsedSetting setting;
    setting.origin = origin();
    const std::string name = parse_bare_word();
    skip_blank(false);
    if (name.empty() || section_.empty()) {
      name_ = name;
    } else {
      name_ = str_format("{}.{}", section_, name);
    }
    if (name.empty() || !consume('=')) {
      return syntax_error("expected 'name = value' or '[section]'");
    }
    setting.name = name_;
    skip_blank(false);
    if (consume('[')) {
      RETURN_IF_ERROR(parse_list(setting));
    } else {
      RETURN_IF_ERROR(parse_value(setting));
    }
    const auto other = std::ranges::find_if(
        out_.settings, [this](const ParsedSetting& each) { return each.name == name_; });
    if (other != out_.settings.end()) {
      return syntax_error(str_format("'{}' was set at {} already", name_, other->origin));
    }
    out_.settings.push_back(std::move(setting));
    return Status::success();
  }

  Status parse_list(ParsedSetting& setting) {
    setting.is_list = true;
    skip_extent_ = SkipExtent::kList;
    skip_blank(true);
    while (!consume(']')) {
      RETURN_IF_ERROR(parse_value(setting));
      skip_blank(true);
      if (!consume(',') && (position_ == text_.size() || text_[position_] != ']')) {
        return syntax_error("expected ',' or ']' in a list");
      }
      skip_blank(true);
    }
    skip_extent_ = SkipExtent::kLine;
    return Status::success();
  }

  Status parse_value(ParsedSetting& setting) {
    if (consume('"')) {
      return parse_quoted(setting);
    }
    const std::string text = parse_bare_word();
    const bool is_number =
        !text.empty() && text.find_first_not_of("0123456789_") == std::string::npos;
    if (text.empty()) {
      return syntax_error("the value is missing");
    }
    if (text != "true" && text != "false" && !is_number) {
      return syntax_error(str_format("text needs quotes: \"{}\"", text));
    }
    setting.values.push_back(text);
    return Status::success();
  }

  Status parse_quoted(ParsedSetting& setting) {
    std::string text;
    while (position_ < text_.size() && text_[position_] != '\n') {
      const char c = text_[position_++];
      if (c == '"') {
        setting.values.push_back(std::move(text));
        return Status::success();
      }
      if (c != '\\') {
        text += c;
        continue;
      }
      const std::optional<char> escaped = parse_escape();
      if (!escaped) {
        return syntax_error("only \\\" \\\\ \\n and \\t may follow a backslash");
      }
      text += *escaped;
    }
    return syntax_error("the closing quote is missing");
  }

  std::optional<char> parse_escape() {
    switch (position_ < text_.size() ? text_[position_++] : '\0') {
      case '"': return '"';
      case '\\': return '\\';
      case 'n': return '\n';
      case 't': return '\t';
      default: return std::nullopt;
    }
  }

  const std::string_view text_;
  const std::string_view file_;
  size_t position_ = 0;
  int line_ = 1;
  std::string section_;
  std::string name_;  // the name of the setting being parsed
  SkipExtent skip_extent_ = SkipExtent::kLine;
  ParsedConfigFile out_;
};

}  // namespace

ParsedConfigFile parse_config_file(std::string_view text, std::string_view file) {
  return ConfigFileParser(text, file).run();
}

namespace {

std::string convert_name(std::string_view name, char separator, bool upper) {
  std::string text;
  for (const char c : name) {
    const char mapped = c == '.' || c == '_' ? separator : c;
    if (upper && mapped >= 'a' && mapped <= 'z') {
      text += static_cast<char>(mapped - 'a' + 'A');
    } else {
      text += mapped;
    }
  }
  return text;
}

std::vector<std::string> split_setting(std::string_view text) {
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

ParsedSetting setting_from_text(const ConfigKeySpec& key, std::string_view text,
                                std::string origin) {
  ParsedSetting setting{std::string(key.name), {}, key.is_list, std::move(origin)};
  if (key.is_list) {
    setting.values = split_setting(text);
  } else {
    setting.values = std::vector<std::string>{std::string(text)};
  }
  return setting;
}

class SettingsCollector {
 public:
  void add_problem(const std::string& origin, const std::string& text) {
    if (!problems_.empty()) {
      problems_ += "\n";
    }
    problems_ += str_format("{}: {}", origin, text);
  }

  void add(ParsedSetting setting) {
    const ConfigKeySpec* key = find_config_key(setting.name);
    if (key == nullptr) {
      std::vector<std::string_view> known_names;
      for (const ConfigKeySpec& each : config_keys()) {
        known_names.push_back(each.name);
      }
      const std::string suggestion(closest_match(setting.name, known_names));
      add_problem(
          setting.origin,
          str_format("there is no key '{}'{}", setting.name,
                     suggestion.empty() ? "" : str_format("; did you mean '{}'?", suggestion)));
      return;
    }
    if (setting.is_list != key->is_list) {
      add_problem(setting.origin, str_format("'{}' must {}be a list in brackets", setting.name,
                                             key->is_list ? "" : "not "));
      return;
    }
    settings_[setting.name] = std::move(setting);
  }

  // Marks a setting as invalid, so that consistency checks between it and other settings are
  // skipped.
  void mark_invalid(const std::string& name) { invalid_.insert(name); }

  void add_arguments(const std::vector<std::string>& arguments) {
    for (size_t i = 0; i < arguments.size(); ++i) {
      std::string flag = arguments[i];
      const size_t equals = flag.find('=');
      std::optional<std::string> value;
      if (equals != std::string::npos) {
        value = flag.substr(equals + 1);
        flag.resize(equals);
      }
      const auto key = std::ranges::find_if(
          config_keys(), [&flag](const ConfigKeySpec& each) { return flag_of(each.name) == flag; });
      if (key == config_keys().end()) {
        report_unknown_flag(flag);
        // Skip the unknown flag's value, so that it is not reported as a second error.
        if (!value && i + 1 < arguments.size() && !arguments[i + 1].starts_with("--")) {
          ++i;
        }
        continue;
      }
      if (!value && i + 1 == arguments.size()) {
        add_problem(flag, "needs a value");
        continue;
      }
      add(setting_from_text(*key, value ? *value : arguments[++i], flag));
    }
  }

  // Applies the settings in the order of config_keys(), regardless of their source. So
  // consensus.preset, which sets several timeouts, is applied before the settings that override it.
  void apply(Config& config) {
    for (const ConfigKeySpec& key : config_keys()) {
      const auto found = settings_.find(key.name);
      if (found == settings_.end()) {
        continue;
      }
      // If a setting has no default, an empty value means "not set".
      const ParsedSetting& setting = found->second;
      const bool is_unset = !key.is_list && setting.values[0].empty() && key.default_value.empty();
      if (const Status status = is_unset ? Status::success() : key.set(config, setting.values);
          !status.ok()) {
        add_problem(setting.origin, str_format("'{}' {}", setting.name, status.message()));
        invalid_.insert(setting.name);
      }
    }
  }

  [[nodiscard]] const std::map<std::string, ParsedSetting, std::less<>>& settings() const {
    return settings_;
  }
  [[nodiscard]] const std::string& problems() const { return problems_; }
  // True if all of these settings have valid values, so that they can be checked against each
  // other.
  [[nodiscard]] bool are_valid(std::initializer_list<std::string_view> names) const {
    return std::ranges::none_of(
        names, [this](std::string_view name) { return invalid_.contains(std::string(name)); });
  }

 private:
  void report_unknown_flag(const std::string& flag) {
    std::vector<std::string> flags;
    for (const ConfigKeySpec& each : config_keys()) {
      flags.push_back(flag_of(each.name));
    }
    const std::string suggestion(closest_match(flag, {flags.begin(), flags.end()}));
    add_problem(flag, "no such flag" +
                          (suggestion.empty() ? "" : str_format("; did you mean {}?", suggestion)));
  }

  std::map<std::string, ParsedSetting, std::less<>> settings_;
  std::string problems_;
  std::set<std::string> invalid_;
};

// Clients use the variable QUORATE_TLS_AUTHORITY too, perhaps for another cluster. So it applies
// only to a node with TLS that has no CA certificate from its file or flags.
bool lacks_authority(const SettingsCollector& collector) {
  const auto is_set = [&](std::string_view name) {
    return !collector.settings().find(name)->second.values[0].empty();
  };
  if (is_set("tls.authority")) {
    return false;
  }
  if (is_set("tls.directory")) {
    return collector.settings().at("tls.directory").origin == env_variable_of("tls.directory");
  }
  return is_set("tls.certificate");
}

SettingsCollector collect_settings(const ConfigSources& sources) {
  SettingsCollector collector;
  for (const ConfigKeySpec& key : config_keys()) {
    collector.add(setting_from_text(key, key.default_value, "default"));
  }
  if (!sources.file_text.empty()) {
    ParsedConfigFile file = parse_config_file(sources.file_text, sources.file_name);
    for (ParsedSetting& setting : file.settings) {
      collector.add(std::move(setting));
    }
    for (const ConfigFileError& problem : file.problems) {
      collector.add_problem(problem.origin, problem.text);
      collector.mark_invalid(problem.name);
    }
  }
  std::optional<ParsedSetting> authority;
  for (const ConfigKeySpec& key : config_keys()) {
    const std::string variable = env_variable_of(key.name);
    const std::optional<std::string> value =
        sources.environment ? sources.environment(variable) : std::nullopt;
    if (value && key.name == "tls.authority") {
      authority = setting_from_text(key, *value, variable);
    } else if (value) {
      collector.add(setting_from_text(key, *value, variable));
    }
  }
  collector.add_arguments(sources.arguments);
  if (authority && lacks_authority(collector)) {
    collector.add(*authority);
  }
  return collector;
}

// True for a wildcard address, on which a node can listen but to which nobody can connect.
bool is_wildcard(const Address& address) {
  return address.host == "0.0.0.0" || address.host == "::" || address.host == "[::]";
}

// True if `right` is one of the `ports` consecutive ports that begin at the address `left`.
bool ports_overlap(const Address& left, uint32_t ports, const Address& right) {
  return right.port >= left.port && right.port < left.port + ports && left.port != 0 &&
         (left.host == right.host || is_wildcard(left) || is_wildcard(right));
}

using Keys = std::initializer_list<std::string_view>;

void check_timeouts(const Config& config, SettingsCollector& collector) {
  constexpr std::string_view kMinKey = "consensus.election_timeout_min";
  constexpr std::string_view kMaxKey = "consensus.election_timeout_max";
  constexpr std::string_view kHeartbeat = "consensus.heartbeat_interval";
  constexpr std::string_view kLease = "consensus.lease";
  const auto require = [&collector](Keys keys, bool condition, const char* text) {
    if (!condition && collector.are_valid({"consensus.preset"}) && collector.are_valid(keys)) {
      collector.add_problem("config", text);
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
  const auto require_distinct = [&](std::string_view left, const Address& left_address,
                                    std::string_view right, const Address& right_address) {
    if (!collector.are_valid({left, right})) {
      return;
    }
    if (ports_overlap(left_address, 1, right_address)) {
      collector.add_problem("config", str_format("{} and {} are the same address: {}", left, right,
                                                 right_address.text()));
    } else if (right == "raft.listen" &&
               ports_overlap(right_address, config.processes, left_address)) {
      collector.add_problem("config", std::string(left) +
                                          " is in the port range that starts at raft.listen, where "
                                          "each process needs one port: choose another port");
    }
  };
  require_distinct("http.listen", config.http_listen, "raft.listen", config.raft_listen);
  if (config.resp_listen.has_value()) {
    require_distinct("http.listen", config.http_listen, "resp.listen", *config.resp_listen);
    require_distinct("resp.listen", *config.resp_listen, "raft.listen", config.raft_listen);
  }
  if (!config.sentinel_listen.has_value()) {
    return;
  }
  require_distinct("http.listen", config.http_listen, "sentinel.listen", *config.sentinel_listen);
  require_distinct("sentinel.listen", *config.sentinel_listen, "raft.listen", config.raft_listen);
  if (config.resp_listen.has_value()) {
    require_distinct("resp.listen", *config.resp_listen, "sentinel.listen",
                     *config.sentinel_listen);
  } else if (collector.are_valid({"resp.listen"})) {
    collector.add_problem("config", "sentinel.listen requires resp.listen");
  }
}

void check_processes(const Config& config, SettingsCollector& collector) {
  const auto require = [&](bool condition, const std::string& text) {
    if (!condition && config.processes > 1) {
      collector.add_problem("config", "with several processes, " + text);
    }
  };
  require(config.node < limits::kProcessNodeIdStride,
          str_format("node must be below {}", limits::kProcessNodeIdStride));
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

// Refuses a port that would serve the network without authenticating its peers.
void check_exposure(const Config& config, bool reads_environment, SettingsCollector& collector) {
  const auto require_loopback = [&](std::string_view key, const std::optional<Address>& address,
                                    std::string_view protection) {
    if (address.has_value() && !address->is_loopback() && !config.access_trust_network &&
        collector.are_valid({key, "access.control", "access.trust_network", "tls.clients"})) {
      collector.add_problem(
          "config", str_format("{} ({}) is open to the network without authentication. Either set "
                               "{}, or, if everyone who can reach the port may read and change all "
                               "data, set access.trust_network = true{}",
                               key, address->text(), protection,
                               reads_environment ? " (QUORATE_ACCESS_TRUST_NETWORK=true)" : ""));
    }
  };
  if (!config.access_control && config.tls_clients != "required") {
    constexpr std::string_view kProtection = "access.control = true";
    require_loopback("http.listen", config.http_listen, kProtection);
    require_loopback("resp.listen", config.resp_listen, kProtection);
    require_loopback("sentinel.listen", config.sentinel_listen, kProtection);
  }
  if (!config.tls()) {
    require_loopback("raft.listen", config.raft_listen, "tls.directory");
  }
}

// Runs the checks that involve several settings.
void check_consistency(const Config& config, SettingsCollector& collector) {
  check_timeouts(config, collector);
  check_addresses(config, collector);
  check_processes(config, collector);
  const auto require = [&collector](Keys keys, bool condition, const char* text) {
    if (!condition && collector.are_valid(keys)) {
      collector.add_problem("config", text);
    }
  };
  const bool has_any_tls = !config.tls_authority.empty() || config.tls() || !config.tls_key.empty();
  const bool has_all_tls = !config.tls_authority.empty() && config.tls() && !config.tls_key.empty();
  require({}, !has_any_tls || has_all_tls,
          "tls.authority, tls.certificate and tls.key must be set together");
  require({"tls.clients"}, has_all_tls || config.tls_clients != "required",
          "tls.clients = required needs TLS");
  require({}, config.cluster_nodes.empty() || config.cluster_join.empty(),
          "cluster.nodes and cluster.join exclude each other: set cluster.nodes to create a "
          "cluster, or cluster.join to join one");
  const bool includes_this_node = std::ranges::any_of(
      config.cluster_nodes, [&config](const ClusterNode& each) { return each.id == config.node; });
  require({"node", "cluster.nodes"}, config.cluster_nodes.empty() || includes_this_node,
          "cluster.nodes must name this node too");
}

void find_tls_files(Config& config) {
  if (config.tls_directory.empty()) {
    return;
  }
  const auto fill = [&config](std::string& file, const std::string& name) {
    if (file.empty()) {
      file = str_format("{}/{}", config.tls_directory, name);
    }
  };
  const std::string node = str_format("node-{}", config.node);
  fill(config.tls_authority, "ca.pem");
  fill(config.tls_certificate, node + ".pem");
  fill(config.tls_key, node + ".key");
}

// Fills in the advertised addresses if none are set and the node listens on every interface. They
// come from the node's own entry in cluster.nodes. A node without peers uses the machine's host
// name.
void fill_advertised_addresses(const std::string& host_name, Config& config,
                               SettingsCollector& collector) {
  const auto own_entry = std::ranges::find_if(
      config.cluster_nodes, [&config](const ClusterNode& each) { return each.id == config.node; });
  const auto fill = [&](const char* name, const Address& listen,
                        std::optional<Address>& advertise_address,
                        std::optional<Address> default_address) {
    if (advertise_address.has_value() || !is_wildcard(listen)) {
      return;
    }
    advertise_address = std::move(default_address);
    if (!advertise_address.has_value()) {
      collector.add_problem(std::string(name) + ".advertise",
                            str_format("must be set: {}.listen is {}, which other nodes cannot "
                                       "connect to, and cluster.nodes does not name this node",
                                       name, listen.text()));
    }
  };
  const bool has_own_entry = own_entry != config.cluster_nodes.end();
  const bool is_single_node = config.cluster_nodes.empty() && config.cluster_join.empty();
  std::string host;
  if (has_own_entry) {
    host = own_entry->raft.host;
  } else if (is_single_node) {
    host = host_name;
  }
  const auto with_own_host = [&](const Address& listen) {
    return host.empty() ? std::nullopt : std::optional(Address{host, listen.port});
  };
  fill("raft", config.raft_listen, config.raft_advertise,
       has_own_entry ? std::optional(own_entry->raft) : with_own_host(config.raft_listen));
  fill("http", config.http_listen, config.http_advertise,
       has_own_entry && own_entry->http.has_value() ? own_entry->http
                                                    : with_own_host(config.http_listen));
  if (config.resp_listen.has_value()) {
    fill("resp", *config.resp_listen, config.resp_advertise, with_own_host(*config.resp_listen));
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

std::string format_setting(const ConfigKeySpec& key, const ParsedSetting& setting) {
  if (key.is_list) {
    const std::string text =
        join(setting.values, ", ", [](const std::string& value) { return quoted(value); });
    return str_format("[{}]", text);
  }
  const bool is_unquoted = key.type == "number" || key.type == "flag";
  if (is_unquoted && !setting.values[0].empty()) {
    return setting.values[0];
  }
  return quoted(setting.values[0]);
}

// Returns null unless the variable is named after a section, as QUORATE_TLS is.
const ConfigKeySpec* first_key_in_section(const std::string& variable) {
  for (const ConfigKeySpec& key : config_keys()) {
    const size_t dot = key.name.find('.');
    if (dot != std::string_view::npos && env_variable_of(key.name.substr(0, dot)) == variable) {
      return &key;
    }
  }
  return nullptr;
}

}  // namespace

std::string env_variable_of(std::string_view name) {
  return "QUORATE_" + convert_name(name, '_', true);
}
std::string flag_of(std::string_view name) { return "--" + convert_name(name, '-', false); }

Result<Config> load_config(const ConfigSources& sources) {
  SettingsCollector collector = collect_settings(sources);
  Config config;
  collector.apply(config);
  find_tls_files(config);
  check_consistency(config, collector);
  if (collector.problems().empty()) {
    fill_advertised_addresses(sources.host_name, config, collector);
  }
  check_exposure(config, sources.environment != nullptr, collector);
  if (!collector.problems().empty()) {
    return Status(Code::kInvalidArgument, collector.problems());
  }
  return config;
}

std::vector<std::string> allowed_host_names(const Config& config) {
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

std::vector<std::string> config_warnings(const Config& config) {
  std::vector<std::string> warnings;
  const size_t initial_size = std::max<size_t>(config.cluster_nodes.size(), 1) * config.processes;
  if (config.cluster_join.empty() && config.processes > 1 && initial_size > config.cluster_groups) {
    warnings.push_back(
        str_format("the cluster has {} processes, but only {} groups to lead: increase "
                   "cluster.groups before the cluster first starts",
                   initial_size, config.cluster_groups));
  }
  const bool is_exposed = !config.http_listen.is_loopback() ||
                          (config.resp_listen.has_value() && !config.resp_listen->is_loopback());
  if (!config.access_control && is_exposed && config.tls_clients != "required") {
    warnings.emplace_back(
        "access.control is off: anyone who can connect to http.listen or resp.listen can read and "
        "change everything");
  }
  if (config.tls()) {
    return warnings;
  }
  if (!config.raft_listen.is_loopback()) {
    warnings.push_back(
        str_format("TLS is off: anyone who reaches raft.listen ({}) can impersonate a node and do "
                   "everything, without a password. Set tls.directory, or let only the other nodes "
                   "reach that port",
                   config.raft_listen.text()));
  }
  if (config.access_control && is_exposed) {
    warnings.emplace_back(
        "access.control is on without TLS: passwords and tokens cross the network in the clear. "
        "Set tls.directory");
  }
  return warnings;
}

std::vector<std::string> environment_warnings(const std::vector<std::string>& variables) {
  constexpr std::string_view kEnvPrefix = "QUORATE_";
  // Do not warn about these variables. They are not server settings, but are used by the CLI and
  // its child processes.
  std::vector<std::string> names = {"QUORATE_NODES",      "QUORATE_TOKEN",     "QUORATE_USER",
                                    "QUORATE_PASSWORD",   "QUORATE_LOCK_NAME", "QUORATE_LOCK_TOKEN",
                                    "QUORATE_LOCK_OWNER", "QUORATE_JOBS"};
  for (const ConfigKeySpec& key : config_keys()) {
    names.push_back(env_variable_of(key.name));
  }
  // The common prefix would make all short names resemble each other.
  std::vector<std::string_view> suffixes;
  for (const std::string_view name : names) {
    suffixes.push_back(name.substr(kEnvPrefix.size()));
  }
  std::vector<std::string> warnings;
  for (const std::string& variable : variables) {
    if (!variable.starts_with(kEnvPrefix) || std::ranges::contains(names, variable)) {
      continue;
    }
    if (const ConfigKeySpec* const key = first_key_in_section(variable)) {
      warnings.push_back(
          str_format("the variable {} is ignored, because it names a whole section; use one "
                     "variable for each setting, such as {}",
                     variable, env_variable_of(key->name)));
      continue;
    }
    // Otherwise warn only about a name that resembles a setting. Other programs may set variables
    // with our prefix, as Kubernetes does for a service named quorate.
    const std::string_view match = closest_match(variable.substr(kEnvPrefix.size()), suffixes);
    if (!match.empty()) {
      warnings.push_back(str_format("the variable {} is ignored; did you mean {}{}?", variable,
                                    kEnvPrefix, match));
    }
  }
  return warnings;
}

std::string show_config(const ConfigSources& sources) {
  const SettingsCollector collector = collect_settings(sources);
  std::string text;
  std::string_view section;
  for (const ConfigKeySpec& key : config_keys()) {
    const size_t dot = key.name.find('.');
    std::string_view key_section = "";
    if (dot != std::string_view::npos) {
      key_section = key.name.substr(0, dot);
    }
    if (key_section != section) {
      section = key_section;
      text.append("\n[").append(section).append("]\n");
    }
    const ParsedSetting& setting = collector.settings().find(key.name)->second;
    const std::string_view short_name =
        dot == std::string_view::npos ? key.name : key.name.substr(dot + 1);
    text.append(short_name).append(" = ").append(format_setting(key, setting));
    text.append(setting.origin == "default" ? "" : "  # " + setting.origin).append("\n");
  }
  return text;
}

std::string config_table() {
  const std::string header = "| key | type | default | what it does |\n|---|---|---|---|\n";
  std::string common = header;
  std::string advanced = header;
  for (const ConfigKeySpec& key : config_keys()) {
    std::string& text = key.is_advanced() ? advanced : common;
    text.append("| `").append(key.name).append("` | ").append(key.type).append(" | ");
    text.append(key.default_value.empty() ? "" : str_format("`{}`", key.default_value))
        .append(" | ");
    text.append(key.help).append(" |\n");
  }
  return str_format("{}\n### Advanced settings\nFew installations need to change these.\n\n{}",
                    common, advanced);
}

}  // namespace quorate::server
