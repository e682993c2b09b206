// SPDX-License-Identifier: Apache-2.0
// The parts of "quorate kv" that import from a running Redis or an RDB file, and that export keys
// as Redis commands.
#include <unistd.h>

#include <algorithm>
#include <bitset>
#include <boost/json/serialize.hpp>
#include <cstdlib>
#include <iterator>
#include <map>
#include <random>
#include <set>
#include <sstream>
#include <thread>

#include "base/hash.h"
#include "base/text.h"
#include "kv/client/keyspaces.h"
#include "programs/cli/commands/kv.h"
#include "programs/cli/commands/migrate/key_copier.h"
#include "programs/cli/requests.h"
#include "programs/cli/table.h"
#include "programs/system/files.h"
#include "programs/system/stop_signal.h"
#include "redis/call.h"
#include "redis/reply_budget.h"

namespace quorate::cli {

namespace json = boost::json;
using kv::name_of_database;

namespace {

// ---- import -------------------------------------------------------------------------------------

// Passes commands on to a KeyWriter, and notes which keys exist in the source, and their sizes.
class KeyRecordingSink final : public KeySink {
 public:
  explicit KeyRecordingSink(KeyWriter& writer) : writer_(writer) {}
  Status add_command(const std::string& key, Strings command) override {
    size_t& bytes = bytes_by_key[key];
    for (size_t at = 2; at < command.size(); ++at) {
      bytes += redis::bulk_bytes(command[at]);
    }
    if (command.front() == "XSETID") {
      streams.insert(key);
    }
    return writer_.add_command(key, std::move(command));
  }

  // With the approximate size of a reply with all elements.
  std::map<std::string, size_t> bytes_by_key;
  std::set<std::string> streams;

 private:
  KeyWriter& writer_;
};

// Copies the keys of a Redis server, and verifies the copy. With --follow, each key is in one of
// three states: verified since its last change, changed (RedisChangeTracker::keys), or failed
// (Database::failures). So the final check need not read the verified keys again.
class RedisImport {
 public:
  explicit RedisImport(CommandContext& context)
      : context_(context),
        follows_(context.arguments().has("--follow")),
        mirrors_(context.arguments().has("--mirror")),
        overwrites_(mirrors_ || context.arguments().has("--force")) {}

  // `url` is not set if the source is the RDB file `path`.
  Status run(const std::optional<RedisUrl>& url, const std::string& path) {
    const std::string ca_file = context_.arguments().value("--redis-authority").value_or("");
    if (url) {
      RETURN_IF_ERROR(source_.connect(*url, ca_file));
    } else {
      RETURN_IF_ERROR(rdb_loader_.start(path, source_));
    }
    RETURN_IF_ERROR(choose_databases(url ? url->db : std::nullopt));
    if (is_from_quorate_) {
      RETURN_IF_ERROR(check_source_is_not_target(databases_.front()));
    }
    if (follows_) {
      RETURN_IF_ERROR(changes_.start(*url, ca_file));
    }
    command_call_counts_ = fetch_command_call_counts();
    for (Database& database : databases_) {
      if (!mirrors_) {
        RETURN_IF_ERROR(check_no_overwrite(database));
      }
    }
    RETURN_IF_ERROR(copy_functions(follows_ ? mirrors_ : overwrites_));
    RETURN_IF_ERROR(copy_everything());
    if (follows_) {
      RETURN_IF_ERROR(follow());
    }
    for (const Database& database : databases_) {
      failed += database.failures.size();
    }
    failed += library_failures_.size();
    print_failures();
    return Status::success();
  }

  uint64_t copied = 0;
  uint64_t deleted = 0;
  uint64_t libraries = 0;
  uint64_t failed = 0;

