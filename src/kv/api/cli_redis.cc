// SPDX-License-Identifier: Apache-2.0
// quorate kv: import from a running Redis, and export as its commands.
#include <unistd.h>

#include <algorithm>
#include <boost/json/serialize.hpp>
#include <cstdlib>
#include <set>

#include "base/text.h"
#include "cli/files.h"
#include "cli/table.h"
#include "kv/api/cli.h"
#include "kv/api/cli_copy.h"
#include "kv/keyspaces.h"
#include "redis/call.h"

namespace quorate::cli {

namespace json = boost::json;
using kv::name_of_database;

namespace {

// ---- import ------------------------------------------------------------------------------------

class RedisImport {
 public:
  explicit RedisImport(Session& session)
      : session_(session), overwrites_(session.arguments().has("--force")) {}

  Status run(const RedisUrl& url) {
    RETURN_IF_ERROR(
        source_.connect(url, session_.arguments().value("--redis-authority").value_or("")));
    RETURN_IF_ERROR(choose_databases(url));
    for (Database& database : databases_) {
      RETURN_IF_ERROR(list_keys(database));
      RETURN_IF_ERROR(overwrites_ ? Status::success() : check_absent(database));
    }
    RETURN_IF_ERROR(copy_functions());
    RETURN_IF_ERROR(each_batch("copying", &RedisImport::copy));
    for (Database& database : databases_) {
      RETURN_IF_ERROR(list_keys(database));
    }
    return each_batch("comparing", &RedisImport::compare);
  }

  uint64_t copied = 0;
  uint64_t libraries = 0;
  uint64_t failed = 0;

 private:
  using Failures = std::map<std::string, std::string>;
  using Keys = std::span<const std::string>;
  struct Database {
    uint32_t number = 0;
    std::string keyspace;
    Strings keys = {};  // sorted, and without the keys that have failed
    Failures failures = {};
  };

  Status choose_databases(const RedisUrl& url) {
    const Result<ReplyTree> info = source_.ask({"INFO"});
    RETURN_IF_ERROR(info);
    if (info->text.find("cluster_enabled:1") != std::string::npos) {
      session_.io().error("quorate: this is one node of a Redis Cluster; import each master\n");
    }
    const std::optional<std::string> keyspace = session_.arguments().value("--keyspace");
    std::set<uint32_t> numbers = {url.db.value_or(0)};
    for (size_t at = 0; !url.db && (at = info->text.find("\ndb", at)) != std::string::npos;) {
      numbers.insert(static_cast<uint32_t>(std::atoi(info->text.c_str() + (at += 3))));
    }
    for (uint32_t number = 1; !url.db && number < redis::kDatabases; ++number) {
      if (!keyspace.has_value() && source_.ask({"SELECT", std::to_string(number)}).ok()) {
        numbers.insert(number);  // even if empty now: it may get a key during the copy
      }
    }
    if (keyspace.has_value() ? numbers.size() > 1 : *numbers.rbegin() >= redis::kDatabases) {
      const std::string last = std::to_string(*numbers.rbegin());
      return Status(Code::kInvalidArgument,
                    "database " + last + " needs a keyspace of its own: import one database at " +
                        "a time, as in redis://HOST/" + last + " --keyspace NAME");
    }
    for (const uint32_t number : numbers) {
      databases_.push_back({number, keyspace.value_or(name_of_database(number))});
    }
    return Status::success();
  }

  // Adds the keys that the Redis database has now to database.keys. The import calls this again
  // before comparing, to detect keys that were created during the copy.
  Status list_keys(Database& database) {
    RETURN_IF_ERROR(source_.ask({"SELECT", std::to_string(database.number)}));
    Strings& keys = database.keys;
    std::string cursor = "0";
    do {
      const Result<ReplyTree> page = source_.ask({"SCAN", cursor, "COUNT", "1000"});
      RETURN_IF_ERROR(page);
      cursor = page->at(0).text;
      for (const ReplyTree& key : page->at(1).items) {
        const std::string_view error = redis::key_error(key.text);
        if (error.empty()) {
          keys.push_back(key.text);
        } else {
          fail(database, key.text, error);
        }
      }
    } while (cursor != "0" && !cursor.empty());
    std::erase_if(keys, [&](const std::string& key) { return database.failures.contains(key); });
    std::sort(keys.begin(), keys.end());
    keys.erase(std::unique(keys.begin(), keys.end()), keys.end());
    return Status::success();
  }

  Status check_absent(const Database& database) {
    KeyspacePeer target(session_, database.keyspace);
    const Result<Strings> found = existing_keys(target, database.keys);
    RETURN_IF_ERROR(found);
    return found->empty() ? Status::success()
                          : exists("the key " + shown(found->front()) + " of " + database.keyspace);
  }

  static Status exists(const std::string& what) {
    return Status(Code::kAlreadyExists,
                  what + " exists, so nothing was copied; use --force to overwrite it");
  }

  Status copy_functions() {
    KeyspacePeer target(session_, databases_.front().keyspace);
    const auto theirs = libraries_of(source_);
    const auto ours = libraries_of(target);
    RETURN_IF_ERROR(theirs);
    RETURN_IF_ERROR(ours);
    for (const auto& [name, code] : *theirs) {
      if (!overwrites_ && ours->contains(name) && ours->at(name) != code) {
        return exists("the library " + shown(name));
      }
    }
    for (const auto& [name, code] : *theirs) {
      const Status status = target.ask({"FUNCTION", "LOAD", "REPLACE", code}).status();
      ++(status.ok() ? libraries : failed);
      if (!status.ok()) {
        session_.io().error("quorate: library " + shown(name) + ": " + status.message() + "\n");
      }
    }
    return Status::success();
  }

