// SPDX-License-Identifier: Apache-2.0
#include "programs/backup/logical_restore.h"

#include <algorithm>
#include <boost/json/serialize.hpp>
#include <map>
#include <thread>

#include "base/format.h"
#include "base/hash.h"
#include "base/text.h"
#include "kv/client/keyspaces.h"
#include "kv/machine/state.h"
#include "meta/state.h"
#include "programs/cli/commands/kv.h"
#include "programs/cli/commands/migrate/batch_uploader.h"
#include "programs/cli/commands/migrate/key_copier.h"
#include "programs/cli/requests.h"
#include "programs/cli/table.h"
#include "programs/cli/verb_call.h"
#include "redis/command.h"
#include "service/cache/region_catalog.h"
#include "service/queue/partition_router.h"
#include "service/queue/state.h"
#include "service/stream/state.h"

namespace quorate::cli {
namespace {

namespace cache = service::cache;
namespace queue = service::queue;
namespace stream = service::stream;
using state::ServiceId;

// Runs a query on a state machine that was rebuilt from the backup. REQUIRES: the query cannot
// fail.
template <class M, class V>
typename V::Answer run_query(const M& machine, const V& query, Stamp now) {
  return std::get<typename V::Answer>(machine.query(query, now));
}

// Runs Redis commands on a group that was rebuilt from the backup, so that read_keys() can read it
// like a server. The commands are applied as log entries, because a query has a limit on its work
// that a large key could exceed.
class RebuiltGroupEndpoint final : public RedisEndpoint {
 public:
  RebuiltGroupEndpoint(RebuiltState& group, kv::KeyspaceId keyspace, Stamp now)
      : group_(group), keyspace_(keyspace), now_(now) {}

  Result<std::vector<ReplyTree>> run(const std::vector<Strings>& commands) override {
    std::vector<ReplyTree> replies;
    for (const Strings& command : commands) {
      std::string words;
      redis::append_command(std::vector<std::string_view>(command.begin(), command.end()), words);
      std::string body;
      kv::encode(kv::RedisBatch{.keyspace = kv::parent_keyspace(keyspace_),
                                .db = kv::db_of(keyspace_),
                                .commands = words,
                                .level = state::kFormatLevel},
                 body);
      const std::string encoded = group_.apply(ServiceId::kKv, body, now_);
      const kv::Answer answer = kv::decode_answer(encoded);
      if (const auto* const status = std::get_if<Status>(&answer)) {
        return *status;
      }
      std::string_view reply = std::get<kv::RedisBatchResult>(answer).replies;
      if (!kv::consume_reply(reply, replies.emplace_back())) {
        return Status(Code::kInternal, command.front() + " cannot read a backup");
      }
    }
    return replies;
  }

 private:
  RebuiltState& group_;
  const kv::KeyspaceId keyspace_;
  const Stamp now_;
};

// Returns a hash tag whose keys are in the same slot as `key`. A temporary key needs this tag so
// that it can be renamed to `key`.
const std::string& hash_tag_for(std::string_view key) {
  static const Strings kHashTagBySlot = [] {
    Strings tags(kSlots);
    for (uint32_t number = 0, missing = kSlots; missing > 0; ++number) {
      std::string tag = "{" + std::to_string(number) + "}";
      if (std::string& slot_tag = tags[slot_of(tag)]; slot_tag.empty()) {
        slot_tag = std::move(tag);
        --missing;
      }
    }
    return tags;
  }();
  return kHashTagBySlot[slot_of(key)];
}

// A temporary key consists of a hash tag, this marker and a number. A restore deletes the keys with
// its own marker, which an interrupted run has left. Restores of different prefixes have different
// markers, so that they can run at the same time.
std::string temporary_key_marker(const std::optional<std::string>& prefix) {
  return ":quorate-restore:" + (prefix.has_value() ? str_format("{}-", hash64(*prefix, 0)) : "");
}

bool is_temporary_key(std::string_view key, std::string_view marker) {
  return key.starts_with('{') && key.substr(key.find('}') + 1).starts_with(marker);
}

// Counts the keys that an AtomicKeyWriter has stored, and lists those that it has skipped because a
// client created a key of the same name during the restore.
class KeyCountingEndpoint final : public RedisEndpoint {
 public:
  explicit KeyCountingEndpoint(RedisEndpoint& target) : target_(target) {}

  Result<std::vector<ReplyTree>> run(const std::vector<Strings>& commands) override {
    Result<std::vector<ReplyTree>> replies = target_.run(commands);
    for (size_t at = 0; replies.ok() && at < commands.size(); ++at) {
      const std::string& name = commands[at].front();
      const ReplyTree& reply = (*replies)[at];
      if (reply.is_error() || (name != "SET" && !name.starts_with("RENAME"))) {
        continue;
      }
      if (reply.is_null() || (name == "RENAMENX" && reply.number == 0)) {
        skipped_.push_back(commands[at][name == "SET" ? 1 : 2]);
      } else {
        ++stored_;
      }
    }
    return replies;
  }
  [[nodiscard]] uint64_t stored() const { return stored_; }
  [[nodiscard]] const Strings& skipped() const { return skipped_; }

 private:
  RedisEndpoint& target_;
  uint64_t stored_ = 0;
  Strings skipped_;
};

constexpr int64_t kFieldExpiryMillisMax = (int64_t{1} << 46) - 1;  // the limit of HPEXPIREAT
constexpr int64_t kTemporaryTtlMillis = 24 * 3'600'000;
constexpr int64_t kRecreatedKeyTtlMillis = 3'600'000;

// AtomicKeyWriter builds each collection under a temporary key, which must expire if the restore is
// killed. If that key is evicted meanwhile, the next command recreates it without a TTL. So
// StagedKeyExpirer appends to each request a PEXPIRE NX for every temporary key that it writes.
class StagedKeyExpirer final : public RedisEndpoint {
 public:
  explicit StagedKeyExpirer(RedisEndpoint& target) : target_(target) {}