 private:
  using Failures = std::map<std::string, std::string>;
  using Keys = std::span<const std::string>;
  struct Database {
    uint32_t number = 0;
    std::string keyspace;
    bool is_in_source = true;   // false if Redis has fewer databases
    bool has_had_keys = false;  // it has had keys in Redis or in Quorate
    Strings keys = {};          // the keys that for_each_batch() visits
    Failures failures = {};
    std::set<std::string> streams = {};
    std::set<std::string> large_keys = {};  // those that warn_if_large() has reported
  };
  using BatchHandler = Result<Failures> (RedisImport::*)(Database&, Keys);

  // ---- the databases and their keys -------------------------------------------------------------

  Status choose_databases(std::optional<uint32_t> only_db) {
    const Result<ReplyTree> info = source_.run_one({"INFO"});
    RETURN_IF_ERROR(info);
    const bool is_cluster = info->text.find("cluster_enabled:1") != std::string::npos;
    is_from_quorate_ = info->text.find("quorate_version:") != std::string::npos;
    source_slots_.set();
    if (is_cluster) {
      RETURN_IF_ERROR(read_slots());
    }
    const std::optional<std::string> keyspace = context_.arguments().value("--keyspace");
    if (only_db.has_value()) {
      if (!keyspace.has_value() && *only_db >= redis::kDatabaseCount) {
        return missing_keyspace_error(*only_db);
      }
      databases_.push_back({*only_db, keyspace.value_or(name_of_database(*only_db))});
      return Status::success();
    }
    all_databases_ = true;
    const std::string parent = keyspace.value_or(name_of_database(0));
    for (uint32_t db = 0; db < (kv::parse_database_name(parent) == 0 ? redis::kDatabaseCount : 1);
         ++db) {
      const Result<std::vector<ReplyTree>> selected = source_.run({{"SELECT", std::to_string(db)}});
      RETURN_IF_ERROR(selected);
      databases_.push_back({db, name_of_database(db, parent), !selected->front().is_error()});
    }
    databases_.front().is_in_source = true;
    return record_used_databases();
  }

  // Fails if the source and the target are the same database, which the URL alone does not show.
  // The import deletes a collection in the target before refilling it, and would thus destroy the
  // source. So this writes a probe key to the target, and checks whether it appears in the source.
  Status check_source_is_not_target(const Database& database) {
    const std::string probe = "quorate-import-probe:" + std::to_string(std::random_device()());
    KeyspaceEndpoint target(context_, database.keyspace);
    RETURN_IF_ERROR(select(database));
    RETURN_IF_ERROR(target.run_one({"SET", probe, "", "EX", "600"}));
    const Result<ReplyTree> found = source_.run_one({"EXISTS", probe});
    const Result<ReplyTree> removed = target.run_one({"DEL", probe});
    RETURN_IF_ERROR(found);
    RETURN_IF_ERROR(removed);
    if (found->number != 0) {
      return Status(Code::kInvalidArgument,
                    "the source URL refers to the target database itself, so nothing was copied");
    }
    if (removed->number != 1) {
      return Status(Code::kResourceExhausted,
                    database.keyspace +
                        " evicts keys, so nothing was copied; give it more "
                        "memory or turn off eviction");
    }
    return Status::success();
  }

  // Reads which hash slots the source owns, if it is one master of a Redis Cluster. Quorate may
  // already have keys of other slots, imported from other masters. This import must not delete
  // those keys or report them as differences.
  Status read_slots() {
    context_.io().error(
        "quorate: the source is one node of a Redis Cluster; run the import for each master\n");
    const Result<ReplyTree> nodes = source_.run_one({"CLUSTER", "NODES"});
    RETURN_IF_ERROR(nodes);
    const std::string own_line =
        nodes->text.substr(std::min(nodes->text.find("myself"), nodes->text.size()));
    std::istringstream words(own_line.substr(0, own_line.find('\n')));
    constexpr int kWordsBeforeSlots = 6;
    source_slots_.reset();
    std::string word;
    for (int position = 0; words >> word; ++position) {
      uint32_t first = 0;
      uint32_t last = 0;
      if (position >= kWordsBeforeSlots &&
          parse_whole_number(word.substr(0, word.find('-')), first) &&
          parse_whole_number(word.substr(word.find('-') + 1), last)) {
        for (uint32_t slot = first; slot <= last && slot < kSlots; ++slot) {
          source_slots_.set(slot);
        }
      }
    }
    return Status::success();
  }

