// SPDX-License-Identifier: Apache-2.0
#include "programs/cli/commands/migrate/copy_end.h"

#include <algorithm>
#include <map>
#include <mutex>
#include <sstream>
#include <thread>

#include "base/format.h"
#include "base/text.h"
#include "env/thread.h"
#include "kv/client/keyspaces.h"
#include "programs/cli/commands/kv.h"
#include "programs/cli/table.h"

namespace quorate::cli {
namespace {

// Returns the name and version from the reply to INFO, if no test has run with so new a release.
std::string untested_release_in(const std::string& info) {
  struct Release {
    std::string_view name;
    std::pair<int, int> newest_tested;
  };
  // Valkey comes first, because it reports a version of Redis too.
  constexpr Release kReleases[] = {{"Valkey", {9, 1}}, {"Redis", {8, 8}}};
  for (const auto& [name, newest_tested] : kReleases) {
    const std::string field = str_format("\n{}_version:", lower_case(name));
    if (const size_t at = info.find(field); at != std::string::npos) {
      const size_t begin = at + field.size();
      const std::string text = info.substr(begin, info.find_first_of("\r\n", begin) - begin);
      const std::pair version(std::atoi(text.c_str()), std::atoi(&text[text.find('.') + 1]));
      return version > newest_tested ? str_format("{} {}", name, escape_for_terminal(text)) : "";
    }
  }
  return "";
}

class RedisEnd final : public CopyEnd {
 public:
  Status open(CommandContext& context, const std::optional<RedisUrl>& url,
              const std::string& path) {
    label = "Redis";
    url_ = url.value_or(RedisUrl());
    ca_file_ = context.arguments().value("--redis-authority").value_or("");
    if (url) {
      RETURN_IF_ERROR(server_.connect(url_, ca_file_));
    } else {
      RETURN_IF_ERROR(rdb_loader_.start(path, server_));
    }
    const Result<ReplyTree> info = run_one({"INFO"});
    RETURN_IF_ERROR(info);
    is_quorate = info->text.contains("quorate_version:");
    if (!is_quorate) {
      untested_release = untested_release_in(info->text);
      RETURN_IF_ERROR(probe_features());
    }
    // Every node of Quorate serves all slots.
    if (!is_quorate && info->text.contains("cluster_enabled:1")) {
      return read_slots();
    }
    return Status::success();
  }

  Result<std::vector<ReplyTree>> run(const std::vector<Strings>& commands) override {
    return server_.run(commands);
  }

  Status select(uint32_t db) override { return run_one({"SELECT", std::to_string(db)}).status(); }

  Status list_keys(const std::function<Status(Strings)>& visit_page) override {
    for (std::string cursor = "0"; !cursor.empty();) {
      const Result<ReplyTree> page = run_one({"SCAN", cursor, "COUNT", "1000"});
      RETURN_IF_ERROR(page);
      cursor = page->at(0).text == "0" ? "" : page->at(0).text;
      Strings keys;
      for (const ReplyTree& key : page->at(1).items) {
        keys.push_back(key.text);
      }
      RETURN_IF_ERROR(visit_page(std::move(keys)));
    }
    return Status::success();
  }

  Result<std::set<uint32_t>> used_databases() override {
    const Result<ReplyTree> info = run_one({"INFO", "keyspace"});
    RETURN_IF_ERROR(info);
    std::set<uint32_t> used;
    for (size_t at = 0; (at = info->text.find("\ndb", at)) != std::string::npos;) {
      used.insert(static_cast<uint32_t>(std::atoi(info->text.c_str() + (at += 3))));
    }
    return used;
  }

  std::string describe_database(uint32_t db) const override {
    return str_format("database {} of Redis", db);
  }