  Result<std::vector<ReplyTree>> run(const std::vector<Strings>& commands) override {
    std::set<std::string> keys;
    for (const Strings& command : commands) {
      if (command.front() != "SET") {  // a string needs no temporary key
        keys.insert(command[command.front() == "XGROUP" ? 2 : 1]);
      }
    }
    std::vector<Strings> all_commands = commands;
    for (const std::string& key : keys) {
      all_commands.push_back({"PEXPIRE", key, std::to_string(kRecreatedKeyTtlMillis), "NX"});
    }
    Result<std::vector<ReplyTree>> replies = target_.run(all_commands);
    RETURN_IF_ERROR(replies);
    replies->resize(commands.size());
    return replies;
  }

 private:
  RedisEndpoint& target_;
};

// Writes keys into a cluster that may be in use, so that each appears as a whole or
// not at all. A collection is built under a temporary name, and then renamed.
//
// The temporary key gets a long TTL once, when it is created, so that it expires if the restore is
// interrupted. If the key lacks that TTL at the end, it was evicted and recreated meanwhile, and is
// incomplete.
class AtomicKeyWriter final : public KeySink {
 public:
  // `shift_millis` is added to all expiry times. With --shift-ttls it is the age of the backup, so
  // that each key gets the TTL that it had left then.
  AtomicKeyWriter(RedisEndpoint& target, const LogicalRestoreOptions& options, int64_t shift_millis,
                  ProgressReporter& progress)
      : target_(target),
        expirer_(target),
        writer_(expirer_),
        keeps_existing_(options.keeps_existing),
        marker_(temporary_key_marker(options.prefix)),
        shift_millis_(shift_millis),
        progress_(progress) {}

  Status add_command(const std::string& key, Strings command) override {
    const std::string name = command.front();
    size_t time_index = 0;
    if (name == "SET") {
      time_index = 4;
    } else if (name.ends_with("PEXPIREAT")) {
      time_index = 2;
    } else {
      time_index = command.size();
    }
    int64_t millis = 0;
    if (time_index < command.size() && parse_whole_number(command[time_index], millis)) {
      millis = std::min(millis + shift_millis_,
                        name == "HPEXPIREAT" ? kFieldExpiryMillisMax : redis::kExpiryMillisMax);
      command[time_index] = std::to_string(millis);
    }
    for (const std::string& word : command) {
      progress_.add(word.size());
    }
    if (name == "SET") {
      command.insert(command.end(), keeps_existing_ ? 1 : 0, "NX");
      return writer_.add_command(key, std::move(command));
    }
    if (name == "DEL") {  // the first command of every collection
      staged_.push_back({key, hash_tag_for(key) + marker_ + std::to_string(next_temporary_id_++)});
    }
    StagedKey& staged = staged_.back();
    if (name == "PEXPIREAT") {
      staged.expires_millis = millis;
      return Status::success();
    }
    command[name == "XGROUP" ? 2 : 1] = staged.temporary_name;
    if (name == "HPEXPIREAT") {
      staged.last_field_expires_millis = std::max(staged.last_field_expires_millis, millis);
      staged.field_expiries.push_back(std::move(command));
      return Status::success();
    }
    if (name == "HSET") {
      staged.fields += command.size() / 2 - 1;
    }
    RETURN_IF_ERROR(writer_.add_command(staged.temporary_name, std::move(command)));
    if (name == "DEL" || std::exchange(staged.is_created, true)) {
      return Status::success();
    }
    return writer_.add_command(staged.temporary_name, {"PEXPIRE", staged.temporary_name,
                                                       std::to_string(kTemporaryTtlMillis)});
  }

  Status finish() {
    for (StagedKey& staged : staged_) {
      for (Strings& command : staged.field_expiries) {
        RETURN_IF_ERROR(writer_.add_command(staged.temporary_name, std::move(command)));
      }
    }
    RETURN_IF_ERROR(writer_.finish());
    for (const StagedKey& staged : staged_) {
      if (auto failure = writer_.failures.extract(staged.temporary_name)) {
        failures.emplace(staged.key, failure.mapped());
      }
    }
    failures.merge(writer_.failures);
    for (size_t at = 0; at < staged_.size(); at += kKeysPerPipeline) {
      RETURN_IF_ERROR(publish_staged_keys(
          std::span(staged_).subspan(at).first(std::min(kKeysPerPipeline, staged_.size() - at))));
    }
    return Status::success();
  }

  // After an error, deletes the half-built collections, which still have temporary names. This
  // frees their memory at once; the error may have been that the cluster reached its memory limit.
  void discard() {
    std::vector<Strings> commands;
    for (const StagedKey& staged : staged_) {
      commands.push_back({"DEL", staged.temporary_name});
      if (commands.size() == kKeysPerPipeline || &staged == &staged_.back()) {
        (void)target_.run(std::exchange(commands, {}));
      }
    }
  }

 private:
  struct StagedKey {
    std::string key;
    std::string temporary_name;  // the temporary key under which the collection is built
    int64_t expires_millis = 0;
    bool is_created = false;  // stays false for a hash whose fields have all expired
    // The HPEXPIREAT commands of a hash. They are sent only after all fields are written. If they
    // were sent earlier, all fields written so far could expire, which would delete the key.
    std::vector<Strings> field_expiries = {};
    int64_t last_field_expires_millis = 0;
    size_t fields = 0;

    [[nodiscard]] bool has_expired() const {
      const auto is_past = [](int64_t millis) {
        return millis != 0 && millis <= static_cast<int64_t>(now_millis());
      };
      return is_past(expires_millis) ||
             (field_expiries.size() == fields && is_past(last_field_expires_millis));
    }
  };