  static Status missing_keyspace_error(uint32_t number) {
    const std::string text = std::to_string(number);
    return Status(Code::kInvalidArgument,
                  "database " + text + " needs a keyspace of its own: import one database at " +
                      "a time, as in redis://HOST/" + text + " --keyspace NAME");
  }

  // Records which Redis databases currently have keys. Fails if the import cannot copy one of them.
  Status record_used_databases() {
    if (!all_databases_) {
      databases_.front().has_had_keys = true;
      return Status::success();
    }
    const Result<ReplyTree> info = source_.run_one({"INFO", "keyspace"});
    RETURN_IF_ERROR(info);
    for (size_t at = 0; (at = info->text.find("\ndb", at)) != std::string::npos;) {
      const auto number = static_cast<uint32_t>(std::atoi(info->text.c_str() + (at += 3)));
      if (number >= databases_.size()) {
        return missing_keyspace_error(number);
      }
      databases_[number].has_had_keys = databases_[number].is_in_source = true;
    }
    return Status::success();
  }

  Status select(const Database& database) {
    return source_.run_one({"SELECT", std::to_string(database.number)}).status();
  }

  Status list_source(Database& database) {
    if (database.is_in_source) {
      RETURN_IF_ERROR(select(database));
    }
    for (std::string cursor = database.is_in_source ? "0" : ""; !cursor.empty();) {
      const Result<ReplyTree> page = source_.run_one({"SCAN", cursor, "COUNT", "1000"});
      RETURN_IF_ERROR(page);
      cursor = page->at(0).text == "0" ? "" : page->at(0).text;
      for (const ReplyTree& key : page->at(1).items) {
        database.keys.push_back(key.text);
      }
      RETURN_IF_ERROR(poll_changes());
    }
    return Status::success();
  }

  Status list_target(Database& database) {
    return for_each_page(context_, database.keyspace, true, [&](const json::array& items) {
      for (const json::value& item : items) {
        if (std::string key = get_bytes(item.as_object(), "key"); source_slots_[slot_of(key)]) {
          database.keys.push_back(std::move(key));
        }
      }
      return poll_changes();
    });
  }

  // Fails if the import would overwrite or delete keys in Quorate without the user's consent.
  // --follow deletes the keys that Redis does not have, so it needs an empty target or --mirror.
  Status check_no_overwrite(Database& database) {
    if (!overwrites_ || follows_) {
      RETURN_IF_ERROR(list_target(database));
    }
    Strings target_keys = std::exchange(database.keys, {});
    if (target_keys.empty()) {
      return Status::success();
    }
    if (follows_) {
      return Status(Code::kAlreadyExists, database.keyspace + " has keys, so nothing was copied; " +
                                              "use --mirror to replace them");
    }
    std::ranges::sort(target_keys);
    RETURN_IF_ERROR(list_source(database));
    for (const std::string& key : std::exchange(database.keys, {})) {
      if (std::ranges::binary_search(target_keys, key)) {
        return already_exists_error("the key " + escape_for_terminal(key) + " of " +
                                    database.keyspace);
      }
    }
    return Status::success();
  }

  static Status already_exists_error(const std::string& what) {
    return Status(Code::kAlreadyExists, what + " exists, so nothing was copied; use --mirror to " +
                                            "replace everything, or --force to overwrite it");
  }

  // ---- copying and comparing --------------------------------------------------------------------

  [[nodiscard]] bool deletes_extra_keys() const { return mirrors_ || follows_; }