  // Uses CLIENT TRACKING in broadcast mode, which names no database and omits the changes of
  // consumer groups. In RESP2, invalidations only arrive as Pub/Sub messages, so the connection
  // names itself as the REDIRECT target, and subscribes.
  Status start_tracking() override {
    calls_ = fetch_call_counts();
    RETURN_IF_ERROR(tracker_.emplace().connect(url_, ca_file_));
    if (is_quorate) {
      RETURN_IF_ERROR(tracker_->run_one({"HELLO", "3"}));
      return tracker_->run_one(barrier()).status();
    }
    const Result<ReplyTree> id = tracker_->run_one({"CLIENT", "ID"});
    RETURN_IF_ERROR(id);
    RETURN_IF_ERROR(tracker_->run_one({"CLIENT", "TRACKING", "ON", "BCAST", "REDIRECT", id->text}));
    return tracker_->run_one({"SUBSCRIBE", "__redis__:invalidate"}).status();
  }

  // Reads the invalidations up to the reply to barrier(). This takes two of them, because Redis
  // sends invalidations at the end of an event loop iteration, possibly after the first reply.
  Status poll(KeyChanges& changes) override {
    for (int count = 0; count < 2; ++count) {
      Result<std::vector<ReplyTree>> replies = tracker_->run({barrier()});
      RETURN_IF_ERROR(replies);
      for (ReplyTree& reply = replies->front(); reply.at(0).text != "pong" && reply.text != "OK";) {
        if (reply.at(0).text != "message" && reply.at(0).text != "invalidate") {
          return Status(Code::kUnavailable,
                        "Redis has stopped reporting changes: " + escape_for_terminal(reply.text));
        }
        changes.is_incomplete = changes.is_incomplete || reply.items.back().is_null();
        for (const ReplyTree& key : reply.items.back().items) {
          changes.keys.insert(key.text);
        }
        RETURN_IF_ERROR(tracker_->receive(reply));
      }
    }
    return Status::success();
  }

  // Redis does not report the keys that SWAPDB changes, so this function watches the SWAPDB counter
  // in INFO commandstats. If Redis has no statistics, the result is true only in the last round.
  bool begin_round(bool is_last) override {
    earlier_calls_ = std::exchange(calls_, fetch_call_counts());
    if (calls_.empty()) {
      return is_last;
    }
    return may_have_run({"swapdb"}, calls_);
  }

  // Redis does not report the key of an XSETID.
  bool may_have_rewound_stream() override { return may_have_run({"xsetid"}, calls_); }

  // A replaced stream can have the old IDs with other contents, and Redis does not say how a key
  // has changed. But each of its entries has needed an XADD, or else one of a few rare commands.
  // A node of Quorate counts only the commands of its own clients, which proves nothing.
  bool may_have_replaced_stream(uint64_t length) override {
    CallCounts now = fetch_call_counts();
    return is_quorate ||
           may_have_run(
               {"copy", "move", "rename", "renamenx", "restore", "restore-asking", "xsetid"},
               now) ||
           std::cmp_greater_equal(now["xadd"] - earlier_calls_["xadd"], length);
  }

 private:
  using CallCounts = std::map<std::string, int64_t>;

  // A server that has one of these commands complains about its missing arguments.
  Status probe_features() {
    const Result<std::vector<ReplyTree>> replies = run({{"SPEXPIRETIME"}, {"BLESS"}});
    RETURN_IF_ERROR(replies);
    has_member_ttls = replies->front().text.starts_with("ERR wrong number of arguments");
    has_blessed_keys = replies->back().text.starts_with("ERR wrong number of arguments");
    return Status::success();
  }

  // A node of Quorate may answer a PING before it knows of the latest writes, but CLIENT TRACKING
  // waits for them. Only RESP3 allows that command between invalidations.
  [[nodiscard]] Strings barrier() const {
    return is_quorate ? Strings{"CLIENT", "TRACKING", "ON", "BCAST"} : Strings{"PING"};
  }

  // Returns the number of calls of each command, or nothing if the server does not report them.
  CallCounts fetch_call_counts() {
    constexpr std::string_view kCallsField = ":calls=";
    const Result<ReplyTree> info = run_one({"INFO", "commandstats"});
    std::istringstream lines(info.ok() ? info->text : "");
    CallCounts calls;
    for (std::string line; std::getline(lines, line);) {
      if (const size_t at = line.find(kCallsField); at != std::string::npos) {
        calls[line.substr(0, at).substr(line.find('_') + 1)] =
            std::atoll(&line[at + kCallsField.size()]);
      }
    }
    return calls;
  }

