// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/connectors/cluster/table_version_guard.h"

#include <algorithm>
#include <random>

#include "base/codec.h"
#include "base/crc.h"
#include "base/format.h"
#include "base/hash.h"
#include "base/text.h"
#include "programs/stream/connectors/kafka/client.h"
#include "programs/stream/connectors/names.h"
#include "programs/stream/connectors/options.h"
#include "programs/stream/connectors/sink.h"

namespace quorate::stream {
namespace {

constexpr const char* kVersionMarksKey = "stream/mark/tables";
constexpr const char* kAcceptedMark = "accept";
// A mark is a number that identifies the version of a table's contents (see table_version_guard.h).
// This is the mark of a table that a job has claimed but has not written to yet.
constexpr const char* kInitialVersionMark = "00000000000000000000";
// The maximum number of iterations in claim(). It normally needs two, one to write and one to
// verify, and more only if other jobs are claiming the same tables concurrently.
constexpr int kClaimRoundsMax = 8;

// An atomic compare-and-set on several hash fields. ARGV has triples of field, expected value and
// new value. If any field has an unexpected value, the script changes nothing and returns 0. It
// also accepts fields that already have their new value, so it is safe to retry.
constexpr const char* kCompareAndSetScript = R"lua(-- quorate stream job
for i = 1, #ARGV, 3 do
  local value = redis.call('HGET', KEYS[1], ARGV[i]) or ''
  if value ~= ARGV[i + 1] and value ~= ARGV[i + 2] then return 0 end
end
for i = 1, #ARGV, 3 do
  if ARGV[i + 2] == '' then redis.call('HDEL', KEYS[1], ARGV[i])
  else redis.call('HSET', KEYS[1], ARGV[i], ARGV[i + 2]) end
end
return 1
)lua";

// Returns a new version number (mark) for a table. Setting the top two bits makes every random mark
// 20 digits long. Replacing a mark then needs no extra space, and works even if the keyspace is
// full.
std::string random_version() {
  std::random_device random;
  return std::to_string(uint64_t{random()} << 32 | random() | uint64_t{3} << 62);
}

// These return the first and the second word of a string such as "MARK OWNER", which is how a
// table's version and owning job are stored.
std::string first_word(const std::string& text) { return text.substr(0, text.find(' ')); }
std::string second_word(const std::string& text) { return text.substr(text.find(' ') + 1); }

// Returns a string that identifies where a table's data is stored, such as "kafka/TOPIC". For
// strings, hashes and sorted sets, it is "keys/KEY/TABLE" or "keys/PREFIX*/TABLE".
std::string destination_of(const kernel::ConnectorTable& table) {
  if (has_keyed_rows(table)) {
    const KeyRange keys = key_range_of(table);
    return "keys/" + percent_encode(keys.prefix) + (keys.is_one_key ? "/" : "*/") +
           percent_encode(table.name);
  }
  const std::string prefix = option(table, "connector") + "/";
  if (is_in_kafka(table)) {
    return prefix + percent_encode(kafka::topic_of(table));
  }
  if (is_in_cluster(table)) {
    return prefix + percent_encode(name_in_cluster(table));
  }
  return prefix + percent_encode(option(table, "path"));
}

// Returns the field of a mark without the names of its job and its table.
std::string place_of(const std::string& field) {
  if (field.starts_with("job/")) {
    return field.substr(field.find('/', field.find('/', 4) + 1));
  }
  return field.starts_with("keys/") ? field.substr(0, field.rfind('/')) : field;
}

// Returns true if the Redis keys of `outer` include all those of `inner`. Both are results of
// destination_of(), such as "keys/PREFIX*/TABLE".
bool includes_keys(const std::string& outer, const std::string& inner) {
  return outer.starts_with("keys/") &&
         inner.starts_with(outer.substr(0, std::min(outer.find('*'), outer.rfind('/') + 1)));
}

// Returns the table's name and a checksum of its destination, key and columns. A query that emits
// updates writes only the rows that change, and relies on its earlier rows still being in the
// table. It can therefore resume from a checkpoint only if the returned string is unchanged.
std::string identity_of_updated_table(const kernel::ConnectorTable& table) {
  std::string layout = destination_of(table) + "\n" + key_expression(table);
  for (const char* name : {"connector", "keyspace", "score", "value"}) {
    layout += "\n" + option(table, name);
  }
  for (const kernel::ColumnSpec& column : table.columns) {
    layout += "\n" + column.name;
  }
  return percent_encode(table.name) + " " + std::to_string(crc32c(layout));
}

// Returns one existing key of the range, or "".
Result<std::string> find_key_in(Client& client, const KeyRange& keys) {
  if (keys.is_one_key) {
    const auto count = client.read({"EXISTS", keys.prefix}).wait();
    RETURN_IF_ERROR(count);
    return count->integer == 0 ? std::string() : keys.prefix;
  }
  ScanOptions options = {.keys_only = true};
  if (!keys.prefix.empty()) {
    options.prefix = keys.prefix;
  }
  do {
    const auto page = client.scan(options).wait();
    RETURN_IF_ERROR(page);
    for (const auto& item : page->items) {
      if (item.key != kVersionMarksKey) {
        return item.key;
      }
    }
    options.resume = page->resume;
  } while (options.resume);
  return std::string();
}

// fence_off() needs a write that changes nothing, so it deletes a key that does not exist. Returns
// a key that no job creates, and whose hash slot is in the range.
std::string unused_key_in(int64_t first_slot, int64_t last_slot) {
  for (uint64_t number = 0;; ++number) {
    std::string key = kVersionMarksKey + std::to_string(number);
    if (const int64_t slot = slot_of(key); slot >= first_slot && slot <= last_slot) {
      return key;
    }
  }
}

// A user can override a failed check by editing the hash that stores the tables' versions and
// owners. Returns the HSET command for that, for use in an error message.
std::string override_command(const std::string& keyspace, const std::string& field,
                             const std::string& value) {
  return std::string("`HSET ") + kVersionMarksKey + " " + field + " " + value + "`" +
         (keyspace.empty() ? "" : " in the keyspace " + keyspace);
}

Status version_error(const std::string& table, const Status& status) {
  if (status.code() == Code::kResourceExhausted || status.code() == Code::kQuotaExceeded) {
    return Status(
        Code::kQuotaExceeded,
        str_format("the keys of table {} have no room: {}. The job continues when there is room",
                   table, status.message()));
  }
  return status.with_message(
      str_format("table {} needs the key {}: {}", table, kVersionMarksKey, status.message()));
}

}  // namespace

