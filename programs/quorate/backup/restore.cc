// SPDX-License-Identifier: Apache-2.0
#include "programs/quorate/backup/restore.h"

#include <boost/json/object.hpp>
#include <boost/json/serialize.hpp>

#include <algorithm>
#include <map>
#include <optional>
#include <set>
#include <string>

#include "base/limits.h"
#include "base/text.h"
#include "cli/requests.h"
#include "cli/session.h"
#include "cli/table.h"
#include "kv/api/cli_copy.h"
#include "kv/api/cli_upload.h"
#include "kv/keyspaces.h"
#include "programs/quorate/backup/cluster_copy.h"
#include "programs/quorate/backup/plan.h"
#include "programs/quorate/backup/queue_copy.h"
#include "programs/quorate/backup/settings_copy.h"
#include "redis/collection.h"
#include "redis/store.h"
#include "state/table.h"

namespace quorate::cli {

// Collections: restores lists, sets, sorted sets, hashes and streams, as well as the functions,
// scripts and Redis settings of keyspaces.
//
// A backup stores a collection in the internal format of redis/store.h: a "head" with its metadata,
// and "rows" with its elements, in any order. The ids that link them are valid only in the original
// group, so they cannot be copied as they are. This class assembles the collections in memory,
// reads them with Redis commands, and rebuilds them in the cluster with ordinary write commands.

class Collections {
 public:
  // If `then` (milliseconds since 1970) is given, keys get the TTL that they had left at that time.
  // Otherwise they keep their original expiry times.
  explicit Collections(std::optional<uint64_t> then) : then_(then) {}

  // Must be called with every entry of Plan::replay(), in order.
  void add_entry(uint64_t group, uint64_t keyspace, const boost::json::object& entry);

  struct Wishes {
    std::string prefix = {};
    bool keeps_existing = false;
  };
  struct Count {
    uint64_t keys = 0;
    uint64_t kept = 0;   // keys that were skipped because the cluster already has them
    uint64_t ended = 0;  // keys that were skipped because they have expired
    // The number of keys that the cluster rejected, and the error for the first of them. A rejected
    // key does not stop the restore.
    uint64_t failed = 0;
    std::string first_failure = {};
  };
  // These two functions restore from the backup's keyspace with the id `keyspace` into the
  // cluster's keyspace `name`: the first the collections, the second the scripts, functions and
  // settings.
  [[nodiscard]] Status restore_keys(Session& session, uint64_t keyspace, const std::string& name,
                                    const Wishes& wishes, Count& count);
  [[nodiscard]] Status restore_meta_rows(Session& session, uint64_t keyspace,
                                         const std::string& name);

 private:
  struct Stored {
    redis::Type type;
    std::string head;
    Stamp expires;
  };
  struct Group {
    state::Table rows;
    std::map<uint64_t, std::map<std::string, Stored, std::less<>>> heads;  // by keyspace and key
  };
  class Image;

  const std::optional<uint64_t> then_;
  std::map<uint64_t, Group> groups_;
};

namespace {

bool has_all_rows(const state::Table& rows, std::string_view stored) {
  redis::Head head;
  return redis::parse_head(stored, head) && redis::has_all_rows(rows, head);
}

}  // namespace

// A read-only, in-memory view of the collections that one keyspace had in one group. It executes
// Redis commands locally, so that read_keys() can read it like a remote server.
class Collections::Image final : public redis::View, public Peer {
 public:
  Image(Group& group, uint64_t keyspace)
      : rows_(group.rows), heads_(group.heads[keyspace]), keyspace_(keyspace) {}

  Result<std::vector<ReplyTree>> run(const std::vector<Strings>& commands) override {
    const redis::Access access;
    redis::Session session{.view = *this, .access = access, .now = now};
    std::vector<ReplyTree> replies;
    for (const Strings& command : commands) {
      std::string bytes;
      redis::Reply reply(bytes, 2);
      (void)redis::execute(session, std::vector<std::string_view>(command.begin(), command.end()),
                           reply);
      std::string_view rest = bytes;
      if (!kv::take_reply(rest, replies.emplace_back())) {
        return Status(Code::kInternal, command.front() + " cannot read a backup");
      }
    }
    return replies;
  }

