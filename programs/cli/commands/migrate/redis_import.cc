// SPDX-License-Identifier: Apache-2.0
// The parts of "quorate kv" that copy keys from and to a running Redis, from an RDB file or between
// keyspaces, and that export keys as Redis commands.
#include <unistd.h>

#include <algorithm>
#include <boost/json/serialize.hpp>
#include <cstdlib>
#include <map>
#include <random>
#include <ranges>
#include <set>
#include <thread>
#include <unordered_set>

#include "base/format.h"
#include "base/hash.h"
#include "base/text.h"
#include "kv/client/keyspaces.h"
#include "programs/cli/commands/kv.h"
#include "programs/cli/commands/migrate/copy_end.h"
#include "programs/cli/commands/migrate/key_copier.h"
#include "programs/cli/commands/migrate/stream_updater.h"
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

// ---- copying ------------------------------------------------------------------------------------

// Passes commands on to a KeyWriter, and notes which keys exist in the source, and their sizes.
class KeyRecordingSink final : public KeySink {
 public:
  struct Size {
    size_t bytes = 0;           // of a reply with all elements, roughly
    size_t stream_entries = 0;  // roughly; zero only for other types
  };

  explicit KeyRecordingSink(KeyWriter& writer) : writer_(writer) {}
  Status add_command(const std::string& key, Strings command) override {
    Size& size = sizes[key];
    for (size_t at = 2; at < command.size(); ++at) {
      size.bytes += redis::bulk_bytes(command[at]);
    }
    size.stream_entries += command.front() == "XSETID" || command.front() == "XADD" ? 1 : 0;
    return writer_.add_command(key, std::move(command));
  }

  std::map<std::string, Size> sizes;

 private:
  KeyWriter& writer_;
};

Status missing_database_error(uint32_t number, const CopyEnd& target) {
  const std::string text = std::to_string(number);
  if (!target.is_quorate) {
    return Status(Code::kInvalidArgument, "Redis has no database " + text);
  }
  return Status(Code::kInvalidArgument,
                str_format("database {} needs a keyspace of its own: import one database at a "
                           "time, as in redis://HOST/{} --keyspace NAME",
                           text, text));
}

// Copies the keys of one end to the other, and verifies the copy. With --follow, each key is in one
// of three states: verified since its last change at either end, changed (KeyChanges::keys), or
// failed (Database::failures). So the final check need not read the verified keys again.
class DatabaseCopier {
 public:
  DatabaseCopier(CommandContext& context, CopyEnd& source, CopyEnd& target)
      : context_(context),
        follows_(context.arguments().has("--follow")),
        mirrors_(context.arguments().has("--mirror")),
        is_forced_(context.arguments().has("--force")),
        overwrites_(mirrors_ || is_forced_),
        is_dry_run_(context.arguments().has("--dry-run")),
        source_(source),
        target_(target) {}

  // Without this call, run() copies each database into that with the same number.
  void restrict_to(uint32_t source_db, uint32_t target_db) {
    databases_.push_back({.source = source_db, .target = target_db, .has_had_keys = true});
    all_databases_ = false;
  }