KeyRange key_range_of(const kernel::ConnectorTable& table) {
  const std::string key = option(table, "key");
  if (key.empty()) {
    if (option(table, "connector") == "sorted_set") {
      return KeyRange{table.name, true};
    }
    return KeyRange{table.name + ":"};
  }
  const size_t open = key.find('\'');
  const size_t close = key.find('\'', open + 1);
  if (close == std::string::npos) {
    return {};
  }
  // If the key expression begins with a string literal, all keys of the table have that prefix.
  // `normalized` is the expression without spaces, and with its first literal reduced to one quote:
  // "'user:' || id" gives "'||id".
  std::string normalized = lower_case(key.substr(0, open) + key.substr(close));
  std::erase_if(normalized, [](char letter) { return letter == ' ' || letter == '\n'; });
  const bool is_prefix =
      normalized == "'" || normalized.starts_with("'||") || normalized.starts_with("concat(',");
  if (!is_prefix) {
    return KeyRange{};
  }
  return KeyRange{key.substr(open + 1, close - open - 1), normalized == "'"};
}

TableVersionGuard::TableVersionGuard(ClientOf client_of, const Assignment* assignment)
    : client_of_(std::move(client_of)),
      assignment_(assignment),
      job_prefix_(assignment == nullptr ? std::string()
                                        : percent_encode(assignment->worker.pool) + "/" +
                                              percent_encode(assignment->job) + "/"),
      owner_(assignment == nullptr ? random_version()
                                   : job_prefix_ + std::to_string(assignment->submitted_at_ms)) {}