  Status copy_functions(bool overwrites) {
    KeyspaceEndpoint target(context_, databases_.front().keyspace);
    const auto source_libraries = libraries_of(source_);
    const auto target_libraries = libraries_of(target);
    RETURN_IF_ERROR(source_libraries);
    RETURN_IF_ERROR(target_libraries);
    for (const auto& [name, code] : *source_libraries) {
      if (!overwrites && target_libraries->contains(name) && target_libraries->at(name) != code) {
        return already_exists_error("the library " + escape_for_terminal(name));
      }
    }
    // If only one database is imported, the keyspace may also hold function libraries from other
    // servers. So extra libraries are only reported or deleted when all databases are imported.
    const bool covers_keyspace = databases_.size() > 1;
    if (!overwrites && follows_ && covers_keyspace && !target_libraries->empty()) {
      return already_exists_error("the library " +
                                  escape_for_terminal(target_libraries->begin()->first));
    }
    library_failures_.clear();
    const auto run_library_command = [&](const std::string& name, const Strings& command) {
      const Status status = target.run_one(command).status();
      if (!status.ok()) {
        library_failures_.emplace(name, status.message());
      }
      return status.ok();
    };
    for (const auto& [name, code] : *target_libraries) {
      if (covers_keyspace && !source_libraries->contains(name) && deletes_extra_keys()) {
        run_library_command(name, {"FUNCTION", "DELETE", name});
      } else if (covers_keyspace && !source_libraries->contains(name)) {
        library_failures_.emplace(name, "it exists only in Quorate");
      }
    }
    libraries = 0;
    for (const auto& [name, code] : *source_libraries) {
      if (run_library_command(name, {"FUNCTION", "LOAD", "REPLACE", code})) {
        ++libraries;
      }
    }
    return Status::success();
  }

  // Copies all keys, and then verifies them. The verification lists the keys of both sides again,
  // so that it also finds keys that exist on only one side.
  Status copy_everything() {
    for (Database& database : databases_) {
      database.failures.clear();
      RETURN_IF_ERROR(list_source(database));
      if (deletes_extra_keys()) {
        RETURN_IF_ERROR(list_target(database));
      }
    }
    RETURN_IF_ERROR(for_each_batch("copying", &RedisImport::copy));
    for (Database& database : databases_) {
      database.keys.clear();
      RETURN_IF_ERROR(list_source(database));
      RETURN_IF_ERROR(list_target(database));
    }
    RETURN_IF_ERROR(for_each_batch("comparing", &RedisImport::compare));
    for (Database& database : databases_) {
      database.keys = {};
    }
    return record_used_databases();
  }

  Result<Failures> copy(Database& database, Keys keys) {
    KeyspaceEndpoint target(context_, database.keyspace);
    KeyWriter writer(target);
    KeyRecordingSink sink(writer);
    RETURN_IF_ERROR(read_keys(source_, database.is_in_source ? keys : Keys(), sink));
    writer.failures.merge(sink.failures);
    RETURN_IF_ERROR(writer.finish());
    database.streams.merge(sink.streams);
    std::vector<Strings> deletions;
    for (const std::string& key : keys) {
      if (!writer.failures.contains(key) && sink.bytes_by_key.contains(key)) {
        ++copied;
        warn_if_large(database, key, sink.bytes_by_key.at(key));
      } else if (!writer.failures.contains(key) && deletes_extra_keys()) {
        deletions.push_back({"DEL", key});
        database.streams.erase(key);
      }
    }
    const Result<std::vector<ReplyTree>> replies = target.run(deletions);
    RETURN_IF_ERROR(replies);
    for (const ReplyTree& reply : *replies) {  // a failed DEL shows up in the later comparison
      if (reply.number == 1) {
        ++deleted;
      }
    }
    return std::move(writer.failures);
  }