  // Also returns true after CONFIG RESETSTAT, which could hide a call. A reset shows in two ways: a
  // counter has decreased, or the INFO counter has not grown despite our own INFO calls.
  bool may_have_run(const Strings& commands, CallCounts now) {
    const auto has_run = [&](const std::string& name) { return now[name] != earlier_calls_[name]; };
    return earlier_calls_.empty() || std::ranges::any_of(commands, has_run) ||
           now["info"] <= earlier_calls_["info"] ||
           std::ranges::any_of(earlier_calls_,
                               [&now](const auto& old) { return now[old.first] < old.second; });
  }

  // Reads which hash slots the server owns, as one master of a Redis Cluster.
  Status read_slots() {
    const Result<ReplyTree> nodes = run_one({"CLUSTER", "NODES"});
    RETURN_IF_ERROR(nodes);
    const std::string own_line =
        nodes->text.substr(std::min(nodes->text.find("myself"), nodes->text.size()));
    std::istringstream words(own_line.substr(0, own_line.find('\n')));
    constexpr int kWordsBeforeSlots = 6;
    slots.reset();
    std::string word;
    for (int position = 0; words >> word; ++position) {
      uint32_t first = 0;
      uint32_t last = 0;
      if (position >= kWordsBeforeSlots &&
          parse_whole_number(word.substr(0, word.find('-')), first) &&
          parse_whole_number(word.substr(word.find('-') + 1), last)) {
        for (uint32_t slot = first; slot <= last && slot < kSlots; ++slot) {
          slots.set(slot);
        }
      }
    }
    return Status::success();
  }

  RedisUrl url_;
  std::string ca_file_;
  RdbLoaderProcess rdb_loader_;
  RedisServerEndpoint server_;
  std::optional<RedisServerEndpoint> tracker_;
  CallCounts calls_;          // when this round began
  CallCounts earlier_calls_;  // when the previous round began
};

// Uses only the HTTP API, whose requests any node serves, so a copy outlasts a failover.
class KeyspaceEnd final : public CopyEnd {
 public:
  KeyspaceEnd(CommandContext& context, const std::string& keyspace)
      : context_(context.arguments(), context.client_options(), "", context.io()),
        keyspace_(keyspace),
        own_database_(kv::parse_database_name(keyspace)),
        selected_(keyspace),
        feed_client_(context.blocking_client(Duration())) {
    label = "Quorate";
  }

  Result<std::vector<ReplyTree>> run(const std::vector<Strings>& commands) override {
    return KeyspaceEndpoint(context_, selected_).run(commands);
  }

  Status select(uint32_t db) override {
    if (db >= database_count()) {
      return Status(Code::kPreconditionFailed, keyspace_ + " has no such database");
    }
    selected_ = describe_database(db);
    return Status::success();
  }

  Status list_keys(const std::function<Status(Strings)>& visit_page) override {
    return for_each_page(context_, selected_, true, [&](const boost::json::array& items) {
      Strings keys;
      for (const boost::json::value& item : items) {
        keys.push_back(get_bytes(item.as_object(), "key"));
      }
      return visit_page(std::move(keys));
    });
  }

  Result<std::set<uint32_t>> used_databases() override {
    const std::lock_guard lock(mutex_);
    for (; counted_databases_ < database_count(); ++counted_databases_) {
      const Result<client::HttpResponse> stats =
          context_.call({.target = "/v1/kv:stats?keyspace=" +
                                   percent_encode(describe_database(counted_databases_))});
      RETURN_IF_ERROR(stats);
      if (get_number(response_object(stats), "keys") != 0) {
        used_databases_.insert(counted_databases_);
      }
    }
    return used_databases_;
  }

  std::string describe_database(uint32_t db) const override {
    return kv::name_of_database(db, keyspace_);
  }