Status TableVersionGuard::open(const std::vector<kernel::Statement>& statements,
                               std::string_view saved, bool accepts_edits) {
  std::map<std::string, const kernel::ConnectorTable*> tables;
  for (const kernel::Statement& statement : statements) {
    if (statement.kind == kernel::Statement::Kind::kTable) {
      tables[statement.table.name] = &statement.table;
    }
    if (statement.kind != kernel::Statement::Kind::kQuery) {
      continue;
    }
    if (tables.contains(statement.target)) {
      add_sink(*tables.at(statement.target), statement.plan.is_updating());
    }
    for (const kernel::PlanNode& node : statement.plan.nodes) {
      if (!job_prefix_.empty() && tables.contains(node.table) &&
          option(*tables.at(node.table), "connector") == "queue") {
        const std::string identity = "read/" + destination_of(*tables.at(node.table));
        add(*tables.at(node.table), "job/" + job_prefix_ + identity, identity).is_source = true;
      }
    }
  }
  return restore(saved, accepts_edits);
}

// A version mark lets a job detect that its state does not match a sink's contents. This function
// decides which mark, if any, a sink gets:
//   - A sink whose rows are updated by key must have only one writer, so all jobs share one mark.
//   - A sink that is appended to may have several writers, so each job has its own mark.
//   - Other sinks need no mark, because a replay does no harm: a replayed row overwrites its own
//     key, and a single output file is first truncated to its size at the checkpoint.
// Flink does not truncate files, so a job that runs on Flink treats every file as appended to.
void TableVersionGuard::add_sink(const kernel::ConnectorTable& table, bool is_updating) {
  const std::string destination = destination_of(table);
  const std::string identity = is_updating ? identity_of_updated_table(table) : destination;
  const bool is_in_flink = assignment_ != nullptr && !assignment_->runner.empty();
  bool appends = false;
  if (is_in_kafka(table)) {
    appends = option(table, "delivery") != "at_least_once";
  } else if (is_in_cluster(table)) {
    appends = !has_keyed_rows(table);
  } else {
    appends = table.rotation_period > 0 || is_in_flink;
  }
  if (is_updating && has_keyed_rows(table)) {
    add(table, destination, identity).keys = key_range_of(table);
  } else if (is_updating && is_in_kafka(table) && !key_expression(table).empty()) {
    add(table, destination, identity);
  } else if (appends && !job_prefix_.empty()) {
    add(table, "job/" + job_prefix_ + destination, identity);
  }
}

TableVersionGuard::VersionMark& TableVersionGuard::add(const kernel::ConnectorTable& table,
                                                       const std::string& field,
                                                       const std::string& identity) {
  const VersionMark added{.keyspace = option(table, "keyspace"),
                          .field = field,
                          .table_identity = identity,
                          .current_mark = kInitialVersionMark,
                          .next_mark = kInitialVersionMark};
  VersionMark& version =
      versions_.try_emplace(std::pair(added.keyspace, field), added).first->second;
  version.tables.insert(table.name);
  return version;
}