  // Compares these keys in Redis and Quorate. A key that differs is compared a second time, because
  // a hash field may have expired between reading one side and the other.
  Result<Failures> compare(Database& database, Keys keys) {
    Failures differences;
    if (!database.is_in_source) {
      for (const std::string& key : keys) {
        differences.emplace(key, "it exists only in Quorate");
      }
      return differences;
    }
    KeyspaceEndpoint target(context_, database.keyspace);
    const Result<Failures> first = compare_keys(source_, target, keys);
    RETURN_IF_ERROR(first);
    Strings recheck_keys;
    for (const auto& [key, reason] : *first) {
      recheck_keys.push_back(key);
    }
    return compare_keys(source_, target, recheck_keys);
  }

  // Sorts and deduplicates the list database.keys. Drops from the list the keys that are already
  // recorded as failures, and those that Quorate cannot store.
  Status prepare_keys(Database& database) {
    Strings& keys = database.keys;
    std::ranges::sort(keys);
    keys.erase(std::unique(keys.begin(), keys.end()), keys.end());
    for (const std::string& key : keys) {
      if (const std::string_view error = redis::key_error(key); !error.empty()) {
        RETURN_IF_ERROR(select(database));
        const Result<ReplyTree> count = source_.run_one({"EXISTS", key});
        RETURN_IF_ERROR(count);
        if (count->number != 0) {
          database.failures.emplace(key, error);
        }
      }
    }
    std::erase_if(keys, [&](const std::string& key) {
      return !redis::key_error(key).empty() || database.failures.contains(key);
    });
    database.has_had_keys = database.has_had_keys || !keys.empty();
    return Status::success();
  }

  Status for_each_batch(std::string_view verb, BatchHandler handler) {
    constexpr size_t kBatchKeys = 5 * kKeysPerPipeline;
    size_t total = 0;
    for (Database& database : databases_) {
      RETURN_IF_ERROR(prepare_keys(database));
      total += database.keys.size();
    }
    size_t done = 0;
    for (Database& database : databases_) {
      if (database.is_in_source && !database.keys.empty()) {
        RETURN_IF_ERROR(select(database));
      }
      for (Keys rest = database.keys; !rest.empty();) {
        const auto keys = rest.first(std::min(kBatchKeys, rest.size()));
        rest = rest.subspan(keys.size());
        show_progress(verb, done, total > kBatchKeys ? total : 0);
        Result<Failures> failures = (this->*handler)(database, keys);
        show_progress({}, 0, 0);
        RETURN_IF_ERROR(failures);
        database.failures.merge(*failures);
        done += keys.size();
        RETURN_IF_ERROR(poll_changes());
      }
    }
    return Status::success();
  }

  // ---- following --------------------------------------------------------------------------------

  enum class ImportPass : uint8_t {
    kChanged,      // copies and compares the keys that have changed
    kRetry,        // also those that have failed
    kLast,         // also all streams, since Redis does not report changes of their consumer groups
    kCompareOnly,  // only compares the keys that have changed
  };

  Status poll_changes() {
    if (!follows_) {
      return Status::success();
    }
    return changes_.poll();
  }

  // Returns the number of calls of each command, or nothing if the server does not report them.
  std::map<std::string, int64_t> fetch_command_call_counts() {
    constexpr std::string_view kCallsField = ":calls=";
    const Result<ReplyTree> info = source_.run_one({"INFO", "commandstats"});
    std::istringstream lines(info.ok() ? info->text : "");
    std::map<std::string, int64_t> calls;
    for (std::string line; std::getline(lines, line);) {
      if (const size_t at = line.find(kCallsField); at != std::string::npos) {
        calls[line.substr(0, at)] = std::atoll(&line[at + kCallsField.size()]);
      }
    }
    return calls;
  }