  Status publish_staged_keys(std::span<const StagedKey> staged_keys) {
    std::vector<Strings> commands;
    for (const StagedKey& staged : staged_keys) {
      commands.push_back({"PTTL", staged.temporary_name});
    }
    const Result<std::vector<ReplyTree>> ttls = target_.run(std::exchange(commands, {}));
    RETURN_IF_ERROR(ttls);
    std::vector<const StagedKey*> ready;
    for (size_t at = 0; at < staged_keys.size(); ++at) {
      const StagedKey& staged = staged_keys[at];
      const bool is_complete = staged.is_created && (*ttls)[at].number > kRecreatedKeyTtlMillis;
      if (staged.is_created && !is_complete && !staged.has_expired()) {
        failures.emplace(staged.key, "the key was evicted or expired while it was being copied");
      }
      if (is_complete && !failures.contains(staged.key)) {
        ready.push_back(&staged);
      }
    }
    // Set the final expiry times, and check the replies before the keys get their real names. If
    // the cluster refuses PEXPIREAT, for example after a clock jump, the key must not appear with
    // the wrong TTL.
    std::vector<const StagedKey*> expiring;
    for (const StagedKey* staged : ready) {
      if (staged->expires_millis != 0) {
        expiring.push_back(staged);
        commands.push_back(
            {"PEXPIREAT", staged->temporary_name, std::to_string(staged->expires_millis)});
      }
    }
    RETURN_IF_ERROR(run_for_keys(expiring, std::exchange(commands, {})));
    // A key that must not expire needs a PERSIST to remove its temporary TTL. Send the PERSIST in
    // the same request as the RENAME, so that an interruption leaves no permanent temporary key.
    std::vector<const StagedKey*> command_keys;
    for (const StagedKey* staged : ready) {
      if (failures.contains(staged->key)) {
        continue;
      }
      if (staged->expires_millis == 0) {
        commands.push_back({"PERSIST", staged->temporary_name});
      }
      commands.push_back(
          {keeps_existing_ ? "RENAMENX" : "RENAME", staged->temporary_name, staged->key});
      command_keys.resize(commands.size(), staged);
    }
    for (const StagedKey& staged : staged_keys) {
      commands.push_back({"DEL", staged.temporary_name});
    }
    return run_for_keys(command_keys, commands);
  }

  // Runs the commands, and records an error of `commands[i]` as a failure of the key
  // `command_keys[i]`.
  Status run_for_keys(const std::vector<const StagedKey*>& command_keys,
                      const std::vector<Strings>& commands) {
    if (commands.empty()) {
      return Status::success();
    }
    const Result<std::vector<ReplyTree>> replies = target_.run(commands);
    RETURN_IF_ERROR(replies);
    for (size_t at = 0; at < command_keys.size(); ++at) {
      const bool expired_before_rename =
          commands[at].front().starts_with("RENAME") && command_keys[at]->has_expired();
      if ((*replies)[at].is_error() && !expired_before_rename) {
        failures.emplace(command_keys[at]->key, (*replies)[at].text);
      }
    }
    return Status::success();
  }

  RedisEndpoint& target_;
  StagedKeyExpirer expirer_;
  KeyWriter writer_;
  const bool keeps_existing_;
  const std::string marker_;
  const int64_t shift_millis_;
  ProgressReporter& progress_;
  uint64_t next_temporary_id_ = random_id();
  std::vector<StagedKey> staged_;
};

class LogicalRestorer {
 public:
  LogicalRestorer(CommandContext& context, const RestorePlan& plan,
                  const LogicalRestoreOptions& options, ProgressReporter& progress,
                  RestoreCounts& restored)
      : context_(context),
        plan_(plan),
        options_(options),
        progress_(progress),
        restored_(restored),
        backup_time_(Stamp::from_millis(static_cast<int64_t>(plan.as_of_ms()))),
        now_(options.shifts_ttls ? backup_time_ : wall_time()) {}

  Status run();

 private:
  static Stamp wall_time() { return Stamp::from_millis(static_cast<int64_t>(now_millis())); }

  Status select_keyspaces(const meta::State& catalogue);
  Status decide_on_settings();
  Status create_keyspace(const kv::Keyspace& keyspace);
  Status complete_keyspace(const kv::Keyspace& keyspace, uint64_t partitions);
  void defer_quota(const kv::Keyspace& keyspace);
  Status delete_temporary_keys(const std::string& database);
  Status create_indexes();
  Status create_index(const std::string& keyspace, const boost::json::object& index);
  Status copy_setting(const std::string& keyspace, const std::string& name,
                      const std::string& value);
  Status copy_libraries(RedisEndpoint& source, const std::string& keyspace);
  void warn_of_kept(const std::string& keyspace, const std::string& thing) {
    restored_.warnings.insert(str_format("{} keeps its current {}, which differs from the backup",
                                         keyspace, escape_for_terminal(thing)));
  }
  Status update_keyspace(const std::string& name, const boost::json::object& settings);
  Status copy_group(uint32_t number);
  Status copy_keys(RebuiltState& group, const kv::Keyspace& keyspace);
  Status copy_page(RedisEndpoint& source, const std::string& keyspace, Strings keys);
  void record_existing(const std::string& keyspace, const Strings& keys);
  Status copy_scripts(RebuiltState& group, const kv::Keyspace& keyspace);
  Status copy_queue(const queue::State& queues, const std::string& name);
  [[nodiscard]] queue::Restore make_restore_command(const queue::ExportPage& page,
                                                    uint64_t reduced_partitions) const;
  Status copy_jobs(const stream::State& jobs);
  Status copy_caches(const meta::State& catalogue);
  Status apply_deferred_settings();
  [[nodiscard]] bool writes_settings() const {
    return restored_.has_settings && !options_.is_dry_run;
  }