  [[nodiscard]] redis::Key find(redis::Address at, bool) const override {
    const auto found = heads_.find(at.key);
    if (found == heads_.end() || found->second.expires <= now) {
      return {};
    }
    return {true, found->second.type, found->second.head, found->second.expires};
  }
  [[nodiscard]] const state::Table& table() const override { return rows_; }
  [[nodiscard]] std::string keys_prefix(redis::Db) const override { return "none"; }
  [[nodiscard]] uint32_t keyspace() const override { return static_cast<uint32_t>(keyspace_); }
  [[nodiscard]] uint64_t revision() const override { return 0; }
  [[nodiscard]] bool has_listeners() const override { return false; }

  const Stamp now = Stamp::from_millis(static_cast<int64_t>(now_millis()));

 private:
  const state::Table& rows_;
  const std::map<std::string, Stored, std::less<>>& heads_;
  const uint64_t keyspace_;
};

void Collections::add_entry(uint64_t group, uint64_t keyspace, const boost::json::object& entry) {
  Group& into = groups_[group];
  if (is_row(entry)) {
    const std::string row = get_bytes(entry, "row").substr(0, state::Table::kKeyBytesMax);
    if (entry.contains("gone")) {
      (void)into.rows.erase(row);
    } else {
      into.rows.put(row, get_bytes(entry, "value"));
    }
    return;
  }
  const std::optional<redis::Type> type = kv::type_named(get_bytes(entry, "key_type"));
  if (!type.has_value()) {
    into.heads[keyspace].erase(get_bytes(entry, "key"));
    return;
  }
  Stored stored{*type, get_bytes(entry, "head"), Stamp::never()};
  if (uint64_t end = get_number(entry, "expires_at_ms"); end != 0) {
    if (then_.has_value()) {
      end = end <= *then_ ? 1
                          : now_millis() + std::min<uint64_t>(end - *then_, limits::kTtlMillisMax);
    }
    stored.expires = Stamp::from_millis(static_cast<int64_t>(end));
  }
  into.heads[keyspace][get_bytes(entry, "key")] = std::move(stored);
}

Status Collections::restore_keys(Session& session, uint64_t keyspace, const std::string& name,
                                 const Wishes& wishes, Count& count) {
  KeyspacePeer target(session, name);
  for (auto& [number, group] : groups_) {
    Image image(group, keyspace);
    Strings keys;
    for (const auto& [key, stored] : group.heads[keyspace]) {
      if (key.starts_with(wishes.prefix)) {
        if (stored.expires <= image.now) {
          ++count.ended;
        } else {
          keys.push_back(key);
        }
        if (stored.expires > image.now && !has_all_rows(group.rows, stored.head)) {
          return Status(Code::kCorrupted, "the backup lacks elements of the key " + shown(key));
        }
      }
    }
    const Result<Strings> kept = existing_keys(target, wishes.keeps_existing ? keys : Strings());
    RETURN_IF_ERROR(kept);
    count.kept += std::erase_if(keys, [&](const std::string& key) {
      return std::binary_search(kept->begin(), kept->end(), key);
    });
    KeyWriter writer(target);
    RETURN_IF_ERROR(read_keys(image, keys, writer));
    RETURN_IF_ERROR(writer.finish());
    count.keys += keys.size() - writer.failures.size();
    if (const auto first = writer.failures.begin(); count.failed == 0 && !writer.failures.empty()) {
      count.first_failure = shown(first->first) + " in " + name + ": " + first->second;
    }
    count.failed += writer.failures.size();
  }
  return Status::success();
}

// Restores the Redis settings, scripts and functions of a keyspace. Each group of the keyspace has
// a copy of them, so the commands are deduplicated in a set. Scripts that were only cached by EVAL
// are skipped, because restoring them with SCRIPT LOAD would exempt them from eviction.
Status Collections::restore_meta_rows(Session& session, uint64_t keyspace,
                                      const std::string& name) {
  const std::string meta_prefix = redis::meta_rows_prefix(static_cast<uint32_t>(keyspace));
  const std::string settings = meta_prefix + static_cast<char>(redis::MetaRows::kSettings);
  const std::string scripts = meta_prefix + static_cast<char>(redis::MetaRows::kScripts) + 's';
  // A stored script begins with an age, which is 0 if it came from SCRIPT LOAD (redis/scripts.cc).
  const std::string no_age(sizeof(uint64_t), '\0');
  std::set<Strings> commands;
  for (auto& [number, group] : groups_) {
    for (auto at = group.rows.at_or_after(meta_prefix);
         at.valid() && at.key().starts_with(meta_prefix); at.next()) {
      if (at.key().starts_with(settings)) {
        commands.insert({"CONFIG", "SET", std::string(at.key().substr(settings.size())),
                         std::string(at.record())});
      } else if (at.key().starts_with(scripts) && at.record().starts_with(no_age)) {
        commands.insert({"SCRIPT", "LOAD", std::string(at.record().substr(no_age.size()))});
      }
    }
    Image image(group, keyspace);
    const auto libraries = libraries_of(image);
    RETURN_IF_ERROR(libraries);
    for (const auto& [library, code] : *libraries) {
      commands.insert({"FUNCTION", "LOAD", "REPLACE", code});
    }
  }
  KeyspacePeer target(session, name);
  for (const Strings& command : commands) {
    RETURN_IF_ERROR(target.ask(command));
  }
  return Status::success();
}

namespace {

namespace json = boost::json;
using client::Answer;

// Buffers entries and uploads them in batches. Only the latest entry of each key is buffered, so a
// key that changes many times is sent once per batch. Batches are sent one after the other, so a
// later change of a key always overwrites an earlier one.
class Batch {
 public:
  Batch(Session& session, std::map<uint64_t, std::string> names, std::optional<uint64_t> then)
      : session_(session), names_(std::move(names)), then_(then) {}