  // A busy group keeps its changes only for about a second, which a large key or a sort of all
  // names can outlast. So a thread reads them between the calls of poll(), which reports any error.
  Status start_tracking() override {
    feed_thread_ = {};
    positions_.assign(1, std::nullopt);
    changes_ = {};
    counted_databases_ = 0;
    RETURN_IF_ERROR(read_feed());
    const auto read_until_stopped = [this](const std::stop_token& stop) {
      for (; !stop.stop_requested(); std::this_thread::sleep_for(std::chrono::milliseconds(30))) {
        const std::lock_guard lock(mutex_);
        (void)read_feed();
      }
    };
    feed_thread_ = env::start_thread_without_signals<std::jthread>(read_until_stopped);
    return Status::success();
  }

  Status poll(KeyChanges& changes) override {
    const std::lock_guard lock(mutex_);
    RETURN_IF_ERROR(read_feed());
    changes.keys.merge(changes_.keys);
    changes.new_keys.merge(changes_.new_keys);
    changes.is_incomplete |= std::exchange(changes_, {}).is_incomplete;
    return Status::success();
  }

 private:
  [[nodiscard]] uint32_t database_count() const {
    return own_database_ == 0 ? redis::kDatabaseCount : 1;
  }

  Status read_feed() {
    for (size_t partition = 0; partition < positions_.size(); ++partition) {
      for (uint64_t end = UINT64_MAX; positions_[partition].value_or(0) < end;) {
        UrlBuilder url(str_format("/v1/keyspaces/{}/changes", percent_encode(keyspace_)));
        url.add("partition", std::to_string(partition));
        if (positions_[partition].has_value()) {
          url.add("after", std::to_string(*positions_[partition]));
        }
        const auto response = feed_client_.call({.target = url.text(), .idempotent = true});
        // A keyspace that was dropped may be created again, with other keys and revisions.
        if (const Code code = response.status().code();
            (code == Code::kPreconditionFailed || code == Code::kNotFound) &&
            std::exchange(positions_[partition], std::nullopt).has_value()) {
          changes_.is_incomplete = true;
          counted_databases_ = 0;
          continue;
        }
        RETURN_IF_ERROR(response);
        const boost::json::object page = response_object(response);
        record_changes(get_list(page, "changes"));
        positions_.resize(std::max<size_t>(positions_.size(), get_number(page, "partitions")));
        positions_[partition] = get_number(page, "after");
        end = std::min(end, get_number(page, "revision"));
      }
    }
    return Status::success();
  }

  void record_changes(const boost::json::array& changes) {
    for (const boost::json::value& element : changes) {
      const boost::json::object& change = element.as_object();
      const auto db = static_cast<uint32_t>(get_number(change, "database") - own_database_);
      if (db >= database_count()) {
        continue;
      }
      const std::string key = get_bytes(change, "key");
      used_databases_.insert(db);
      if (key.empty()) {
        changes_.is_incomplete = true;
        continue;
      }
      changes_.keys.insert(key);
      if (get_flag(change, "new")) {
        changes_.new_keys.insert(key);
      }
    }
  }

  CommandContext context_;  // with its own connection, since both ends may be read at once
  const std::string keyspace_;
  const uint32_t own_database_;
  std::string selected_;
  std::mutex mutex_;  // guards the following members while the thread runs
  client::HttpClient feed_client_;
  std::vector<std::optional<uint64_t>> positions_;  // for each partition, the last revision read
  KeyChanges changes_;
  std::set<uint32_t> used_databases_;
  uint32_t counted_databases_ = 0;
  std::jthread feed_thread_;
};

}  // namespace

Result<std::unique_ptr<CopyEnd>> open_redis_end(CommandContext& context,
                                                const std::optional<RedisUrl>& url,
                                                const std::string& path) {
  auto end = std::make_unique<RedisEnd>();
  RETURN_IF_ERROR(end->open(context, url, path));
  return std::unique_ptr<CopyEnd>(std::move(end));
}

std::unique_ptr<CopyEnd> open_keyspace_end(CommandContext& context, const std::string& keyspace) {
  return std::make_unique<KeyspaceEnd>(context, keyspace);
}

}  // namespace quorate::cli