// Loads the tables' version marks from a checkpoint. With --from, the checkpoint comes from another
// job, and only one of the two jobs may continue from it. This job therefore updates the other
// job's marks along with its own. The other job then finds a mismatch if it tries to resume.
Status TableVersionGuard::restore(std::string_view saved, bool accepts_edits) {
  const auto declared = versions_;
  Reader reader(saved);
  while (reader.ok() && reader.remaining() > 0) {
    VersionMark version{.is_restored = true};
    for (std::string* text : {&version.keyspace, &version.field, &version.table_identity,
                              &version.current_mark, &version.next_mark}) {
      *text = reader.bytes();
    }
    for (const auto& [name, declared_version] : declared) {
      const bool is_edited = accepts_edits && place_of(name.second) == place_of(version.field) &&
                             !saved.contains(declared_version.table_identity);
      const bool is_same = declared_version.table_identity == version.table_identity;
      if ((is_same || is_edited) && declared_version.keyspace == version.keyspace) {
        if (declared_version.keys) {
          versions_.erase(name);  // a renamed table keeps the field of its first name
        }
        VersionMark& restored = versions_[std::pair(version.keyspace, version.field)] = version;
        restored.tables = declared_version.tables;
        restored.keys = declared_version.keys;
        restored.table_identity = declared_version.table_identity;
      } else if (!accepts_edits && !is_same &&
                 first_word(declared_version.table_identity) ==
                     first_word(version.table_identity)) {
        return Status(
            Code::kPreconditionFailed,
            str_format(
                "the table {} has changed its destination, key or values since the checkpoint, so "
                "its earlier rows would be missing or stale. Undo the change, or empty the sinks "
                "and submit the script under a new name, without --from",
                *declared_version.tables.begin()));
      }
    }
  }
  if (!reader.ok()) {
    return Status(Code::kCorrupted, "the checkpoint is damaged");
  }
  return Status::success();
}

void TableVersionGuard::choose_next_mark(const std::string& table, uint64_t value) {
  for (auto& [name, version] : versions_) {
    if (version.tables.contains(table)) {
      if (value != 0) {
        version.next_mark = std::to_string(value);
      } else {
        version.next_mark = random_version();
      }
    }
  }
}

std::string TableVersionGuard::save() const {
  std::string bytes;
  for (const auto& [name, version] : versions_) {
    for (const std::string* text : {&version.keyspace, &version.field, &version.table_identity,
                                    &version.current_mark, &version.next_mark}) {
      Writer(bytes).bytes(*text);
    }
  }
  return bytes;
}

Status TableVersionGuard::publish() {
  Changes changes;
  for (const auto& [name, version] : versions_) {
    if (version.current_mark != version.next_mark) {
      changes[version.keyspace][version.field] = {version.current_mark + " " + owner_,
                                                  version.next_mark + " " + owner_};
    }
  }
  const Result<bool> is_written = has_claimed_ ? write(changes) : Result<bool>(false);
  RETURN_IF_ERROR(is_written);
  if (!*is_written) {
    RETURN_IF_ERROR(claim());
  }
  for (auto& [name, version] : versions_) {
    version.current_mark = version.next_mark;
  }
  has_claimed_ = true;
  return Status::success();
}

// Makes this job the owner of its tables. Each iteration reads the tables' version marks and
// owners, and writes those that need to change. The claim succeeds once a read finds all of them as
// wanted. That last read detects another job that claims overlapping keys concurrently.
Status TableVersionGuard::claim() {
  const auto client = client_of_("");
  RETURN_IF_ERROR(client);
  for (int round = 0; round < kClaimRoundsMax; ++round) {
    const auto changes = plan_claim();
    if (!changes.ok() || changes->empty()) {
      return changes.status();
    }
    // Check that this process still owns the job. A stale process must not take the tables back
    // from the one that has replaced it.
    if (!job_prefix_.empty()) {
      RETURN_IF_ERROR(check_assignment(**client, *assignment_));
    }
    RETURN_IF_ERROR(write(*changes));
  }
  return Status(Code::kUnavailable,
                "cannot claim this job's tables: other jobs are starting with the same tables");
}