  // True if a SWAPDB may have run in Redis since the last call. Redis does not report the keys that
  // SWAPDB changes, so this function watches the SWAPDB counter in INFO commandstats.
  //
  // It also returns true after CONFIG RESETSTAT, which could hide a swap. A reset shows in two
  // ways: a counter has decreased, or the INFO counter has not grown despite our own INFO calls.
  //
  // If Redis reports no statistics, the result is true only in the last round of copying.
  bool may_have_run_swapdb(ImportPass round) {
    auto before = std::exchange(command_call_counts_, fetch_command_call_counts());
    if (command_call_counts_.empty()) {
      return round == ImportPass::kLast;
    }
    return before.empty() || command_call_counts_["cmdstat_swapdb"] != before["cmdstat_swapdb"] ||
           command_call_counts_["cmdstat_info"] <= before["cmdstat_info"] ||
           std::ranges::any_of(before, [this](const auto& old) {
             return command_call_counts_[old.first] < old.second;
           });
  }

  Status follow() {
    RETURN_IF_ERROR(run_round(ImportPass::kRetry));
    stop_.emplace();
    print_failures();
    context_.io().error(
        "quorate: the copy is complete, and is being kept in sync. Stop the writers, and then "
        "press Ctrl-C or send SIGTERM to finish\n");
    while (!is_stopping()) {
      RETURN_IF_ERROR(run_round(ImportPass::kChanged));
      std::this_thread::sleep_for(std::chrono::milliseconds(20));
    }
    RETURN_IF_ERROR(copy_functions(true));
    RETURN_IF_ERROR(run_round(ImportPass::kLast));
    RETURN_IF_ERROR(run_round(ImportPass::kCompareOnly));
    for (Database& database : databases_) {
      if (database.has_had_keys && database.is_in_source) {
        RETURN_IF_ERROR(list_keys_on_one_side(database));
      }
    }
    return for_each_batch("comparing", &RedisImport::compare);
  }

  // Lists the keys that exist only in Redis or only in Quorate. Even a key that was copied and
  // compared successfully may be missing, because Quorate may have evicted it since. This runs
  // while the user's application is stopped for the switchover, so it saves time by skipping the
  // scan if the key counts are equal.
  Status list_keys_on_one_side(Database& database) {
    RETURN_IF_ERROR(select(database));
    const Result<client::HttpResponse> stats =
        context_.call({.target = "/v1/kv:stats?keyspace=" + percent_encode(database.keyspace)});
    RETURN_IF_ERROR(stats);
    const Result<ReplyTree> size = source_.run_one({"DBSIZE"});
    if (size.ok() && source_slots_.all() &&
        get_number(response_object(stats), "keys") == static_cast<uint64_t>(size->number)) {
      return Status::success();
    }
    RETURN_IF_ERROR(list_source(database));
    Strings source_keys = std::exchange(database.keys, {});
    RETURN_IF_ERROR(list_target(database));
    Strings target_keys = std::exchange(database.keys, {});
    std::ranges::sort(source_keys);
    std::ranges::sort(target_keys);
    std::ranges::set_symmetric_difference(source_keys, target_keys,
                                          std::back_inserter(database.keys));
    return Status::success();
  }

  Status run_round(ImportPass round) {
    RETURN_IF_ERROR(changes_.poll());
    const bool has_swapped = may_have_run_swapdb(round);
    if (std::exchange(changes_.has_flushed, false) || has_swapped) {
      changes_.keys.clear();
      return copy_everything();
    }
    const std::set<std::string> changed = std::exchange(changes_.keys, {});
    RETURN_IF_ERROR(record_used_databases());
    for (Database& database : databases_) {
      Strings& keys = database.keys;
      keys.assign(changed.begin(), database.has_had_keys ? changed.end() : changed.begin());
      if (round == ImportPass::kRetry || round == ImportPass::kLast) {
        for (const auto& [key, reason] : database.failures) {
          keys.push_back(key);
        }
      }
      if (round == ImportPass::kLast) {
        keys.insert(keys.end(), database.streams.begin(), database.streams.end());
      }
      for (const std::string& key : keys) {
        database.failures.erase(key);
      }
    }
    if (round != ImportPass::kCompareOnly) {
      RETURN_IF_ERROR(for_each_batch("copying", &RedisImport::copy));
    }
    RETURN_IF_ERROR(for_each_batch("comparing", &RedisImport::compare));
    for (Database& database : databases_) {
      database.keys.clear();
    }
    return Status::success();
  }