  Status add(uint64_t keyspace, const json::object& entry) {
    const auto name = names_.find(keyspace);
    if (name == names_.end()) {
      return Status::success();  // the keyspace was dropped during the backup
    }
    bytes_ += get_bytes(entry, "value").size() + kOverheadBytes;
    entries_[{keyspace, get_bytes(entry, "key")}] = entry;
    return bytes_ < kBytesMax && entries_.size() < kEntriesMax ? Status::success() : send();
  }

  Status send() {
    std::map<uint64_t, Upload> uploads;
    for (const auto& [place, entry] : entries_) {
      const auto upload =
          uploads.try_emplace(place.first, session_, names_.at(place.first), then_).first;
      RETURN_IF_ERROR(upload->second.add(entry));
    }
    for (auto& [id, upload] : uploads) {
      RETURN_IF_ERROR(upload.finish());
      stored_ += upload.stored();
    }
    entries_.clear();
    bytes_ = 0;
    return Status::success();
  }

  [[nodiscard]] uint64_t stored() const { return stored_; }

 private:
  static constexpr size_t kBytesMax = 8 * 1024 * 1024;
  static constexpr size_t kEntriesMax = limits::kBatchItemsMax;
  static constexpr size_t kOverheadBytes = 128;

  Session& session_;
  const std::map<uint64_t, std::string> names_;
  const std::optional<uint64_t> then_;
  std::map<PlacedKey, json::object> entries_;
  size_t bytes_ = 0;
  uint64_t stored_ = 0;
};

Status not_empty(const std::string& what) {
  return Status(Code::kPreconditionFailed,
                what +
                    " is not empty. To recover some keys, select them with --prefix; --force "
                    "overwrites the values of all keys in the backup");
}

Status check_fresh(Session& session, const std::optional<std::string>& keyspace) {
  if (keyspace.has_value()) {
    const Result<json::object> there =
        ask(session, {.target = "/v1/keyspaces/" + percent_encode(*keyspace)});
    if (there.status().code() == Code::kNotFound) {
      return Status::success();
    }
    RETURN_IF_ERROR(there);
    return get_number(*there, "keys") == 0 ? Status::success() : not_empty("the keyspace");
  }
  uint64_t keys = 0;
  for (uint32_t db = 0; db < redis::kDatabases; ++db) {
    const Result<json::object> stats =
        ask(session, {.target = "/v1/kv:stats?keyspace=" + kv::name_of_database(db)});
    RETURN_IF_ERROR(stats);
    keys += get_number(*stats, "keys");
  }
  const Result<std::vector<json::object>> keyspaces = keyspaces_of(session);
  const Result<json::object> queues = ask(session, {.target = "/v1/queues?limit=1"});
  RETURN_IF_ERROR(keyspaces);
  RETURN_IF_ERROR(queues);
  const bool is_fresh = keys == 0 && keyspaces->size() == 1 && get_list(*queues, "queues").empty();
  return is_fresh ? Status::success() : not_empty("the cluster");
}

Status change_keyspace(Session& session, const std::string& name, const json::object& settings) {
  return session
      .write({.method = "PUT",
              .target = "/v1/keyspaces/" + percent_encode(name),
              .body = json::serialize(settings)})
      .status();
}

// The keyspaces of a restore. `names` maps their ids in the backup to their names. `quotas` are the
// limits to set after all keys have been restored.
struct Keyspaces {
  std::map<uint64_t, std::string> names;
  std::vector<std::pair<std::string, json::object>> quotas;
};

bool has_quota(const json::object& keyspace) {
  return get_number(keyspace, "keys_max") + get_number(keyspace, "bytes_max") != 0;
}

// Creates one keyspace of the backup, without its quota. The quota is only noted in `made` and set
// later, because the data may exceed it, at least while changes are replayed.
//
// A keyspace that already exists keeps its settings, with two exceptions. The keyspace "default"
// always exists, and gets the settings of the backup. A keyspace without a quota gets the quota of
// the backup, because an interrupted restore may have created it.
Status make_keyspace(Session& session, const json::object& keyspace, uint64_t groups,
                     Keyspaces& made) {
  const std::string name = get_bytes(keyspace, "name");
  made.names[get_number(keyspace, "id")] = name;
  if (keyspace.contains("database")) {
    return Status::success();
  }
  json::object settings;
  if (const json::value* const above = keyspace.if_contains("compress_above")) {
    settings["compress_above"] = *above;  // older backups do not have this field
  }
  if (name == "default") {
    const bool is_usual = !settings.empty() &&
                          get_number(settings, "compress_above") == limits::kKvCompressAboveDefault;
    RETURN_IF_ERROR(settings.empty() || is_usual ? Status::success()
                                                 : change_keyspace(session, name, settings));
  } else {
    settings["name"] = name;
    settings["partitions"] = std::min<uint64_t>(get_number(keyspace, "partitions"), groups);
    const Result<Answer> answer = post(session, "/v1/keyspaces", settings);
    if (answer.status().code() == Code::kAlreadyExists) {
      const Result<json::object> there =
          ask(session, {.target = "/v1/keyspaces/" + percent_encode(name)});
      RETURN_IF_ERROR(there);
      if (has_quota(*there)) {
        return Status::success();
      }
    } else {
      RETURN_IF_ERROR(answer);
    }
  }
  if (has_quota(keyspace)) {
    made.quotas.emplace_back(name, json::object{{"keys_max", get_number(keyspace, "keys_max")},
                                                {"bytes_max", get_number(keyspace, "bytes_max")}});
  }
  return Status::success();
}

Result<Keyspaces> make_keyspaces(Session& session, const Plan& plan) {
  const Result<ClusterShape> shape = shape_of(session);
  RETURN_IF_ERROR(shape);
  Keyspaces made;
  for (const json::object& keyspace : plan.keyspaces()) {
    RETURN_IF_ERROR(make_keyspace(session, keyspace, std::max<uint64_t>(shape->groups, 1), made));
  }
  return made;
}

// Creates the indexes. This must run after the keys are restored, because an intermediate state of
// the replay could violate a unique index.
Status make_indexes(Session& session, const Plan& plan,
                    const std::map<uint64_t, std::string>& names) {
  for (const Plan::IndexWish& index : plan.indexes()) {
    const auto name = names.find(index.keyspace);
    if (name == names.end()) {
      continue;
    }
    Target target("/v1/kv:create_index");
    target.add("keyspace", name->second);
    RETURN_IF_ERROR(post(session, target.text(), index.body));
  }
  return Status::success();
}

Result<Plan::Wishes> read_wishes(const Arguments& arguments) {
  Plan::Wishes wishes;
  wishes.keyspace = arguments.value("--keyspace");
  if (arguments.has("--prefix") && !wishes.keyspace.has_value()) {
    wishes.keyspace = "default";
  }
  if (const auto text = arguments.value("--at")) {
    Result<RestorePoint> point = parse_restore_point(*text);
    RETURN_IF_ERROR(point);
    wishes.point = std::move(*point);
  }
  return wishes;
}

std::string cursor_of(const Revisions& revisions) {
  std::string text;
  for (const auto& [group, revision] : revisions) {
    text += (text.empty() ? "" : ",") + std::to_string(group) + ":" + std::to_string(revision);
  }
  return text;
}

struct Restored : Collections::Count {
  RestoredQueues queues = {};
  RestoredSettings settings = {};
};

// Implements --prefix, which recovers lost keys in a cluster that is in use. It never deletes a
// key, and overwrites existing keys only with --force.
Status restore_prefix(Session& session, const Plan& plan, std::optional<uint64_t> then,
                      Restored& restored) {
  const Arguments& arguments = session.arguments();
  const std::string prefix = arguments.value("--prefix").value_or("");
  std::map<std::string, json::object> found;
  Collections collections(then);
  RETURN_IF_ERROR(plan.replay([&](uint64_t group, uint64_t keyspace, const json::object& entry) {
    collections.add_entry(group, keyspace, entry);
    const std::string key = get_bytes(entry, "key");
    if (entry.contains("gone") || entry.contains("key_type") || is_row(entry)) {
      found.erase(key);
    } else if (key.starts_with(prefix)) {
      found[key] = entry;
    }
    return Status::success();
  }));
  Upload upload(session, arguments.value("--keyspace").value_or(""), then);
  upload.leave_ended();
  if (!arguments.has("--force")) {
    upload.keep_existing();
  }
  Status status;
  for (auto at = found.begin(); at != found.end() && status.ok(); ++at) {
    status = upload.add(at->second);
  }
  status = status.ok() ? upload.finish() : status;
  restored.keys = upload.stored();
  restored.kept = upload.kept();
  restored.ended = upload.ended();
  RETURN_IF_ERROR(status);
  const json::object keyspace = plan.keyspaces().at(0);
  RETURN_IF_ERROR(collections.restore_keys(session, get_number(keyspace, "id"),
                                           get_bytes(keyspace, "name"),
                                           {prefix, !arguments.has("--force")}, restored));
  return restored.keys + restored.kept + restored.ended + restored.failed > 0
             ? Status::success()
             : Status(Code::kNotFound, "no key began with '" + prefix + "' at that moment in " +
                                           get_bytes(keyspace, "name") +
                                           "; --keyspace chooses another keyspace, or db1 to db15");
}

// Restores all keys. Strings are uploaded while the files are read. Collections are uploaded at the
// end, when all their elements are known. Until then the key of a collection is sent as a deletion,
// which removes any earlier string with that name.
Status restore_keys(Session& session, const Plan& plan,
                    const std::map<uint64_t, std::string>& names, std::optional<uint64_t> then,
                    Restored& restored) {
  Batch batch(session, names, then);
  Collections collections(then);
  Status status = plan.replay([&](uint64_t group, uint64_t keyspace, const json::object& entry) {
    collections.add_entry(group, keyspace, entry);
    if (!entry.contains("key_type")) {
      return is_row(entry) ? Status::success() : batch.add(keyspace, entry);
    }
    json::object gone = {{"gone", true}};
    put_bytes(gone, "key", get_bytes(entry, "key"));
    return batch.add(keyspace, gone);
  });
  status = status.ok() ? batch.send() : status;
  restored.keys = batch.stored();
  RETURN_IF_ERROR(status);
  Collections::Count count;
  for (const auto& [id, name] : names) {
    RETURN_IF_ERROR(collections.restore_keys(session, id, name, {}, count));
    restored.keys += std::exchange(count.keys, 0);
    restored.failed = count.failed;
    restored.first_failure = count.first_failure;
    RETURN_IF_ERROR(collections.restore_meta_rows(session, id, name));
  }
  return Status::success();
}

Status carry_out(Session& session, const Plan& plan, const RestorePoint& point,
                 Restored& restored) {
  const Arguments& arguments = session.arguments();
  const std::optional<uint64_t> then = arguments.has("--shift-ends")
                                           ? std::optional(point.at_ms.value_or(plan.to_ms()))
                                           : std::nullopt;
  if (arguments.has("--prefix")) {
    return restore_prefix(session, plan, then, restored);
  }
  if (!arguments.has("--force")) {
    RETURN_IF_ERROR(check_fresh(session, arguments.value("--keyspace")));
  }
  const Result<Keyspaces> keyspaces = make_keyspaces(session, plan);
  RETURN_IF_ERROR(keyspaces);
  RETURN_IF_ERROR(restore_keys(session, plan, keyspaces->names, then, restored));
  for (const auto& [name, quota] : keyspaces->quotas) {
    RETURN_IF_ERROR(change_keyspace(session, name, quota));
  }
  RETURN_IF_ERROR(make_indexes(session, plan, keyspaces->names));
  if (arguments.has("--keyspace")) {
    return Status::success();
  }
  if (!arguments.has("--no-queues")) {
    RETURN_IF_ERROR(restore_queues(session, plan.base().path, then, restored.queues));
  }
  std::set<std::string> names;
  for (const auto& [id, name] : keyspaces->names) {
    names.insert(name);
  }
  return restore_settings(session, plan.base().path, names, restored.settings);
}

// Returns the time that the restored data represents. A backup copies its groups one after the
// other, so this is a range, unless later changes from an archive brought all groups to the same
// time. A range of less than a second is shown as a single time.
std::string time_range_of(const Plan& plan) {
  uint64_t first = plan.to_ms();
  for (const auto& [group, at_ms] : plan.base().times) {
    first = plan.to_ms() > plan.base().end_ms || at_ms == 0 ? first : std::min(first, at_ms);
  }
  const bool is_one_instant = plan.to_ms() - first < 1'000;
  return is_one_instant ? time_text(first) : time_text(first) + " to " + time_text(plan.to_ms());
}

// Returns the summary that a restore prints. An archive records changes of keys but not of queues,
// so the queues may be older than the keys; the summary then gives their time separately.
std::string describe(const Plan& plan, const Restored& restored) {
  std::string text = "ok, " + std::to_string(restored.keys) + " stored";
  text += restored.kept == 0 ? "" : ", " + std::to_string(restored.kept) + " exist and were kept";
  text += restored.ended == 0 ? "" : ", " + std::to_string(restored.ended) + " have expired since";
  text += plan.to_ms() == 0 ? "" : ", as of " + time_range_of(plan);
  text += ", revisions " + cursor_of(plan.through());
  const bool are_older = restored.queues.queues > 0 && plan.base().end_ms < plan.to_ms();
  text += describe_queues(restored.queues.queues, restored.queues.messages);
  text += are_older ? " as of " + time_text(plan.base().end_ms) : "";
  text += restored.settings.made.text();
  const std::string kept = restored.settings.kept.text(", kept ");
  text += kept.empty() ? "\n" : kept + " that existed\n";
  return text + (restored.settings.made.jobs == 0
                     ? ""
                     : "Stream jobs do not run until you call 'quorate stream resume JOB'.\n");
}

}  // namespace

std::string describe_queues(uint64_t queues, uint64_t messages) {
  const auto counted = [](uint64_t count, const char* noun) {
    return std::to_string(count) + " " + noun + (count == 1 ? "" : "s");
  };
  return queues == 0 ? ""
                     : ", " + counted(queues, "queue") + " with " + counted(messages, "message");
}

Exit restore(Session& session) {
  const Result<Plan::Wishes> wishes = read_wishes(session.arguments());
  if (!wishes.ok()) {
    return session.usage_error(wishes.status().message());
  }
  const Result<Plan> plan = Plan::make(session.arguments().words[0], *wishes);
  if (!plan.ok()) {
    return session.fail_input(plan.status());
  }
  Restored restored;
  Status status = carry_out(session, *plan, wishes->point, restored);
  if (status.ok() && restored.failed != 0) {
    status = Status(Code::kPreconditionFailed,
                    std::to_string(restored.failed) +
                        " key(s) could not be restored, all others were; the first is " +
                        restored.first_failure);
  }
  if (!status.ok()) {
    session.tell_done("stored", restored.keys);
    return session.fail(status);
  }
  json::object said = {{"stored", restored.keys},          {"kept", restored.kept},
                       {"as_of_ms", plan->to_ms()},        {"cursor", cursor_of(plan->through())},
                       {"queues", restored.queues.queues}, {"messages", restored.queues.messages}};
  restored.settings.made.write(said);
  session.print(session.json() ? json::serialize(said) + "\n" : describe(*plan, restored));
  return Exit::kDone;
}

}  // namespace quorate::cli