Result<TableVersionGuard::Changes> TableVersionGuard::plan_claim() {
  Changes changes;
  std::string mismatches;
  for (auto& [name, version] : versions_) {
    const auto fields = read_fields(version);
    RETURN_IF_ERROR(fields);
    // A job that starts without a checkpoint has no state that a source queue could contradict. So
    // the job adopts the queue's current version mark instead of checking it.
    if (const std::string current = first_word(fields->at(version.field));
        version.is_source && !has_claimed_ && !current.empty() && current != kAcceptedMark) {
      version.current_mark = version.next_mark = current;
    }
    for (const auto& [field, value] : *fields) {
      RETURN_IF_ERROR(check_owner(version, field, value));
      // We are about to overwrite keys of any table that overlaps with ours. Delete the version
      // marks of such tables, so that the jobs that wrote them cannot resume.
      std::string desired_value;
      if (field == version.field) {
        desired_value = version.next_mark + " " + owner_;
      }
      if (value != desired_value) {
        changes[version.keyspace][field] = {value, desired_value};
      }
    }
    const auto mismatch = find_mismatch(version, *fields);
    RETURN_IF_ERROR(mismatch);
    if (!mismatch->empty()) {
      mismatches += str_format("\n  table {}: {}: {}", *version.tables.begin(), *mismatch,
                               override_command(version.keyspace, version.field, kAcceptedMark));
    }
  }
  if (mismatches.empty()) {
    return changes;
  }
  return Status(Code::kPreconditionFailed,
                "the state of this job does not match its tables, so rows could be repeated, stale "
                "or missing.\nTo start over, empty the sinks, run the commands below, remove the "
                "job, and start it without state (no --from).\nTo accept the tables as they are, "
                "run only the commands, and resume the job." +
                    mismatches);
}

// Each keyspace is updated atomically, and all jobs update the keyspaces in the same order. So if
// two jobs claim the same tables concurrently, one of them gets all the tables.
Result<bool> TableVersionGuard::write(const Changes& changes) {
  for (const auto& [keyspace, fields] : changes) {
    std::vector<std::string> args = {"EVAL", kCompareAndSetScript, "1", kVersionMarksKey};
    for (const auto& [field, values] : fields) {
      args.insert(args.end(), {field, values.first, values.second});
    }
    const auto client = client_of_(keyspace);
    RETURN_IF_ERROR(client);
    const auto reply = (*client)->write(args, 3).wait();
    if (!reply.ok()) {
      return version_error(*versions_.lower_bound({keyspace, ""})->second.tables.begin(),
                           reply.status());
    }
    if (reply->integer == 0) {
      return false;
    }
  }
  return true;
}

Result<TableVersionGuard::Fields> TableVersionGuard::read_fields(const VersionMark& version) const {
  const auto client = client_of_(version.keyspace);
  RETURN_IF_ERROR(client);
  const auto all_fields = (*client)->read({"HGETALL", kVersionMarksKey}).wait();
  if (!all_fields.ok()) {
    return version_error(*version.tables.begin(), all_fields.status());
  }
  Fields fields = {{version.field, ""}};
  for (size_t i = 0; i + 1 < all_fields->items.size(); i += 2) {
    const std::string& field = all_fields->items[i].text;
    const bool overlaps =
        includes_keys(field, version.field) || includes_keys(version.field, field);
    if (field == version.field || (overlaps && !versions_.contains({version.keyspace, field}))) {
      fields[field] = all_fields->items[i + 1].text;
    }
  }
  return fields;
}

// Fails if the table belongs to another job of the cluster, and that job is still active or could
// still write to it. `value` is the table's stored version and owner: "MARK OWNER".
Status TableVersionGuard::check_owner(const VersionMark& version, const std::string& field,
                                      const std::string& value) const {
  const std::string owner = second_word(value);
  const size_t first_slash = owner.find('/');
  const size_t last_slash = owner.rfind('/');
  if (first_slash == last_slash || owner.substr(0, last_slash + 1) == job_prefix_) {
    return Status::success();
  }
  const std::string pool = percent_decode(owner.substr(0, first_slash)).value_or("");
  const std::string name =
      percent_decode(owner.substr(first_slash + 1, last_slash - first_slash - 1)).value_or("");
  const auto client = client_of_("");
  RETURN_IF_ERROR(client);
  const auto job = send_request(**client, verbs::Info{name, pool}).wait();
  const std::string in_use_message = str_format("table {} is in use by the job {} of the pool {}",
                                                *version.tables.begin(), name, pool);
  if (!job.ok() && job.status().code() != Code::kNotFound) {
    return job.status().with_message(
        str_format("{}, whose status is unknown: {}", in_use_message, job.status().message()));
  }
  const bool has_ended = !job.ok() || !is_active(job->job_status.state);
  if (has_ended ||
      std::to_string(job->job_status.submitted_at.millis()) != owner.substr(last_slash + 1)) {
    if (!version.keys) {
      return Status::success();
    }
    if (has_ended && assignment_ != nullptr && assignment_->worker.pool == pool) {
      return fence_off(version, pool, name);
    }
    // A fencing token can block the earlier job's writes only if it is an ended job of our pool. So
    // ask the user to make sure that its workers are gone, and then to clear the table's owner.
    return Status(Code::kPreconditionFailed,
                  str_format("a suspended worker of the earlier job {} of the pool {} could still "
                             "overwrite keys.\nMake sure that no such worker exists, run this "
                             "command, and start or resume this job.\n  table {}: {}",
                             name, pool, *version.tables.begin(),
                             override_command(version.keyspace, field, first_word(value))));
  }
  return Status(
      Code::kPreconditionFailed,
      str_format("{}. To replace that job, cancel it, and submit this script under a new name with "
                 "--from {}{}",
                 in_use_message, name,
                 version.keys ? ". To run both, give their keys different constant prefixes, and "
                                "start without --from"
                              : ""));
}