  // ---- output -----------------------------------------------------------------------------------

  // Draws a progress bar on the terminal. A `total` of 0 erases it.
  void show_progress(std::string_view verb, size_t done, size_t total) {
    constexpr size_t kWidth = 30;
    std::string line = "\r\x1b[K";
    if (total != 0) {
      const size_t filled_width = kWidth * done / total;
      line += std::string(verb) + " [" + std::string(filled_width, '#') +
              std::string(kWidth - filled_width, '.') + "] " + std::to_string(done) + " of " +
              std::to_string(total) + " keys";
    }
    context_.io().error(::isatty(STDERR_FILENO) == 1 ? line : "");
  }

  void print_about_key(const Database& database, const std::string& key, const std::string& text) {
    constexpr size_t kShownBytes = 200;
    context_.io().error("quorate: database " + std::to_string(database.number) + ", key '" +
                        escape_for_terminal(key.substr(0, kShownBytes)) +
                        "': " + escape_for_terminal(text) + "\n");
  }

  // Reports a collection that was copied, but that an application may fail to read as a whole.
  void warn_if_large(Database& database, const std::string& key, size_t bytes) {
    if (bytes <= limits::kRedisReplyBytesMax || !database.large_keys.insert(key).second) {
      return;
    }
    std::string text = "warning: it has " + std::to_string(bytes >> 20) + " MiB, so ";
    if (bytes > limits::kRedisReadReplyBytesMax) {
      text += "it can only be read in pages";
    } else {
      text += "a script or a MULTI that writes cannot read all of it";
    }
    show_progress({}, 0, 0);
    print_about_key(database, key, text);
  }

  // Prints the libraries and keys that could not be copied or that differ. While --follow is still
  // running, it skips keys that have changed again in Redis, because those are expected to differ.
  void print_failures() {
    for (const auto& [name, reason] : library_failures_) {
      context_.io().error("quorate: library " + escape_for_terminal(name) + ": " + reason + "\n");
    }
    for (const Database& database : databases_) {
      for (const auto& [key, reason] : database.failures) {
        if (is_stopping() || !changes_.keys.contains(key)) {
          print_about_key(database, key, reason);
        }
      }
    }
  }

  [[nodiscard]] bool is_stopping() const { return stop_.has_value() && stop_->is_requested(); }

  CommandContext& context_;
  std::optional<system::GracefulStop> stop_;  // set once --follow has completed the copy
  const bool follows_;
  const bool mirrors_;
  const bool overwrites_;
  RdbLoaderProcess rdb_loader_;
  RedisServerEndpoint source_;
  RedisChangeTracker changes_;
  bool all_databases_ = false;  // the URL names no database
  bool is_from_quorate_ = false;
  std::bitset<kSlots> source_slots_;  // the hash slots that the source owns
  std::vector<Database> databases_;
  Failures library_failures_;
  // The last result of fetch_command_call_counts().
  std::map<std::string, int64_t> command_call_counts_;
};

// ---- export -------------------------------------------------------------------------------------

class RespExportSink final : public KeySink {
 public:
  explicit RespExportSink(const ExportOutput& output) : output_(output) {}
  Status add_command(const std::string&, Strings command) override {
    std::string bytes;
    append_resp(command, bytes);
    return output_(bytes);
  }

