// SPDX-License-Identifier: Apache-2.0
#include "server/config/provisioning_spec.h"

#include <sys/stat.h>

#include <algorithm>
#include <array>
#include <cerrno>
#include <cstdio>
#include <cstring>
#include <map>
#include <memory>
#include <set>

#include "base/format.h"
#include "base/text.h"
#include "base/when_all.h"
#include "meta/grant_parser.h"
#include "meta/state.h"
#include "redis/messages.h"

namespace quorate::server {
namespace {

constexpr Duration kProvisionRetryPause = Duration::seconds(1);
// Only every tenth failure of a step is logged. A few failures are normal, because other nodes
// apply the same file concurrently.
constexpr uint64_t kFailuresPerWarning = 10;

constexpr std::string_view kEvictionPolicies[] = {"noeviction",      "allkeys-lru",  "allkeys-lfu",
                                                  "allkeys-random",  "volatile-lru", "volatile-lfu",
                                                  "volatile-random", "volatile-ttl"};

Status invalid_argument(std::string text) {
  return Status(Code::kInvalidArgument, std::move(text));
}

// Fails if a file with a password is accessible to all users. Access by the file's Unix group is
// allowed, because Kubernetes mounts secrets that way.
Status check_not_world_accessible(const std::string& path) {
  struct stat file_stat{};
  if (::stat(path.c_str(), &file_stat) == 0 && (file_stat.st_mode & S_IRWXO) != 0) {
    return invalid_argument(path +
                            " has a password but is accessible to all users; run chmod o= on it");
  }
  return Status::success();
}

// The settings of one section, by their names without the section prefix.
using SectionKeys = std::map<std::string, ParsedSetting>;

Status check_keys(const SectionKeys& keys, std::initializer_list<std::string_view> scalar_keys,
                  std::initializer_list<std::string_view> list_keys) {
  for (const auto& [key, setting] : keys) {
    const bool is_list = std::ranges::count(list_keys, key) != 0;
    if (!is_list && std::ranges::count(scalar_keys, key) == 0) {
      return invalid_argument(str_format("there is no key '{}'", key));
    }
    if (is_list != setting.is_list) {
      return invalid_argument(
          str_format("'{}' must {}be a list in brackets", key, is_list ? "" : "not "));
    }
  }
  return Status::success();
}

Status read_keyspace_key(const std::string& key, const std::string& value,
                         ProvisioningSpec::Keyspace& keyspace) {
  if (key == "eviction") {
    keyspace.redis_settings.emplace_back(redis::kEvictionPolicySetting, value);
    if (std::ranges::count(kEvictionPolicies, value) == 0) {
      return invalid_argument("must be a policy such as noeviction or allkeys-lru");
    }
    return Status::success();
  }
  if (key == "notify_keyspace_events") {
    keyspace.redis_settings.emplace_back(redis::kNotifySetting, value);
    if (value.find_first_not_of("Ag$lshzxetdnKE") != std::string::npos) {
      return invalid_argument("must contain only event flags from the set Ag$lshzxetdnKE");
    }
    return Status::success();
  }
  if (key == "bytes_max") {
    keyspace.settings_update.bytes_max = parse_size(value);
    if (!keyspace.settings_update.bytes_max.has_value()) {
      return invalid_argument("must be a size such as 65536, 64KiB, 64MiB or 1GiB");
    }
    return Status::success();
  }
  if (key == "volatile" || key == "local_reads") {
    if (value != "true" && value != "false") {
      return invalid_argument("must be true or false");
    }
    kv::Keyspaces::SettingsUpdate& settings_update = keyspace.settings_update;
    (key == "volatile" ? settings_update.is_volatile : settings_update.has_local_reads) =
        value == "true";
    return Status::success();
  }
  std::string digits = value;
  std::erase(digits, '_');
  const bool is_number =
      key == "keys_max" ? parse_whole_number(digits, keyspace.settings_update.keys_max.emplace())
                        : parse_whole_number(digits, keyspace.partitions.emplace());
  if (!is_number) {
    return invalid_argument("must be a whole number");
  }
  return Status::success();
}

Result<ProvisioningSpec::Keyspace> read_keyspace(const std::string& name, const SectionKeys& keys) {
  RETURN_IF_ERROR(check_keys(keys,
                             {"partitions", "keys_max", "bytes_max", "eviction",
                              "notify_keyspace_events", "volatile", "local_reads"},
                             {}));
  if (kv::parse_database_name(name) != 0) {
    return invalid_argument(
        str_format("'{}' is a database of the default keyspace; choose another name", name));
  }
  if (name == kv::kDefaultKeyspace && keys.contains("partitions")) {
    return invalid_argument(
        "the default keyspace must not have 'partitions'; set cluster.partitions");
  }
  ProvisioningSpec::Keyspace keyspace{name};
  for (const auto& [key, setting] : keys) {
    if (const Status status = read_keyspace_key(key, setting.values[0], keyspace); !status.ok()) {
      return invalid_argument(str_format("'{}' {}", key, status.message()));
    }
  }
  return keyspace;
}

Result<std::string> read_text_file(const std::string& path) {
  const auto close = [](std::FILE* file) { (void)std::fclose(file); };
  const std::unique_ptr<std::FILE, decltype(close)> file(std::fopen(path.c_str(), "rb"));
  std::string text;
  std::array<char, 4096> piece;
  while (file != nullptr && std::ferror(file.get()) == 0) {
    if (std::feof(file.get()) != 0) {
      return text;
    }
    text.append(piece.data(), std::fread(piece.data(), 1, piece.size(), file.get()));
  }
  return Status(Code::kNotFound, str_format("cannot read {}: {}", path, std::strerror(errno)));
}

Result<uint8_t> read_denied_categories(const SectionKeys& keys) {
  uint8_t categories = 0;
  if (!keys.contains("deny")) {
    return categories;
  }
  for (const std::string_view name : keys.at("deny").values) {
    const auto found = std::ranges::find(rights::kCategoryNames, name, &rights::Name::name);
    if (found == std::end(rights::kCategoryNames)) {
      return invalid_argument(rights::kUnknownCategoryError);
    }
    categories |= found->bit;
  }
  return categories;
}

Result<std::string> read_password(const SectionKeys& keys, const std::string& file) {
  if (keys.contains("password") == keys.contains("password_file")) {
    return invalid_argument("a user must have either 'password' or 'password_file'");
  }
  if (keys.contains("password")) {
    RETURN_IF_ERROR(check_not_world_accessible(file));
    return keys.at("password").values[0];
  }
  const std::string& path = keys.at("password_file").values[0];
  RETURN_IF_ERROR(check_not_world_accessible(path));
  const Result<std::string> text = read_text_file(path);
  RETURN_IF_ERROR(text);
  return text->substr(0, text->find('\n'));
}

Result<ProvisioningSpec::User> read_user(const std::string& name, const SectionKeys& keys,
                                         const Config& config) {
  RETURN_IF_ERROR(check_keys(keys, {"password", "password_file", "keyspace"}, {"grants", "deny"}));
  if (!config.access_control) {
    return invalid_argument("users require access.control = true");
  }
  const Result<std::string> password = read_password(keys, config.declarations);
  RETURN_IF_ERROR(password);
  RETURN_IF_ERROR(PrincipalAdmin::check_user(name, *password));
  if (password->empty() || !keys.contains("grants")) {
    return invalid_argument(password->empty() ? "the password must not be empty"
                                              : "'grants' is missing");
  }
  const Result<uint8_t> denied = read_denied_categories(keys);
  RETURN_IF_ERROR(denied);
  std::string scope;
  if (keys.contains("keyspace")) {
    scope = keys.at("keyspace").values[0];
  }
  // Reject `keyspace = ""`, which probably comes from an unset variable in a template. With an
  // empty name, the user's grants would not be limited to any keyspace.
  if (keys.contains("keyspace") && (scope.empty() || kv::parse_database_name(scope) != 0)) {
    return invalid_argument("'keyspace' must not be empty or name a database");
  }
  ProvisioningSpec::User user{name, *password};
  for (const std::string& text : keys.at("grants").values) {
    const Result<meta::Grant> grant = meta::parse_grant(text, scope);
    RETURN_IF_ERROR(grant);
    user.grants.push_back(*grant);
    user.grants.back().denied_categories = *denied;
  }
  return user;
}

Status add_section(const std::string& heading, const SectionKeys& keys, const Config& config,
                   ProvisioningSpec& spec) {
  const std::string name = heading.substr(heading.find('.') + 1);
  if (heading.starts_with("keyspace.") && !name.empty()) {
    const Result<ProvisioningSpec::Keyspace> keyspace = read_keyspace(name, keys);
    RETURN_IF_ERROR(keyspace);
    spec.keyspaces.push_back(*keyspace);
  } else if (heading.starts_with("user.")) {
    const Result<ProvisioningSpec::User> user = read_user(name, keys, config);
    RETURN_IF_ERROR(user);
    spec.users.push_back(*user);
  } else {
    return invalid_argument("a section must be [keyspace.NAME] or [user.NAME]");
  }
  return Status::success();
}

bool matches_update(const kv::KeyspaceSettings& settings,
                    const kv::Keyspaces::SettingsUpdate& settings_update) {
  return settings_update.keys_max.value_or(settings.keys_max) == settings.keys_max &&
         settings_update.bytes_max.value_or(settings.bytes_max) == settings.bytes_max &&
         settings_update.is_volatile.value_or(settings.is_volatile) == settings.is_volatile &&
         settings_update.has_local_reads.value_or(settings.has_local_reads) ==
             settings.has_local_reads;
}

}  // namespace

Result<ProvisioningSpec> read_provisioning_spec(const Config& config) {
  ProvisioningSpec spec;
  if (config.declarations.empty()) {
    return spec;
  }
  const Result<std::string> text = read_text_file(config.declarations);
  if (!text.ok()) {
    return invalid_argument("declarations: " + text.status().message());
  }
  const ParsedConfigFile file = parse_config_file(*text, config.declarations);
  std::string problems;
  const auto add_problem = [&problems](const std::string& origin, const std::string& problem) {
    if (!problems.empty()) {
      problems += "\n";
    }
    problems += str_format("{}: {}", origin, problem);
  };
  // The parser's message for an unquoted value repeats that value. Replace the message if the value
  // is a password, so that it is not printed.
  for (const ConfigFileError& problem : file.problems) {
    add_problem(problem.origin, problem.name.ends_with(".password")
                                    ? "'password' must be one string in quotes"
                                    : problem.text);
  }
  std::map<std::string, SectionKeys> sections;
  for (const ParsedSetting& setting : file.settings) {
    const size_t dot = setting.name.rfind('.');
    const std::string heading = setting.name.substr(0, dot == std::string::npos ? 0 : dot);
    if (std::ranges::count(file.sections, heading, &ParsedSetting::name) == 0) {
      add_problem(setting.origin, "a setting must be in a section [keyspace.NAME] or [user.NAME]");
    }
    sections[heading].emplace(setting.name.substr(dot + 1), setting);
  }
  std::set<std::string> seen;
  for (const ParsedSetting& section : file.sections) {
    Status status;
    if (seen.insert(section.name).second) {
      status = add_section(section.name, sections[section.name], config, spec);
    } else {
      status = invalid_argument("the section appears twice");
    }
    if (!status.ok()) {
      add_problem(section.origin, str_format("[{}]: {}", section.name, status.message()));
    } else if (const SectionKeys& keys = sections[section.name]; keys.contains("keyspace")) {
      const std::string& default_keyspace = keys.at("keyspace").values[0];
      if (default_keyspace != "*" && default_keyspace != kv::kDefaultKeyspace &&
          std::ranges::count(file.sections, "keyspace." + default_keyspace, &ParsedSetting::name) ==
              0) {
        add_problem(keys.at("keyspace").origin,
                    str_format("[{}]: the keyspace is not declared; correct its name, or add the "
                               "section [keyspace.{}], which may be empty",
                               section.name, default_keyspace));
      }
    }
  }
  if (!problems.empty()) {
    return invalid_argument(problems);
  }
  return spec;
}

// ---- Provisioner --------------------------------------------------------------------------------

void Provisioner::poll(Instant now) {
  if (is_running_ || step_ == spec_.keyspaces.size() + spec_.users.size() ||
      (failures_ > 0 && now < started_at_ + kProvisionRetryPause) ||
      deps_.placement.state() == nullptr) {
    return;
  }
  is_running_ = true;
  started_at_ = now;
  if (step_ < spec_.keyspaces.size()) {
    provision_keyspace(spec_.keyspaces[step_]);
  } else {
    provision_user(spec_.users[step_ - spec_.keyspaces.size()]);
  }
}

void Provisioner::provision_keyspace(const ProvisioningSpec::Keyspace& declared) {
  const auto on_stored = [this, &declared](const Status& status, const kv::Keyspace&) {
    if (!status.ok()) {
      return end_step(status);
    }
    store_settings(declared);
  };
  deps_.keyspaces.find(declared.name, [this, &declared, on_stored](const Status& status,
                                                                   const kv::Keyspace& found) {
    if (status.code() == Code::kNotFound ||
        found.settings.stage == kv::KeyspaceSettings::LifecycleStage::kDropping) {
      deps_.keyspaces.create(
          {declared.name, declared.partitions.value_or(1), declared.settings_update}, on_stored);
    } else if (status.ok() && declared.partitions &&
               *declared.partitions != found.partitions.size()) {
      end_step(
          invalid_argument("the keyspace already exists with a different number of partitions"));
    } else if (status.ok() && !matches_update(found.settings, declared.settings_update)) {
      deps_.keyspaces.update(declared.name, declared.settings_update, on_stored);
    } else {
      on_stored(status, found);
    }
  });
}

void Provisioner::store_settings(const ProvisioningSpec::Keyspace& declared) {
  deps_.keyspaces.resolve(
      declared.name, [this, &declared](const Status& status, kv::KeyspaceId id) {
        if (!status.ok() || declared.redis_settings.empty()) {
          return end_step(status);
        }
        std::string commands;
        for (const auto& [name, value] : declared.redis_settings) {
          const std::string_view words[] = {"_set", name, value};
          redis::append_command(words, commands);
        }
        const auto collect = [](Status& failure, const Result<kv::RedisBatchResult>& result,
                                const state::AnswerOrigin&) {
          if (!result.ok()) {
            failure = result.status();
          } else if (const size_t at = result->replies.find('-'); at != std::string_view::npos) {
            const std::string_view error = result->replies.substr(at + 1);
            failure = Status(Code::kUnavailable, std::string(error.substr(0, error.find('\r'))));
          }
        };
        WhenAll<Status> all;
        for (const GroupId group : deps_.kv.raft_groups_of(id)) {
          deps_.kv.propose_redis_batch(
              group, {.kind = kv::RedisBatch::Kind::kAtomic, .keyspace = id, .commands = commands},
              {}, all.add(collect));
        }
        all.then([this](Status& failure) { end_step(failure); });
      });
}

// Creates or updates a user. An unchanged password is not hashed again: the new salt would change
// the hash, and every node would have to repeat the slow password check for its open connections.
void Provisioner::provision_user(const ProvisioningSpec::User& declared) {
  // Without this check, each retry would hash the password and add a line to the audit log.
  meta::PutPrincipal put;
  put.principal.grants = declared.grants;
  if (const uint8_t level = meta::level_of(put); level > deps_.kv.proposer().active_level()) {
    return end_step(
        Status(Code::kPreconditionFailed, state::not_finalized_error("the user", level)));
  }
  const std::optional<meta::Principal> found =
      deps_.placement.state()->principal(meta::PrincipalKind::kUser, declared.name);
  const auto store = [this, &declared, found](bool password_matches) {
    if (password_matches && found->grants == declared.grants) {
      return end_step({});
    }
    if (const Status status = deps_.authenticator->check_config_change_allowed(); !status.ok()) {
      return end_step(status);
    }
    deps_.authenticator->audit("", "", "declare user " + declared.name, "requested");
    deps_.principal_admin.put_user(declared.name, password_matches ? "" : declared.password,
                                   declared.grants,
                                   [this](const Status& status) { end_step(status); });
  };
  if (!found.has_value()) {
    store(false);
  } else if (!deps_.password_hasher.check(declared.password, found->hash, store)) {
    end_step(Status(Code::kResourceExhausted, "too many passwords are being checked"));
  }
}

void Provisioner::end_step(const Status& status) {
  is_running_ = false;
  const size_t keyspaces = spec_.keyspaces.size();
  std::string section;
  if (step_ < keyspaces) {
    section = "keyspace." + spec_.keyspaces[step_].name;
  } else {
    section = "user." + spec_.users[step_ - keyspaces].name;
  }
  if (status.code() == Code::kInvalidArgument) {
    ++failed_steps_;
    deps_.log.error("declarations", {{"section", section}, {"refused", status.message()}});
  } else if (!status.ok()) {
    if (++failures_ % kFailuresPerWarning == 0) {
      deps_.log.warning("declarations", {{"section", section}, {"retrying", status.message()}});
    }
    return;
  }
  failures_ = 0;
  if (++step_ == keyspaces + spec_.users.size()) {
    deps_.log.info(
        "declared",
        {{"keyspaces", keyspaces}, {"users", spec_.users.size()}, {"refused", failed_steps_}});
  }
}

}  // namespace quorate::server