// Prevents a suspended worker of the ended job `job` from waking up and writing stale rows. This
// function sends each partition a no-op write with the ended job's lock name and our own, newer
// fencing token. The partition then rejects the suspended worker's older token. The ended job can
// still be resumed, because it would get a token that is newer than ours.
// REQUIRES: the job is in our pool, because tokens are ordered only within a pool.
Status TableVersionGuard::fence_off(const VersionMark& version, const std::string& pool,
                                    const std::string& job) const {
  const auto client = client_of_(version.keyspace);
  RETURN_IF_ERROR(client);
  const Fence fence = fence_of({.worker = {.pool = pool}, .job = job, .token = assignment_->token});
  const auto partitions = (*client)->read({"KV.SLOTS"}, 0).wait();
  Status status = partitions.status();
  for (size_t i = 0; status.ok() && i < partitions->items.size(); ++i) {
    const std::vector<Reply>& slots = partitions->items[i].items;
    const std::string key = unused_key_in(slots.at(0).integer, slots.at(1).integer);
    status = (*client)->write({"DEL", key}, 1, {.fence = fence}).wait().status();
  }
  if (map_fence_error(status).code() == Code::kLeaseLost) {
    return Status(Code::kUnavailable,
                  str_format("the job {} was resumed while this job started", job));
  }
  return status;
}

Result<std::string> TableVersionGuard::find_mismatch(const VersionMark& version,
                                                     const Fields& fields) const {
  const std::string current = first_word(fields.at(version.field));
  if (current == version.current_mark || current == version.next_mark || current == kAcceptedMark) {
    return std::string();
  }
  const bool is_new = !version.is_restored && !has_claimed_;
  if (!is_new || !version.keys) {
    if (!current.empty()) {
      return std::string("another run has changed it");
    }
    // The table's version mark is stored in a Redis hash, so it can be deleted or evicted. That is
    // harmless for a new job, and for a running job, whose state is known to be current. But if a
    // running job updates Redis keys in this table, those keys may have vanished with the mark.
    const bool may_be_missing = is_new || (has_claimed_ && !version.keys);
    if (may_be_missing) {
      return std::string();
    }
    return std::string(
        "its version mark was deleted or evicted, or another job has taken over its keys");
  }
  for (const auto& [field, value] : fields) {
    if (value.contains(' ') && !value.contains('/') && first_word(value) != kInitialVersionMark) {
      return std::string("`quorate stream run` has written this table, and may still be running");
    }
  }
  const auto client = client_of_(version.keyspace);
  RETURN_IF_ERROR(client);
  const auto key = find_key_in(**client, *version.keys);
  if (!key.ok() || key->empty()) {
    return key;
  }
  return str_format("the key {} already exists{}", escape_if_binary(*key),
                    version.keys->prefix.empty()
                        ? " (the whole keyspace must be empty, unless the option 'key' "
                          "begins with a constant prefix)"
                        : "");
}

}  // namespace quorate::stream