 private:
  const ExportOutput& output_;
};

}  // namespace

ExitCode kv_import_redis(CommandContext& context) {
  const std::string& source = context.arguments().words[0];
  std::optional<RedisUrl> url;
  if (source.starts_with("redis://") || source.starts_with("rediss://")) {
    const Result<RedisUrl> parsed = RedisUrl::parse(source);
    if (!parsed.ok()) {
      return context.usage_error(parsed.status().message());
    }
    url = *parsed;
    if (const char* const password = std::getenv("REDISCLI_AUTH");
        password && url->password.empty()) {
      url->password = password;
    }
  } else if (context.arguments().has("--follow") || context.arguments().has("--redis-authority")) {
    return context.usage_error("--follow and --redis-authority require an import from redis://");
  }
  RedisImport import(context);
  if (const Status status = import.run(url, source); !status.ok()) {
    context.report_partial_progress("copied", import.copied);
    return context.fail(status);
  }
  const json::object summary_json = {{"copied", import.copied},
                                     {"deleted", import.deleted},
                                     {"libraries", import.libraries},
                                     {"failed", import.failed}};
  std::string text = std::to_string(import.copied) + " keys";
  if (import.libraries != 0) {
    text += " and " + std::to_string(import.libraries) + " libraries";
  }
  text += " copied";
  if (import.deleted != 0) {
    text += ", " + std::to_string(import.deleted) + " deleted";
  }
  if (context.json()) {
    context.print(json::serialize(summary_json) + "\n");
  } else if (import.failed == 0) {
    context.print("ok, " + text + "; both sides are the same\n");
  } else {
    context.print(text + "; " + std::to_string(import.failed) + " could not be copied or differ\n");
  }
  return import.failed == 0 ? ExitCode::kDone : ExitCode::kRefused;
}

// Exports all 16 Redis databases of a keyspace as Redis commands. --keyspace can also select a
// single database: "shop:db3" is database 3 of the keyspace "shop", and "default" is database 0 of
// the default keyspace.
Status export_resp(CommandContext& context, const ExportOutput& output, uint64_t& exported) {
  const std::optional<std::string> only_keyspace = context.arguments().value("--keyspace");
  RespExportSink sink(output);
  if (!context.arguments().has("--prefix")) {
    KeyspaceEndpoint endpoint(context, only_keyspace.value_or(name_of_database(0)));
    const auto libraries = libraries_of(endpoint);
    RETURN_IF_ERROR(libraries);
    for (const auto& [name, code] : *libraries) {
      RETURN_IF_ERROR(sink.add_command({}, {"FUNCTION", "LOAD", "REPLACE", code}));
    }
  }
  const bool is_single_database =
      only_keyspace.has_value() &&
      (*only_keyspace == kv::kDefaultKeyspace || kv::parse_database_name(*only_keyspace) != 0);
  for (uint32_t number = 0; number < (is_single_database ? 1 : redis::kDatabaseCount); ++number) {
    const std::string keyspace =
        name_of_database(number, only_keyspace.value_or(name_of_database(0)));
    KeyspaceEndpoint source(context, keyspace);
    bool is_selected = number == 0;
    const auto write_page = [&](const json::array& items) {
      Strings keys;
      for (const json::value& item : items) {
        keys.push_back(get_bytes(item.as_object(), "key"));
      }
      if (!keys.empty() && !std::exchange(is_selected, true)) {
        RETURN_IF_ERROR(sink.add_command({}, {"SELECT", std::to_string(number)}));
      }
      exported += keys.size();
      RETURN_IF_ERROR(read_keys(source, keys, sink));
      const auto failure = sink.failures.begin();
      if (!sink.failures.empty()) {
        return Status(Code::kPreconditionFailed,
                      "the key " + escape_for_terminal(failure->first) + ": " + failure->second);
      }
      return Status::success();
    };
    RETURN_IF_ERROR(for_each_page(context, keyspace, true, write_page));
  }
  return Status::success();
}

}  // namespace quorate::cli