  CommandContext& context_;
  const RestorePlan& plan_;
  const LogicalRestoreOptions& options_;
  ProgressReporter& progress_;
  RestoreCounts& restored_;
  const Stamp backup_time_;  // the moment of the backup
  const Stamp now_;          // the time against which TTLs are judged
  std::vector<kv::Keyspace> keyspaces_;
  // The changes to each keyspace that follow its keys. They are made with one request, so that an
  // interruption cannot leave a part of them that looks like the operator's choice.
  std::map<std::string, boost::json::object> keyspace_settings_;
  // The original settings of the queues, which are applied only after all messages are copied.
  // Until then, each queue is paused and has no size limits, so that all messages fit and none is
  // consumed early.
  std::map<std::string, queue::Settings> queue_settings_;
  std::set<std::pair<std::string, std::string>> indexes_;  // the keyspace and the request body
};

Status LogicalRestorer::run() {
  const Result<RebuiltState> meta = plan_.rebuild(0, progress_);
  RETURN_IF_ERROR(meta);
  const auto& catalogue = meta->service<meta::State>(ServiceId::kMeta);
  RETURN_IF_ERROR(select_keyspaces(catalogue));
  RETURN_IF_ERROR(decide_on_settings());
  for (const kv::Keyspace& keyspace : keyspaces_) {
    if (writes_settings()) {
      RETURN_IF_ERROR(create_keyspace(keyspace));
    }
    if (!options_.is_dry_run && (options_.keyspace.has_value() || options_.is_forced)) {
      RETURN_IF_ERROR(delete_temporary_keys(keyspace.name));
    }
  }
  for (uint32_t number = 1; number < plan_.groups(); ++number) {
    if (!options_.keyspace.has_value() ||
        std::ranges::count(keyspaces_.front().partitions, GroupId(number)) > 0) {
      RETURN_IF_ERROR(copy_group(number));
    }
  }
  if (writes_settings()) {
    RETURN_IF_ERROR(apply_deferred_settings());
  }
  if (!options_.keyspace.has_value() && !options_.is_dry_run) {
    RETURN_IF_ERROR(copy_caches(catalogue));
  }
  return create_indexes();
}

// ---- keyspaces ----------------------------------------------------------------------------------

// Fills keyspaces_ with the keyspaces to restore. Each keyspace is followed by its Redis databases
// 1 to 15, which have no settings of their own.
Status LogicalRestorer::select_keyspaces(const meta::State& catalogue) {
  std::vector<kv::Keyspace> parents = {{.name = std::string(kv::kDefaultKeyspace)}};
  for (uint32_t group = 1; group <= plan_.header().partitions; ++group) {
    parents.front().partitions.emplace_back(group);
  }
  for (const meta::CatalogObject& object : catalogue.objects(ServiceId::kKv)) {
    const Result<kv::KeyspaceSettings> settings = kv::decode_settings(object.options);
    RETURN_IF_ERROR(settings);
    if (object.name == kv::kDefaultKeyspace) {
      parents.front().settings = *settings;
    } else if (settings->stage != kv::KeyspaceSettings::LifecycleStage::kDropping &&
               settings->backing == kv::BackingMode::kNone) {  // copy_caches() creates the others
      parents.push_back({object.name, kv::KeyspaceId(static_cast<uint32_t>(object.id)), object.id,
                         object.partitions, *settings});
    }
  }
  std::string names;
  for (const kv::Keyspace& parent : parents) {
    names += (names.empty() ? "" : ", ") + parent.name;
    keyspaces_.push_back(parent);
    for (redis::DbIndex db = 1; db < redis::kDatabaseCount; ++db) {
      keyspaces_.push_back({.name = kv::name_of_database(db, parent.name),
                            .id = kv::keyspace_of(parent.id, db),
                            .partitions = parent.partitions,
                            .settings = {.is_volatile = parent.settings.is_volatile}});
    }
  }
  if (options_.is_only_missing && options_.is_keyspace_implied && parents.size() > 1) {
    return Status(Code::kInvalidArgument,
                  "the backup has several keyspaces, so choose one with --keyspace: " + names);
  }
  if (!options_.keyspace.has_value()) {
    return Status::success();
  }
  const Strings selected = selected_databases(options_);
  std::erase_if(keyspaces_,
                [&](const auto& each) { return std::ranges::count(selected, each.name) == 0; });
  if (keyspaces_.empty()) {
    return Status(Code::kNotFound, str_format("there was no keyspace {} at the restore point",
                                              escape_for_terminal(*options_.keyspace)));
  }
  for (const GroupId group : keyspaces_.front().partitions) {
    if (!plan_.has_restore_point(group.value())) {
      return Status(
          Code::kPreconditionFailed,
          str_format("--at must give a revision for group {}, which holds keys of that keyspace",
                     group));
    }
  }
  return Status::success();
}

// --missing must not undo later changes of settings or functions, so it restores them only if the
// keyspace was dropped. A keyspace with another id is a new one, which an interrupted restore or
// the operator has created since.
Status LogicalRestorer::decide_on_settings() {
  const kv::Keyspace& keyspace = keyspaces_.front();
  restored_.has_settings = !options_.prefix.has_value();
  if (restored_.has_settings && options_.is_only_missing) {
    const Result<client::HttpResponse> found =
        context_.call({.target = "/v1/keyspaces/" + percent_encode(*options_.keyspace)});
    if (found.status().code() != Code::kNotFound) {
      RETURN_IF_ERROR(found);
    }
    const bool is_same = found.ok() && options_.is_same_cluster &&
                         get_number(response_object(found), "id") == keyspace.id.value();
    restored_.has_settings = keyspace.catalog_id != 0 && !is_same;
  }
  if (options_.keyspace.has_value() && keyspace.settings.is_volatile) {
    const std::string text = keyspace.name + " is volatile, so no backup has its keys";
    if (!restored_.has_settings) {
      return Status(Code::kPreconditionFailed, text);
    }
    restored_.warnings.insert(text);
  }
  if (restored_.has_settings && options_.keyspace.has_value()) {
    progress_.clear();
    context_.io().error(
        "quorate: the keyspace is copied key by key, without versions, fences and rate limits\n");
  }
  return Status::success();
}

// Creates the keyspace in the cluster. Its quota is only set by apply_deferred_settings(), after
// the keys are copied. The default keyspace gets the settings from the backup.
Status LogicalRestorer::create_keyspace(const kv::Keyspace& keyspace) {
  boost::json::object settings = {{"compress_above", keyspace.settings.compress_above}};
  if (keyspace.settings.is_volatile) {
    settings["volatile"] = true;
  }
  if (keyspace.settings.has_local_reads) {
    settings["local_reads"] = true;
  }
  if (kv::db_of(keyspace.id) != 0) {
    return Status::success();
  }
  if (keyspace.catalog_id == 0) {
    defer_quota(keyspace);
    const bool has_default_compression =
        keyspace.settings.compress_above == limits::kKvCompressThresholdDefault;
    if (has_default_compression && !keyspace.settings.has_local_reads) {
      return Status::success();
    }
    return update_keyspace(keyspace.name, settings);
  }
  settings["name"] = keyspace.name;
  const auto partitions = std::min<uint64_t>(keyspace.partitions.size(), options_.target_groups);
  settings["partitions"] = partitions;
  const Status status = post(context_, "/v1/keyspaces", settings).status();
  if (status.code() == Code::kAlreadyExists) {
    return complete_keyspace(keyspace, partitions);
  }
  defer_quota(keyspace);
  return status;
}

void LogicalRestorer::defer_quota(const kv::Keyspace& keyspace) {
  if (keyspace.settings.keys_max != 0 || keyspace.settings.bytes_max != 0) {
    keyspace_settings_[keyspace.name] = {{"keys_max", keyspace.settings.keys_max},
                                         {"bytes_max", keyspace.settings.bytes_max}};
  }
}

// An existing keyspace keeps its settings. If it has no quota, it gets that of the backup, because
// an interrupted restore may have created it. With --missing, it gets all the settings that it
// lacks, but only if nobody has configured it since its creation.
Status LogicalRestorer::complete_keyspace(const kv::Keyspace& keyspace, uint64_t partitions) {
  const Result<client::HttpResponse> response =
      context_.call({.target = "/v1/keyspaces/" + percent_encode(keyspace.name)});
  RETURN_IF_ERROR(response);
  const boost::json::object existing = response_object(response);
  const kv::KeyspaceSettings& wanted = keyspace.settings;
  const bool is_unconfigured = get_number(existing, "revision") == 1;
  const std::pair quota(get_number(existing, "keys_max"), get_number(existing, "bytes_max"));
  if (quota.first + quota.second == 0 && (!options_.is_only_missing || is_unconfigured)) {
    defer_quota(keyspace);
  } else if (quota != std::pair(wanted.keys_max, wanted.bytes_max)) {
    warn_of_kept(keyspace.name, "quota");
  }
  if (get_flag(existing, "volatile") && !wanted.is_volatile) {
    restored_.warnings.insert(keyspace.name +
                              " is volatile now, so a failover loses the restored keys");
  }
  if (!options_.is_only_missing) {
    return Status::success();
  }
  const auto complete = [&]<class T>(const char* name, T current, T value) {
    if (current != value && current == T() && is_unconfigured) {
      keyspace_settings_[keyspace.name][name] = value;
    } else if (current != value) {
      warn_of_kept(keyspace.name, name);
    }
  };
  complete("compress_above", get_number(existing, "compress_above"), wanted.compress_above);
  if (!get_flag(existing, "volatile")) {
    complete("local_reads", get_flag(existing, "local_reads"), wanted.has_local_reads);
  }
  if (get_number(existing, "partitions") != partitions) {
    warn_of_kept(keyspace.name, "number of partitions");
  }
  return Status::success();
}

Status LogicalRestorer::update_keyspace(const std::string& name,
                                        const boost::json::object& settings) {
  return context_
      .write({.method = "PUT",
              .target = "/v1/keyspaces/" + percent_encode(name),
              .body = boost::json::serialize(settings)})
      .status();
}

Status LogicalRestorer::apply_deferred_settings() {
  for (const auto& [name, settings] : keyspace_settings_) {
    RETURN_IF_ERROR(update_keyspace(name, settings));
  }
  for (const auto& [name, settings] : queue_settings_) {
    RETURN_IF_ERROR(call_verb(context_, queue::make_configure_command(name, settings)));
  }
  return Status::success();
}

// This is the last step, and tries every index, so that one failure leaves nothing else undone.
Status LogicalRestorer::create_indexes() {
  Status failure;
  for (const auto& [keyspace, body] : indexes_) {
    const Status status = create_index(keyspace, parse_object(body));
    if (failure.ok()) {
      failure = status;
    } else if (!status.ok()) {
      restored_.warnings.insert(status.message());
    }
  }
  return failure;
}

// Waits for the build, which fails if a client has written a duplicate of a unique value meanwhile.
Status LogicalRestorer::create_index(const std::string& keyspace,
                                     const boost::json::object& index) {
  const std::string name = get_bytes(index, "index");
  const std::string query = "?keyspace=" + percent_encode(keyspace);
  const Status created = post(context_, "/v1/kv:create_index" + query, index).status();
  if (created.code() == Code::kAlreadyExists && options_.is_only_missing) {
    warn_of_kept(keyspace, "index " + name);
    return Status::success();
  }
  RETURN_IF_ERROR(created);
  for (;; std::this_thread::sleep_for(std::chrono::milliseconds(50))) {
    const Result<client::HttpResponse> list = context_.call({.target = "/v1/kv:indexes" + query});
    RETURN_IF_ERROR(list);
    std::string stage = "deleted";
    const boost::json::object body = response_object(list);
    for (const boost::json::value& each : get_list(body, "indexes")) {
      if (get_bytes(each.as_object(), "index") == name) {
        stage = get_bytes(each.as_object(), "state");
      }
    }
    if (stage == enum_name(kv::IndexStage::kReady)) {
      return Status::success();
    }
    if (stage != enum_name(kv::IndexStage::kBuilding)) {
      return Status(Code::kPreconditionFailed,
                    str_format("the index {} of {} could not be built; 'quorate kv indexes' says "
                               "why. Correct that, and then delete the index and create it again",
                               escape_for_terminal(name), keyspace));
    }
  }
}

// ---- keys ---------------------------------------------------------------------------------------

Status LogicalRestorer::delete_temporary_keys(const std::string& database) {
  const std::string marker = temporary_key_marker(options_.prefix);
  const auto delete_page = [&](const boost::json::array& items) {
    std::vector<Strings> commands;
    for (const boost::json::value& item : items) {
      if (std::string key = get_bytes(item.as_object(), "key"); is_temporary_key(key, marker)) {
        commands.push_back({"DEL", std::move(key)});
      }
    }
    return KeyspaceEndpoint(context_, database).run(commands).status();
  };
  const Status status = for_each_page(context_, database, true, delete_page, "{");
  if (status.code() == Code::kNotFound) {
    return Status::success();
  }
  return status;
}

Status LogicalRestorer::copy_group(uint32_t number) {
  Result<RebuiltState> group = plan_.rebuild(number, progress_);
  RETURN_IF_ERROR(group);
  progress_.begin(str_format("copying group {}", number));
  for (const kv::Keyspace& keyspace : keyspaces_) {
    if (std::ranges::count(keyspace.partitions, GroupId(number)) > 0) {
      RETURN_IF_ERROR(copy_keys(*group, keyspace));
      if (writes_settings()) {
        RETURN_IF_ERROR(copy_scripts(*group, keyspace));
      }
    }
  }
  if (options_.keyspace.has_value()) {
    return Status::success();
  }
  std::set<std::string> queues;
  if (options_.includes_queues) {
    list_queues(*group, queues);
  }
  const auto& jobs = group->service<stream::State>(ServiceId::kStream);
  if (options_.is_dry_run) {
    restored_.queues.merge(queues);
    restored_.jobs += run_query(jobs, stream::List(), backup_time_).jobs.size();
    return Status::success();
  }
  for (const std::string& name : queues) {
    RETURN_IF_ERROR(copy_queue(group->service<queue::State>(ServiceId::kQueue), name));
  }
  return copy_jobs(jobs);
}

Status LogicalRestorer::copy_keys(RebuiltState& group, const kv::Keyspace& keyspace) {
  RebuiltGroupEndpoint source(group, keyspace.id, now_);
  std::string begin = options_.prefix.value_or("");
  const std::string end = kv::prefix_end(begin);
  for (bool has_more = true; has_more;) {
    const kv::Scan scan{.keyspace = keyspace.id, .range = {begin, end}, .with_values = false};
    const kv::ScanPage page =
        run_query(group.service<kv::State>(ServiceId::kKv), scan, backup_time_);
    Strings keys;
    for (const kv::Item& item : page.items) {
      if (item.expires <= now_) {
        ++restored_.expired;
      } else if (!is_temporary_key(item.key, temporary_key_marker({}))) {
        keys.emplace_back(item.key);
      }
    }
    has_more = !page.resume.empty();
    begin = std::string(page.resume) + '\0';
    const Status status = copy_page(source, keyspace.name, std::move(keys));
    if (status.code() == Code::kNotFound) {
      return status.with_message(status.message() + " in the cluster; create it first");
    }
    RETURN_IF_ERROR(status);
  }
  return Status::success();
}

Status LogicalRestorer::copy_page(RedisEndpoint& source, const std::string& keyspace,
                                  Strings keys) {
  KeyspaceEndpoint target(context_, keyspace);
  Result<Strings> existing = Strings();
  if (options_.keeps_existing || options_.is_forced) {
    existing = existing_keys(target, keys);
  }
  if (existing.status().code() == Code::kNotFound && options_.is_dry_run &&
      restored_.has_settings) {
    existing = Strings();  // the restore would create the keyspace
  }
  RETURN_IF_ERROR(existing);
  record_existing(keyspace, *existing);
  if (options_.keeps_existing) {
    std::erase_if(
        keys, [&](const std::string& key) { return std::ranges::binary_search(*existing, key); });
  }
  if (options_.is_dry_run) {
    restored_.keys += keys.size();
    if (!keys.empty()) {
      restored_.keys_by_database[keyspace] += keys.size();
    }
    return Status::success();
  }
  KeyCountingEndpoint counter(target);
  AtomicKeyWriter writer(counter, options_,
                         options_.shifts_ttls ? (wall_time() - backup_time_).millis() : 0,
                         progress_);
  Status status = read_keys(source, keys, writer);
  if (status.ok()) {
    status = writer.finish();
  }
  record_existing(keyspace, counter.skipped());
  restored_.keys += counter.stored();
  if (!status.ok()) {
    writer.discard();
    return status;
  }
  restored_.expired +=
      keys.size() - writer.failures.size() - counter.skipped().size() - counter.stored();
  if (const auto first = writer.failures.begin();
      restored_.failed == 0 && !writer.failures.empty()) {
    restored_.first_failure =
        str_format("{} in {}: {}", escape_for_terminal(first->first), keyspace, first->second);
  }
  restored_.failed += writer.failures.size();
  return Status::success();
}

void LogicalRestorer::record_existing(const std::string& keyspace, const Strings& keys) {
  (options_.keeps_existing ? restored_.skipped_existing : restored_.overwritten) += keys.size();
  if (options_.is_only_missing || options_.is_dry_run) {
    for (const std::string& key : keys) {
      restored_.existing.emplace_back(keyspace, key);
    }
  }
}

// Copies the Redis settings, scripts and functions of a keyspace. Its index definitions are saved
// in indexes_, to be created later. Scripts that were cached only by EVAL are skipped: copying a
// script takes a SCRIPT LOAD, which would exempt the script from eviction.
Status LogicalRestorer::copy_scripts(RebuiltState& group, const kv::Keyspace& keyspace) {
  const auto& kv_state = group.service<kv::State>(ServiceId::kKv);
  for (const kv::IndexList::Index& index :
       run_query(kv_state, kv::Indexes{keyspace.id}, backup_time_).indexes) {
    boost::json::object body = {{"unique", index.unique}};
    put_bytes(body, "index", index.name);
    put_bytes(body, "field", index.path);
    if (index.stage == kv::IndexStage::kBuilding || index.stage == kv::IndexStage::kReady) {
      indexes_.emplace(keyspace.name, boost::json::serialize(body));
    }
  }
  if (kv::db_of(keyspace.id) != 0) {
    // Databases 1 to 15 share the settings, scripts and functions of database 0.
    return Status::success();
  }
  const std::string prefix = redis::meta_rows_prefix(keyspace.id.value());
  const std::string settings_prefix = prefix + static_cast<char>(redis::MetaRowKind::kSettings);
  const std::string scripts_prefix = prefix + static_cast<char>(redis::MetaRowKind::kScripts) + 's';
  // Only scripts from SCRIPT LOAD are copied. The first 8 bytes of a script's record give its
  // position in the eviction order, and are zero for such a script (redis/scripts.cc).
  const std::string zero_timestamp(sizeof(uint64_t), '\0');
  KeyspaceEndpoint target(context_, keyspace.name);
  for (auto at = kv_state.table().at_or_after(prefix); at.valid() && at.key().starts_with(prefix);
       at.next()) {
    const std::string value(at.record());
    if (at.key().starts_with(settings_prefix)) {
      const std::string name(at.key().substr(settings_prefix.size()));
      RETURN_IF_ERROR(copy_setting(keyspace.name, name, value));
    } else if (at.key().starts_with(scripts_prefix) && value.starts_with(zero_timestamp)) {
      RETURN_IF_ERROR(target.run_one({"SCRIPT", "LOAD", value.substr(zero_timestamp.size())}));
    }
  }
  RebuiltGroupEndpoint source(group, keyspace.id, now_);
  return copy_libraries(source, keyspace.name);
}

// An equal value is written again, because an earlier attempt may have reached only some
// partitions.
Status LogicalRestorer::copy_setting(const std::string& keyspace, const std::string& name,
                                     const std::string& value) {
  KeyspaceEndpoint target(context_, keyspace);
  if (options_.is_only_missing) {
    const Result<ReplyTree> current = target.run_one({"CONFIG", "GET", name});
    RETURN_IF_ERROR(current);
    if (current->is_null() ? !value.empty() : !current->text.empty() && current->text != value) {
      warn_of_kept(keyspace, name);
      return Status::success();
    }
  }
  return target.run_one({"CONFIG", "SET", name, value}).status();
}

Status LogicalRestorer::copy_libraries(RedisEndpoint& source, const std::string& keyspace) {
  KeyspaceEndpoint target(context_, keyspace);
  const auto libraries = libraries_of(source);
  RETURN_IF_ERROR(libraries);
  const auto existing = libraries_of(target);
  RETURN_IF_ERROR(existing);
  for (const auto& [name, code] : *libraries) {
    if (options_.is_only_missing && existing->contains(name) && existing->at(name) != code) {
      warn_of_kept(keyspace, "library " + name);
      continue;
    }
    const auto replies = target.run({{"FUNCTION", "LOAD", "REPLACE", code}});
    RETURN_IF_ERROR(replies);
    // Another library may have a function of the same name. That must not cost the remaining keys.
    if (replies->front().is_error() && restored_.failed++ == 0) {
      restored_.first_failure = escape_for_terminal(
          str_format("the library {} in {}: {}", name, keyspace, replies->front().text));
    }
  }
  return Status::success();
}

// ---- the other services -------------------------------------------------------------------------

// Sends a page of messages in small requests, because encoding a request takes several times its
// size in memory. Only the last request has the other fields of `restore`.
Status send_messages(CommandContext& context, queue::Restore restore) {
  constexpr size_t kRequestBytesTarget = 1024 * 1024;
  queue::Restore part{.queue = restore.queue};
  size_t bytes = 0;
  for (queue::Restore::Message& message : restore.messages) {
    if (bytes >= kRequestBytesTarget) {
      RETURN_IF_ERROR(call_verb(context, part));
      part.messages.clear();
      bytes = 0;
    }
    bytes += message.body.size();
    part.messages.push_back(std::move(message));
  }
  restore.messages = std::move(part.messages);
  return call_verb(context, restore).status();
}

// Copies one group's partition of a queue. The target queue stays paused until all messages are
// copied, so that consumers cannot receive messages with the same key out of order.
Status LogicalRestorer::copy_queue(const queue::State& queues, const std::string& name) {
  const queue::Settings settings = run_query(queues, queue::Info{name}, backup_time_).settings;
  // Each partition needs a group of its own, and this cluster may have fewer groups.
  const uint64_t partitions = std::min<uint64_t>(settings.partitions, options_.target_groups);
  if (queue_settings_.emplace(name, settings).second) {
    queue::Configure initial_configure = queue::make_configure_command(name, settings);
    initial_configure.messages_max = initial_configure.bytes_max = 0;
    initial_configure.paused = true;
    initial_configure.partitions = partitions;
    RETURN_IF_ERROR(call_verb(context_, initial_configure));
    restored_.queues.insert(name);
  }
  queue::Export export_query{.queue = name};
  std::string after_id;
  for (bool has_more = true; has_more;) {
    const queue::ExportPage page = run_query(queues, export_query, backup_time_);
    queue::Restore restore =
        make_restore_command(page, partitions < settings.partitions ? partitions : 0);
    restore.queue = name;
    // Send the messages first, and then the deduplication ids in batches. `restore.last_message_id`
    // raises the queue's id counter to the newest id in the backup. It must not arrive before the
    // messages, because a message keeps its old id only if that is above the counter.
    const std::vector<queue::Restore::DedupEntry> ids = std::exchange(restore.dedup_entries, {});
    Status status = send_messages(context_, std::move(restore));
    for (size_t at = 0; status.ok() && at < ids.size(); at += limits::kBatchItemsMax) {
      const auto part =
          std::span(ids).subspan(at, std::min(ids.size() - at, limits::kBatchItemsMax));
      status = call_verb(context_,
                         queue::Restore{.queue = name, .dedup_entries = {part.begin(), part.end()}})
                   .status();
    }
    if (!status.ok()) {
      return status.with_message(str_format(
          "{}; the queue {} is incomplete and paused. Repeat the restore into an empty cluster",
          status.message(), escape_for_terminal(name)));
    }
    if (!page.messages.empty()) {
      export_query.after = page.messages.back().message.id;
    }
    export_query.after_dedup_id =
        page.dedup_entries.empty() ? after_id : after_id.assign(page.dedup_entries.back().id);
    export_query.last_message_id = page.last_message_id;
    has_more = page.more;
  }
  return Status::success();
}

// Converts a page of a queue to a Restore command. Messages and deduplication ids that have expired
// are left out.
//
// `reduced_partitions` is zero unless the queue is restored with fewer partitions; then it is their
// new number. A producer's retry is routed by its message key, which is not stored with the
// deduplication id, so the id's new partition is unknown. Each id is therefore added once per
// partition, with a message number that selects that partition.
queue::Restore LogicalRestorer::make_restore_command(const queue::ExportPage& page,
                                                     uint64_t reduced_partitions) const {
  const auto duration_between = [](Stamp from, Stamp to) {
    return Duration::millis(std::clamp<int64_t>(to.millis() - from.millis(), 0,
                                                static_cast<int64_t>(limits::kTtlMillisMax)));
  };
  queue::Restore restore{.last_message_id = page.last_message_id};
  for (const auto& [message, expires_at] : page.messages) {
    queue::Restore::Message item{.message_id = message.id,
                                 .body = message.body,
                                 .key = message.key,
                                 .headers = message.headers,
                                 .priority = message.priority,
                                 .deliveries = message.deliveries,
                                 .age = duration_between(message.produced_at, now_)};
    if (message.state == queue::MessageState::kDead) {
      item.dead_for = duration_between(message.state_timestamp, now_);
    } else if (expires_at != Stamp::never()) {
      item.ttl = duration_between(now_, expires_at);
    }
    if (message.state == queue::MessageState::kDelayed) {
      item.delay = duration_between(now_, message.state_timestamp);
    }
    if (item.dead_for.has_value() || expires_at == Stamp::never() || item.ttl > Duration()) {
      restore.messages.push_back(std::move(item));
    }
  }
  for (const queue::ExportPage::DedupEntry& id : page.dedup_entries) {
    const Duration remaining = std::min(duration_between(now_, id.expires_at),
                                        Duration::millis(limits::kQueueDedupMillisMax));
    for (uint64_t at = 0; remaining > Duration() && at < std::max<uint64_t>(reduced_partitions, 1);
         ++at) {
      restore.dedup_entries.push_back(
          {id.id,
           reduced_partitions == 0 ? id.message_id : queue::MessageId(reduced_partitions + at),
           remaining});
    }
  }
  return restore;
}

// Copies the stream jobs that the cluster does not have yet. A copied job has no checkpoint, and
// does not run until the user resumes it.
Status LogicalRestorer::copy_jobs(const stream::State& jobs) {
  for (const stream::JobPage::Summary& summary :
       run_query(jobs, stream::List(), backup_time_).jobs) {
    const stream::JobDetails job =
        run_query(jobs, stream::Info{summary.name, summary.pool}, backup_time_);
    const std::string hold_reason = str_format(
        "restored from a backup, where it was {}; 'quorate stream resume' runs the job from the "
        "beginning",
        enum_name(job.job_status.state));
    const auto submitted = call_verb(context_, stream::Submit{.job = job.name,
                                                              .script = job.script,
                                                              .pool = job.pool,
                                                              .interval = job.interval,
                                                              .failures_max = job.failures_max,
                                                              .parallelism = job.parallelism,
                                                              .runner = job.runner,
                                                              .hold_reason = hold_reason});
    if (submitted.status().code() != Code::kAlreadyExists) {
      RETURN_IF_ERROR(submitted);
      if (submitted->created) {
        ++restored_.jobs;
      }
    }
  }
  return Status::success();
}

// Copies the settings of the caches, except for caches that are already configured in the cluster.
Status LogicalRestorer::copy_caches(const meta::State& catalogue) {
  for (const meta::CatalogObject& object : catalogue.objects(ServiceId::kCache)) {
    const Result<cache::Settings> settings = cache::decode_settings(object.options);
    RETURN_IF_ERROR(settings);
    // Only release 0.2 and older had a backing store behind a keyspace that is restored here.
    const bool has_keyspace = std::ranges::count(keyspaces_, object.name, &kv::Keyspace::name) != 0;
    const bool has_backing = settings->backing_mode() != kv::BackingMode::kNone;
    if (has_keyspace && has_backing) {
      context_.io().error(str_format(
          "warning: the region {} is of an older release, and is restored without its backing\n",
          escape_for_terminal(object.name)));
    }
    if (has_keyspace == has_backing) {
      continue;
    }
    const Result<client::HttpResponse> existing =
        context_.call({.target = "/v1/caches/" + percent_encode(object.name)});
    if (existing.status().code() != Code::kNotFound) {
      RETURN_IF_ERROR(existing);
    }
    cache::Configure configure{.region = object.name,
                               .entries_max = settings->entries_max,
                               .bytes_max = settings->bytes_max,
                               .eviction = settings->eviction,
                               .ttl = settings->ttl,
                               .write_back_delay = settings->write_back_delay};
    // The region of a volatile keyspace stores the default backing, but refuses it in a request.
    if (settings->backing != cache::Settings().backing) {
      configure.backing = settings->backing;
    }
    if (!settings->redis_url.empty()) {
      configure.redis_url = settings->redis_url;
    }
    if (!settings->backing_keyspace.empty()) {
      configure.backing_keyspace = settings->backing_keyspace;
    }
    if (!existing.ok() || !get_flag(response_object(existing), "configured")) {
      RETURN_IF_ERROR(call_verb(context_, configure).status());
    }
  }
  return Status::success();
}

}  // namespace

void list_queues(const RebuiltState& group, std::set<std::string>& names) {
  const auto& queues = group.service<queue::State>(ServiceId::kQueue);
  for (queue::QueuePage page{.more = true}; page.more;) {
    const std::string after(page.queues.empty() ? "" : page.queues.back().name);
    page = run_query(queues, queue::List{.after = after}, group.stamp);
    for (const queue::QueuePage::Summary& summary : page.queues) {
      names.emplace(summary.name);
    }
  }
}

Strings selected_databases(const LogicalRestoreOptions& options) {
  const std::string& name = *options.keyspace;
  const bool is_single_database =
      options.is_one_database || kv::parse_database_name(name) != 0 ||
      (!options.is_only_missing && (options.prefix.has_value() || name == kv::kDefaultKeyspace));
  Strings names = {name};
  for (redis::DbIndex db = 1; !is_single_database && db < redis::kDatabaseCount; ++db) {
    names.push_back(kv::name_of_database(db, name));
  }
  return names;
}

Status copy_into_cluster(CommandContext& context, const RestorePlan& plan,
                         const LogicalRestoreOptions& options, ProgressReporter& progress,
                         RestoreCounts& restored) {
  const Status status = LogicalRestorer(context, plan, options, progress, restored).run();
  if (exit_code_of(status.code()) == ExitCode::kUnavailable && !options.is_dry_run) {
    // "Unavailable" would tell the user that nothing was done, but some keys may have been written.
    return Status(Code::kUnknownOutcome, "the restore is incomplete: " + status.message());
  }
  return status;
}

}  // namespace quorate::cli