  Result<Failures> copy(Peer& target, Keys keys) {
    KeyWriter writer(target);
    RETURN_IF_ERROR(read_keys(source_, keys, writer));
    RETURN_IF_ERROR(writer.finish());
    copied += keys.size() - writer.failures.size();
    return std::move(writer.failures);
  }

  Result<Failures> compare(Peer& target, Keys keys) { return compare_keys(source_, target, keys); }

  Status each_batch(std::string_view verb, Result<Failures> (RedisImport::*work)(Peer&, Keys)) {
    constexpr size_t kBatchKeys = 5 * kKeysAtOnce;
    size_t total = 0;
    for (const Database& database : databases_) {
      total += database.keys.size();
    }
    size_t done = 0;
    for (Database& database : databases_) {
      RETURN_IF_ERROR(source_.ask({"SELECT", std::to_string(database.number)}));
      KeyspacePeer target(session_, database.keyspace);
      for (Keys rest = database.keys; !rest.empty();) {
        const auto keys = rest.first(std::min(kBatchKeys, rest.size()));
        rest = rest.subspan(keys.size());
        show_progress(verb, done, total);
        const Result<Failures> failures = (this->*work)(target, keys);
        show_progress({}, 0, 0);
        RETURN_IF_ERROR(failures);
        for (const auto& [key, reason] : *failures) {
          fail(database, key, reason);
        }
        done += keys.size();
      }
    }
    return Status::success();
  }

  // Draws a progress bar on the terminal. A `total` of 0 erases it.
  void show_progress(std::string_view verb, size_t done, size_t total) {
    constexpr size_t kWidth = 30;
    std::string line = "\r\x1b[K";
    if (total != 0) {
      const size_t full = kWidth * done / total;
      line += std::string(verb) + " [" + std::string(full, '#') + std::string(kWidth - full, '.') +
              "] " + std::to_string(done) + " of " + std::to_string(total) + " keys";
    }
    session_.io().error(::isatty(STDERR_FILENO) == 1 ? line : "");
  }

  void fail(Database& database, const std::string& key, std::string_view reason) {
    constexpr size_t kShownBytes = 200;
    if (database.failures.emplace(key, reason).second) {
      ++failed;
      session_.io().error("quorate: database " + std::to_string(database.number) + ", key '" +
                          shown(key.substr(0, kShownBytes)) + "': " + shown(reason) + "\n");
    }
  }

  Session& session_;
  const bool overwrites_;
  RedisPeer source_;
  std::vector<Database> databases_;
};

// ---- export ------------------------------------------------------------------------------------

class RespExport final : public KeySink {
 public:
  explicit RespExport(const ExportOutput& output) : output_(output) {}
  Status add_command(const std::string&, Strings command) override {
    std::string bytes;
    append_resp(command, bytes);
    return output_(bytes);
  }

 private:
  const ExportOutput& output_;
};

}  // namespace

Exit kv_import_redis(Session& session) {
  Result<RedisUrl> url = RedisUrl::parse(session.arguments().words[0]);
  if (!url.ok()) {
    return session.usage_error(url.status().message());
  }
  if (const char* const password = std::getenv("REDISCLI_AUTH");
      password && url->password.empty()) {
    url->password = password;
  }
  RedisImport import(session);
  if (const Status status = import.run(*url); !status.ok()) {
    session.tell_done("copied", import.copied);
    return session.fail(status);
  }
  const json::object said = {
      {"copied", import.copied}, {"libraries", import.libraries}, {"failed", import.failed}};
  std::string text = std::to_string(import.copied) + " keys";
  text += import.libraries == 0 ? "" : " and " + std::to_string(import.libraries) + " libraries";
  session.print(session.json()       ? json::serialize(said) + "\n"
                : import.failed == 0 ? "ok, " + text + " copied; both sides are the same\n"
                                     : text + " copied; " + std::to_string(import.failed) +
                                           " could not be copied or differ\n");
  return import.failed == 0 ? Exit::kDone : Exit::kRefused;
}

// Exports the keyspace that --keyspace names, or all 16 Redis databases if the flag is missing.
Status export_resp(Session& session, const ExportOutput& output, uint64_t& exported) {
  const std::optional<std::string> only = session.arguments().value("--keyspace");
  RespExport sink(output);
  if (!session.arguments().has("--prefix")) {
    KeyspacePeer home(session, only.value_or(name_of_database(0)));
    const auto libraries = libraries_of(home);
    RETURN_IF_ERROR(libraries);
    for (const auto& [name, code] : *libraries) {
      RETURN_IF_ERROR(sink.add_command({}, {"FUNCTION", "LOAD", "REPLACE", code}));
    }
  }
  for (uint32_t number = 0; number < (only.has_value() ? 1 : redis::kDatabases); ++number) {
    const std::string keyspace = only.value_or(name_of_database(number));
    KeyspacePeer source(session, keyspace);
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
      return sink.failures.empty()
                 ? Status::success()
                 : Status(Code::kPreconditionFailed,
                          "the key " + shown(failure->first) + ": " + failure->second);
    };
    RETURN_IF_ERROR(each_page_of(session, keyspace, true, write_page));
  }
  return Status::success();
}

}  // namespace quorate::cli