  Status run() {
    if (!target_.slots.all()) {
      return Status(Code::kInvalidArgument, "the target must not be a node of a Redis Cluster");
    }
    if (!source_.slots.all()) {
      context_.io().error(
          "quorate: the source is one node of a Redis Cluster; run the import for each master\n");
    }
    if (!source_.untested_release.empty()) {
      context_.io().error(str_format(
          "quorate: warning: {} is newer than the releases that we have tested, so the comparison "
          "cannot notice if a key loses a property that is new in it\n",
          source_.untested_release));
    }
    RETURN_IF_ERROR(choose_databases());
    if (source_.is_quorate && target_.is_quorate && !is_dry_run_) {
      RETURN_IF_ERROR(check_source_is_not_target(databases_.front()));
    }
    if (follows_) {
      RETURN_IF_ERROR(source_.start_tracking());
    }
    RETURN_IF_ERROR(check_consent());
    RETURN_IF_ERROR(copy_functions(follows_ ? mirrors_ : overwrites_));
    if (is_dry_run_) {
      return Status::success();
    }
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

  uint64_t copied = 0;   // each key once, and not those that the source has deleted again
  uint64_t deleted = 0;  // keys that the target had before
  uint64_t libraries = 0;
  uint64_t deleted_libraries = 0;
  uint64_t failed = 0;
  // The numbers of keys before the copy. They are complete only in a dry run.
  struct {
    uint64_t in_source = 0;
    uint64_t in_both = 0;
    uint64_t only_in_target = 0;
  } census;

 private:
  using Failures = std::map<std::string, std::string>;
  using Keys = std::span<const std::string>;
  struct Database {
    uint32_t source = 0;
    uint32_t target = 0;
    bool is_in_source = true;  // false if that end has fewer databases
    bool is_in_target = true;
    bool has_had_keys = false;  // at either end
    Strings keys = {};          // the keys that for_each_batch() visits
    Failures failures = {};
    std::set<std::string> streams = {};
    std::set<std::string> verified_streams = {};  // those that update_stream() accepts
    std::set<std::string> large_keys = {};        // those that warn_if_large() has reported
    std::unordered_set<std::string> copied_keys = {};
    // The failures that a change in the target has caused, such as an eviction. They are reported,
    // and not repaired, because the cause would remain.
    std::set<std::string> disturbed_keys = {};
  };
  struct Loss {
    uint64_t deleted = 0;
    uint64_t kept = 0;
  };
  using BatchHandler = Result<Failures> (DatabaseCopier::*)(Database&, Keys);

  // ---- the databases and their keys -------------------------------------------------------------

  Status choose_databases() {
    for (uint32_t db = 0; all_databases_ && db < redis::kDatabaseCount; ++db) {
      databases_.push_back(
          {db, db, db == 0 || source_.select(db).ok(), db == 0 || target_.select(db).ok()});
    }
    return record_used_databases();
  }

  // Fails if the source and the target are the same database, which the URL alone does not show.
  // The copy deletes a collection in the target before refilling it, and would thus destroy the
  // source. So this writes a probe key to the target, and checks whether it appears in the source.
  Status check_source_is_not_target(const Database& database) {
    const std::string probe = str_format("quorate-import-probe:{}", std::random_device()());
    RETURN_IF_ERROR(select(database));
    RETURN_IF_ERROR(target_.run_one({"SET", probe, "", "EX", "600"}));
    const Result<ReplyTree> found = source_.run_one({"EXISTS", probe});
    const Result<ReplyTree> removed = target_.run_one({"DEL", probe});
    RETURN_IF_ERROR(found);
    RETURN_IF_ERROR(removed);
    if (found->number != 0) {
      return Status(Code::kInvalidArgument,
                    "the source refers to the target database itself, so nothing was copied");
    }
    if (removed->number != 1) {
      return Status(Code::kResourceExhausted,
                    target_.describe_database(database.target) +
                        " evicts keys, so nothing was copied; give it more "
                        "memory or turn off eviction");
    }
    return Status::success();
  }

  // Records which databases currently have keys. Fails if one of the source has no target.
  Status record_used_databases() {
    if (!all_databases_) {
      return Status::success();
    }
    const Result<std::set<uint32_t>> in_source = source_.used_databases();
    const Result<std::set<uint32_t>> in_target = target_.used_databases();
    RETURN_IF_ERROR(in_source);
    RETURN_IF_ERROR(in_target);
    for (const uint32_t db : *in_source) {
      if (db >= databases_.size() || !databases_[db].is_in_target) {
        return missing_database_error(db, target_);
      }
      databases_[db].has_had_keys = databases_[db].is_in_source = true;
    }
    for (Database& database : databases_) {
      if (in_target->contains(database.target)) {
        database.has_had_keys = database.is_in_target = true;
      }
    }
    return Status::success();
  }

  Status select(const Database& database) {
    if (database.is_in_source) {
      RETURN_IF_ERROR(source_.select(database.source));
    }
    return target_.select(database.target);
  }

  // The target may have keys from other masters of a Redis Cluster. The copy must not delete those
  // keys or report them as differences.
  Status list_keys(CopyEnd& end, Database& database) {
    if (!database.is_in_target || (&end == &source_ && !database.is_in_source)) {
      return Status::success();
    }
    RETURN_IF_ERROR(select(database));
    return end.list_keys([&](Strings page) {
      for (std::string& key : page) {
        if (&end == &source_ || source_.slots[slot_of(key)]) {
          database.keys.push_back(std::move(key));
        }
      }
      return poll_changes();
    });
  }

  Result<Strings> sorted_keys(CopyEnd& end, Database& database) {
    RETURN_IF_ERROR(list_keys(end, database));
    Strings keys = std::exchange(database.keys, {});
    std::ranges::sort(keys);
    keys.erase(std::unique(keys.begin(), keys.end()), keys.end());
    return keys;
  }

  // Fails if the copy would overwrite or delete keys in the target without the user's consent. If
  // --mirror would delete most keys, elements or libraries, the source has probably lost its data,
  // or is the wrong one.
  Status check_consent() {
    if (is_forced_ && (mirrors_ || !follows_) && !is_dry_run_) {
      return Status::success();
    }
    for (Database& database : databases_) {
      RETURN_IF_ERROR(check_database(database));
    }
    if (!guards_mirror()) {
      return Status::success();
    }
    RETURN_IF_ERROR(check_loss({census.only_in_target, census.in_both}, "keys"));
    RETURN_IF_ERROR(check_loss(element_loss_, "elements"));
    const Result<Loss> library_loss = count_lost_libraries();
    RETURN_IF_ERROR(library_loss);
    return check_loss(*library_loss, "function libraries");
  }

  [[nodiscard]] bool guards_mirror() const { return mirrors_ && !is_forced_; }

  Status check_loss(Loss loss, std::string_view what) const {
    if (loss.deleted <= loss.kept) {
      return Status::success();
    }
    return Status(
        Code::kPreconditionFailed,
        str_format(
            "--mirror would delete {} of the {} {} in {}, so nothing was changed. Check that {} "
            "has the data, and that you have named the right keyspace; if so, add --force",
            loss.deleted, loss.deleted + loss.kept, what, target_.label, source_.label));
  }

  // A key of the target keeps at most as many elements as it has in the source.
  Status count_lost_elements(const Database& database, Strings target_keys) {
    std::erase_if(target_keys, [](const auto& key) { return !redis::key_error(key).empty(); });
    for (Keys rest = target_keys; !rest.empty();) {
      const Keys batch = rest.first(std::min(kKeysPerPipeline, rest.size()));
      rest = rest.subspan(batch.size());
      const Result<std::vector<KeyLength>> before = lengths_of(target_, batch);
      RETURN_IF_ERROR(before);
      const Result<std::vector<KeyLength>> after =
          lengths_of(source_, database.is_in_source ? batch : Keys());
      RETURN_IF_ERROR(after);
      for (size_t at = 0; at < batch.size(); ++at) {
        const auto& [type, elements] = (*before)[at];
        const bool has_same_type = database.is_in_source && (*after)[at].type == type;
        const uint64_t kept = has_same_type ? std::min(elements, (*after)[at].elements) : 0;
        element_loss_.kept += kept;
        element_loss_.deleted += elements - kept;
      }
      RETURN_IF_ERROR(poll_changes());
    }
    return Status::success();
  }

  Result<Loss> count_lost_libraries() {
    Loss loss;
    if (!covers_keyspace()) {
      return loss;
    }
    RETURN_IF_ERROR(select(databases_.front()));
    const auto source_libraries = libraries_of(source_);
    const auto target_libraries = libraries_of(target_);
    RETURN_IF_ERROR(source_libraries);
    RETURN_IF_ERROR(target_libraries);
    for (const auto& [name, code] : *target_libraries) {
      ++(source_libraries->contains(name) ? loss.kept : loss.deleted);
    }
    return loss;
  }

  // --follow deletes the keys that the source lacks, so it needs an empty target or --mirror.
  Status check_database(Database& database) {
    Result<Strings> target_keys = sorted_keys(target_, database);
    RETURN_IF_ERROR(target_keys);
    if (target_keys->empty() && !is_dry_run_) {
      return Status::success();
    }
    const std::string name = target_.describe_database(database.target);
    if (follows_ && !mirrors_ && !target_keys->empty()) {
      return Status(Code::kAlreadyExists,
                    name + " has keys, so nothing was copied; use --mirror to replace them");
    }
    const Result<Strings> source_keys = sorted_keys(source_, database);
    RETURN_IF_ERROR(source_keys);
    census.in_source += source_keys->size();
    for (const std::string& key : *target_keys) {
      const bool is_in_both = std::ranges::binary_search(*source_keys, key);
      if (is_in_both && !overwrites_) {
        return already_exists_error(str_format("the key {} of {}", escape_for_terminal(key), name));
      }
      ++(is_in_both ? census.in_both : census.only_in_target);
    }
    if (guards_mirror()) {
      return count_lost_elements(database, std::move(*target_keys));
    }
    return Status::success();
  }

  static Status already_exists_error(const std::string& what) {
    return Status(Code::kAlreadyExists,
                  str_format("{} exists, so nothing was copied; use --mirror to replace "
                             "everything, or --force to overwrite it",
                             what));
  }

  // ---- copying and comparing --------------------------------------------------------------------

  [[nodiscard]] bool deletes_extra_keys() const { return mirrors_ || follows_; }

  // If only one database is copied, the target may also hold function libraries from other
  // servers. So extra libraries are only reported or deleted when all databases are copied.
  [[nodiscard]] bool covers_keyspace() const {
    return all_databases_ && databases_[1].is_in_target;
  }

  Status copy_functions(bool overwrites) {
    RETURN_IF_ERROR(select(databases_.front()));
    const auto source_libraries = libraries_of(source_);
    const auto target_libraries = libraries_of(target_);
    RETURN_IF_ERROR(source_libraries);
    RETURN_IF_ERROR(target_libraries);
    for (const auto& [name, code] : *source_libraries) {
      if (!overwrites && target_libraries->contains(name) && target_libraries->at(name) != code) {
        return already_exists_error("the library " + escape_for_terminal(name));
      }
    }
    if (!overwrites && follows_ && covers_keyspace() && !target_libraries->empty()) {
      return already_exists_error("the library " +
                                  escape_for_terminal(target_libraries->begin()->first));
    }
    library_failures_.clear();
    const auto run_library_command = [&](const std::string& name, const Strings& command) {
      if (is_dry_run_) {
        return true;
      }
      const Status status = target_.run_one(command).status();
      if (!status.ok()) {
        library_failures_.emplace(name, status.message());
      }
      return status.ok();
    };
    for (const auto& [name, code] : *target_libraries) {
      if (covers_keyspace() && !source_libraries->contains(name) && deletes_extra_keys()) {
        deleted_libraries += run_library_command(name, {"FUNCTION", "DELETE", name}) ? 1 : 0;
      } else if (covers_keyspace() && !source_libraries->contains(name)) {
        library_failures_.emplace(name, "it exists only in " + target_.label);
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
    tracks_target_ = false;
    for (Database& database : databases_) {
      database.failures.clear();
      database.verified_streams.clear();
      RETURN_IF_ERROR(list_keys(source_, database));
      if (deletes_extra_keys()) {
        RETURN_IF_ERROR(list_keys(target_, database));
      }
    }
    RETURN_IF_ERROR(for_each_batch("copying", &DatabaseCopier::copy));
    if (follows_) {
      RETURN_IF_ERROR(target_.start_tracking());
      target_changes_ = {};
      tracks_target_ = true;
    }
    for (Database& database : databases_) {
      database.keys.clear();
      RETURN_IF_ERROR(list_keys(source_, database));
      RETURN_IF_ERROR(list_keys(target_, database));
    }
    RETURN_IF_ERROR(for_each_batch("comparing", &DatabaseCopier::compare));
    for (Database& database : databases_) {
      database.keys = {};
    }
    return record_used_databases();
  }

  Result<Failures> copy(Database& database, Keys keys) {
    Strings whole_keys;
    for (const std::string& key : keys) {
      const auto may_be_replaced = [&](uint64_t length) {
        return changed_keys_.contains(key) && source_.may_have_replaced_stream(length);
      };
      if (!database.verified_streams.contains(key) ||
          !update_stream(source_, target_, key, may_be_replaced)) {
        database.verified_streams.erase(key);
        whole_keys.push_back(key);
      }
    }
    return copy_whole(database, whole_keys);
  }

  Result<Failures> copy_whole(Database& database, Keys keys) {
    KeyWriter writer(target_);
    KeyRecordingSink sink(writer);
    RETURN_IF_ERROR(read_keys(source_, database.is_in_source ? keys : Keys(), sink));
    writer.failures.merge(sink.failures);
    RETURN_IF_ERROR(writer.finish());
    std::vector<Strings> deletions;
    for (const std::string& key : keys) {
      database.streams.erase(key);
      if (writer.failures.contains(key)) {
        copied -= database.copied_keys.erase(key);
      } else if (const auto found = sink.sizes.find(key); found != sink.sizes.end()) {
        record_copy(database, key, found->second);
      } else if (deletes_extra_keys()) {
        deletions.push_back({"DEL", key});
      }
    }
    const Result<std::vector<ReplyTree>> replies = target_.run(deletions);
    RETURN_IF_ERROR(replies);
    for (size_t at = 0; at < deletions.size(); ++at) {  // a failed DEL shows up in the comparison
      if (database.copied_keys.erase(deletions[at][1]) != 0) {
        --copied;
      } else if ((*replies)[at].number == 1) {
        ++deleted;
      }
    }
    return std::move(writer.failures);
  }

  void record_copy(Database& database, const std::string& key, KeyRecordingSink::Size size) {
    constexpr size_t kShortStreamEntries = 100;  // copying these takes less time than an update
    copied += database.copied_keys.insert(key).second ? 1 : 0;
    warn_if_large(database, key, size.bytes);
    if (size.stream_entries > 0) {
      database.streams.insert(key);
    }
    if (follows_ && size.stream_entries > kShortStreamEntries &&
        verify_stream(source_, target_, key)) {
      database.verified_streams.insert(key);
    }
  }

  // Compares these keys at both ends. A key that differs is compared a second time, because a hash
  // field may have expired between reading one side and the other.
  Result<Failures> compare(Database& database, Keys keys) {
    if (!database.is_in_source) {
      const Result<Strings> existing = existing_keys(target_, keys);
      RETURN_IF_ERROR(existing);
      Failures differences;
      for (const std::string& key : *existing) {
        differences.emplace(key, "it exists only in " + target_.label);
      }
      return differences;
    }
    const Result<Failures> first = compare_keys(source_, target_, keys, database.verified_streams);
    RETURN_IF_ERROR(first);
    const auto differing = std::views::keys(*first);
    return compare_keys(source_, target_, Strings(differing.begin(), differing.end()),
                        database.verified_streams);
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
        const Result<ReplyTree> count =
            (source_.is_quorate ? target_ : source_).run_one({"EXISTS", key});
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
      if (!database.keys.empty()) {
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

  enum class Round : uint8_t {
    kChanged,      // copies and compares the keys that have changed
    kRehearsal,    // also the failed keys, and the streams whose consumer groups differ
    kLast,         // the same, after the writers have stopped
    kCompareOnly,  // only compares the keys that have changed
  };

  Status poll_changes() {
    if (follows_) {
      RETURN_IF_ERROR(source_.poll(source_changes_));
    }
    if (tracks_target_) {
      RETURN_IF_ERROR(target_.poll(target_changes_));
    }
    return Status::success();
  }

  Status follow() {
    RETURN_IF_ERROR(run_round(Round::kRehearsal));
    stop_.emplace();
    print_failures();
    context_.io().error(
        "quorate: the copy is complete, and is being kept in sync. Stop the writers, and then "
        "press Ctrl-C or send SIGTERM to finish\n");
    RETURN_IF_ERROR(keep_in_sync());
    RETURN_IF_ERROR(copy_functions(true));
    RETURN_IF_ERROR(run_round(Round::kLast));
    // Only a whole copy can make an entry pending that the target's stream does not have.
    size_t differing_streams = 0;
    for (Database& database : databases_) {
      differing_streams += std::erase_if(database.verified_streams, [&](const std::string& key) {
        return database.failures.contains(key);
      });
    }
    if (differing_streams > 0) {
      RETURN_IF_ERROR(run_round(Round::kLast));
    }
    return run_round(Round::kCompareOnly);
  }

  // The final pause consists of the round in progress and the last round, which is rehearsed now
  // and then to measure it. Rehearsals add at most a tenth to the work.
  Status keep_in_sync() {
    using Clock = std::chrono::steady_clock;
    constexpr Clock::duration kReportInterval = std::chrono::seconds(5);
    const auto format = [](Clock::duration time) {
      return format_duration(static_cast<uint64_t>(time / std::chrono::milliseconds(1)));
    };
    Clock::time_point previous_begin = Clock::now();
    Clock::time_point rehearse_at = previous_begin + std::chrono::seconds(1);
    Clock::time_point report_at = rehearse_at;
    Clock::duration round = {};
    Clock::duration rehearsal = {};
    while (!is_stopping()) {
      const Clock::time_point begin = Clock::now();
      RETURN_IF_ERROR(run_round(begin >= rehearse_at ? Round::kRehearsal : Round::kChanged));
      const Clock::time_point end = Clock::now();
      if (begin >= rehearse_at) {
        rehearsal = end - begin;
        rehearse_at = end + std::max(kReportInterval, 10 * (rehearsal - round));
      } else {
        round = end - begin;
      }
      if (end >= report_at && (rehearsal.count() > 0 || round > kReportInterval)) {
        context_.io().error(
            str_format("quorate: {} behind; the final pause would now take about {}\n",
                       format(end - previous_begin), format(round + std::max(round, rehearsal))));
        report_at = end + kReportInterval;
      }
      previous_begin = begin;
      std::this_thread::sleep_for(std::chrono::milliseconds(20));
    }
    return Status::success();
  }

  Status run_round(Round round) {
    const bool source_has_swapped = source_.begin_round(round == Round::kLast);
    const bool target_has_swapped = target_.begin_round(false);
    RETURN_IF_ERROR(poll_changes());
    KeyChanges changes = std::exchange(source_changes_, {});
    changed_keys_ = std::move(changes.keys);
    RETURN_IF_ERROR(record_used_databases());
    if (source_has_swapped || target_has_swapped || changes.is_incomplete ||
        target_changes_.is_incomplete) {
      context_.io().error("quorate: changes may have been missed; copying everything again\n");
      return copy_everything();
    }
    // Any later XADD to a rewound stream may use an ID that update_stream() would skip.
    const bool may_have_rewound = source_.may_have_rewound_stream();
    for (Database& database : databases_) {
      if (may_have_rewound) {
        database.verified_streams.clear();
      }
      for (const std::string& key :
           round == Round::kCompareOnly ? changed_keys_ : changes.new_keys) {
        database.verified_streams.erase(key);
      }
      RETURN_IF_ERROR(choose_keys(database, round));
    }
    if (round != Round::kCompareOnly) {
      RETURN_IF_ERROR(for_each_batch("copying", &DatabaseCopier::copy));
      RETURN_IF_ERROR(record_used_databases());
    }
    const std::set<std::string> target_keys = std::exchange(target_changes_.keys, {});
    target_changes_.new_keys.clear();
    for (Database& database : databases_) {
      add_disturbed_keys(database, target_keys, round);
    }
    RETURN_IF_ERROR(for_each_batch("comparing", &DatabaseCopier::compare));
    for (Database& database : databases_) {
      database.keys.clear();
      std::erase_if(database.disturbed_keys,
                    [&](const std::string& key) { return !database.failures.contains(key); });
    }
    return Status::success();
  }

  Status choose_keys(Database& database, Round round) {
    Strings& keys = database.keys;
    if (database.has_had_keys) {
      keys.assign(changed_keys_.begin(), changed_keys_.end());
    }
    if (round == Round::kRehearsal || round == Round::kLast) {
      for (const auto& [key, reason] : database.failures) {
        if (!database.disturbed_keys.contains(key)) {
          keys.push_back(key);
        }
      }
      RETURN_IF_ERROR(add_differing_streams(database));
    }
    for (const std::string& key : keys) {
      database.failures.erase(key);
      database.disturbed_keys.erase(key);
    }
    return Status::success();
  }

  // Redis reports every change of a stream's entries, but not those of its groups or of XSETID.
  Status add_differing_streams(Database& database) {
    Strings unchanged;
    std::ranges::set_difference(database.streams, changed_keys_, std::back_inserter(unchanged));
    for (Keys rest = unchanged; !rest.empty();) {
      const Keys keys = rest.first(std::min(kKeysPerPipeline, rest.size()));
      rest = rest.subspan(keys.size());
      RETURN_IF_ERROR(select(database));
      const Result<Strings> differing = streams_with_other_outline(source_, target_, keys);
      RETURN_IF_ERROR(differing);
      database.keys.insert(database.keys.end(), differing->begin(), differing->end());
      RETURN_IF_ERROR(poll_changes());
    }
    return Status::success();
  }

  // Adds the keys that have changed in the target for another reason than this round's copying.
  // REQUIRES: database.keys is sorted.
  void add_disturbed_keys(Database& database, const std::set<std::string>& changed, Round round) {
    std::set<std::string> added;
    if (round == Round::kLast) {
      added = database.disturbed_keys;
    }
    for (const std::string& key : changed) {
      if (database.has_had_keys && source_.slots[slot_of(key)] &&
          !database.failures.contains(key) && !std::ranges::binary_search(database.keys, key)) {
        added.insert(key);
      }
    }
    for (const std::string& key : added) {
      database.failures.erase(key);
      database.disturbed_keys.insert(key);
      database.keys.push_back(key);
    }
  }

  // ---- output -----------------------------------------------------------------------------------

  // Draws a progress bar on the terminal. A `total` of 0 erases it.
  void show_progress(std::string_view verb, size_t done, size_t total) {
    constexpr size_t kWidth = 30;
    std::string line = "\r\x1b[K";
    if (total != 0) {
      const size_t filled_width = kWidth * done / total;
      line += str_format("{} [{}{}] {} of {} keys", verb, std::string(filled_width, '#'),
                         std::string(kWidth - filled_width, '.'), done, total);
    }
    context_.io().error(::isatty(STDERR_FILENO) == 1 ? line : "");
  }

  void print_about_key(const Database& database, const std::string& key, const std::string& text) {
    constexpr size_t kShownBytes = 200;
    context_.io().error(str_format("quorate: database {}, key '{}': {}\n", database.source,
                                   escape_for_terminal(key.substr(0, kShownBytes)),
                                   escape_for_terminal(text)));
  }

  // Reports a collection that was copied, but that an application may fail to read as a whole.
  void warn_if_large(Database& database, const std::string& key, size_t bytes) {
    if (source_.is_quorate || bytes <= limits::kRedisReplyBytesMax ||
        !database.large_keys.insert(key).second) {
      return;
    }
    std::string text = str_format("warning: it has {} MiB, so ", bytes >> 20);
    if (bytes > limits::kRedisReadReplyBytesMax) {
      text += "it can only be read in pages";
    } else {
      text += "a script or a MULTI that writes cannot read all of it";
    }
    show_progress({}, 0, 0);
    print_about_key(database, key, text);
  }

  // Prints the libraries and keys that could not be copied or that differ. While --follow is still
  // running, it skips keys that have changed again, because those are expected to differ.
  void print_failures() {
    for (const auto& [name, reason] : library_failures_) {
      context_.io().error(
          str_format("quorate: library {}: {}\n", escape_for_terminal(name), reason));
    }
    for (const Database& database : databases_) {
      for (const auto& [key, reason] : database.failures) {
        if (is_stopping() || !source_changes_.keys.contains(key)) {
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
  const bool is_forced_;
  const bool overwrites_;
  const bool is_dry_run_;
  CopyEnd& source_;
  CopyEnd& target_;
  KeyChanges source_changes_;
  KeyChanges target_changes_;           // including those by this copy
  bool tracks_target_ = false;          // false while everything is being copied
  std::set<std::string> changed_keys_;  // the changes in the source that this round copies
  bool all_databases_ = true;
  std::vector<Database> databases_;
  Failures library_failures_;
  Loss element_loss_;  // only counted if guards_mirror()
};

std::string dry_run_summary(const CommandContext& context, const DatabaseCopier& copier) {
  const bool mirrors = context.arguments().has("--mirror");
  const auto& [in_source, in_both, only_in_target] = copier.census;
  if (context.json()) {
    return json::serialize(json::object{{"dry_run", true},
                                        {"copied", in_source},
                                        {"overwritten", in_both},
                                        {"deleted", mirrors ? only_in_target : 0},
                                        {"extra", mirrors ? 0 : only_in_target},
                                        {"libraries", copier.libraries},
                                        {"deleted_libraries", copier.deleted_libraries}});
  }
  std::string text = str_format("dry run, nothing changed: {} keys copied", in_source);
  const auto add = [&text](uint64_t count, const char* what) {
    if (count != 0) {
      text += str_format(", {}{}", count, what);
    }
  };
  add(in_both, " of them overwritten");
  add(only_in_target, mirrors ? " deleted" : " only in the target");
  add(copier.libraries, " libraries copied");
  add(copier.deleted_libraries, " libraries deleted");
  return text;
}

// Runs the copy, and prints its verdict.
ExitCode run_copier(CommandContext& context, DatabaseCopier& copier) {
  if (const Status status = copier.run(); !status.ok()) {
    context.report_partial_progress("copied", copier.copied);
    return context.fail(status);
  }
  if (context.arguments().has("--dry-run")) {
    context.print(dry_run_summary(context, copier) + "\n");
    return ExitCode::kDone;
  }
  const json::object summary_json = {{"copied", copier.copied},
                                     {"deleted", copier.deleted},
                                     {"libraries", copier.libraries},
                                     {"deleted_libraries", copier.deleted_libraries},
                                     {"failed", copier.failed}};
  std::string text = pluralize(copier.copied, "key");
  if (copier.libraries != 0) {
    text += str_format(" and {} libraries", copier.libraries);
  }
  text += " copied";
  if (copier.deleted != 0) {
    text += str_format(", {} deleted", copier.deleted);
  }
  if (copier.deleted_libraries != 0) {
    text += str_format(", {} libraries deleted", copier.deleted_libraries);
  }
  if (context.json()) {
    context.print(json::serialize(summary_json) + "\n");
  } else if (copier.failed == 0) {
    context.print(str_format("ok, {}; both sides are the same\n", text));
  } else {
    context.print(str_format("{}; {} could not be copied or differ\n", text, copier.failed));
  }
  return copier.failed == 0 ? ExitCode::kDone : ExitCode::kRefused;
}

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

// The "other" end is the one that --keyspace does not name.
ExitCode kv_copy(CommandContext& context, bool is_export) {
  const Arguments& arguments = context.arguments();
  const std::string place = arguments.words.empty() ? "" : arguments.words[0];
  const std::string other_keyspace = arguments.value("--source-keyspace").value_or("");
  std::optional<RedisUrl> url;
  if (RedisUrl::is_url(place)) {
    const Result<RedisUrl> parsed = RedisUrl::parse(place);
    if (!parsed.ok()) {
      return context.usage_error(parsed.status().message());
    }
    if (kv::parse_database_name(other_keyspace) != 0) {
      return context.usage_error("name the database in the URL, and not in --source-keyspace");
    }
    url = *parsed;
    url->keyspace = other_keyspace;
    if (const char* const password = std::getenv("REDISCLI_AUTH");
        password && url->password.empty()) {
      url->password = password;
    }
  } else if (arguments.has("--redis-authority") ||
             (!place.empty() && (arguments.has("--follow") || !other_keyspace.empty()))) {
    return context.usage_error(
        "--redis-authority needs redis://, and --follow and --source-keyspace do not take a file");
  }
  const Result<std::unique_ptr<CopyEnd>> other = place.empty()
                                                     ? open_keyspace_end(context, other_keyspace)
                                                     : open_redis_end(context, url, place);
  if (!other.ok()) {
    return context.fail(other.status());
  }
  const std::string keyspace = arguments.value("--keyspace").value_or(name_of_database(0));
  const std::unique_ptr<CopyEnd> own = open_keyspace_end(context, keyspace);
  CopyEnd& source = is_export ? *own : **other;
  CopyEnd& target = is_export ? **other : *own;
  if (source.is_quorate && target.is_quorate) {
    source.label = "the source";
    target.label = "the target";
  }
  DatabaseCopier copier(context, source, target);
  if (url && url->db) {
    const uint32_t own_db = arguments.has("--keyspace") ? 0 : *url->db;
    if (own_db >= redis::kDatabaseCount) {
      return context.fail(missing_database_error(own_db, *own));
    }
    copier.restrict_to(is_export ? own_db : *url->db, is_export ? *url->db : own_db);
  } else if (kv::parse_database_name(is_export ? keyspace : other_keyspace) != 0) {
    copier.restrict_to(0, 0);
  }
  return run_copier(context, copier);
}

// Exports all 16 Redis databases of a keyspace as Redis commands. --keyspace can also select a
// single database: "shop:db3" is database 3 of the keyspace "shop", and "default" is database 0 of
// the default keyspace.
Status export_resp(CommandContext& context, const ExportOutput& output, uint64_t& exported) {
  const std::optional<std::string> keyspace = context.arguments().value("--keyspace");
  const auto source = open_keyspace_end(context, keyspace.value_or(name_of_database(0)));
  RespExportSink sink(output);
  if (!context.arguments().has("--prefix")) {
    const auto libraries = libraries_of(*source);
    RETURN_IF_ERROR(libraries);
    for (const auto& [name, code] : *libraries) {
      RETURN_IF_ERROR(sink.add_command({}, {"FUNCTION", "LOAD", "REPLACE", code}));
    }
  }
  for (uint32_t db = 0; db == 0 || (keyspace != kv::kDefaultKeyspace && source->select(db).ok());
       ++db) {
    bool is_selected = db == 0;
    const auto write_page = [&](Strings keys) {
      if (!keys.empty() && !std::exchange(is_selected, true)) {
        RETURN_IF_ERROR(sink.add_command({}, {"SELECT", std::to_string(db)}));
      }
      exported += keys.size();
      RETURN_IF_ERROR(read_keys(*source, keys, sink));
      const auto failure = sink.failures.begin();
      if (!sink.failures.empty()) {
        return Status(
            Code::kPreconditionFailed,
            str_format("the key {}: {}", escape_for_terminal(failure->first), failure->second));
      }
      return Status::success();
    };
    RETURN_IF_ERROR(source->list_keys(write_page));
  }
  return Status::success();
}

}  // namespace quorate::cli
