// SPDX-License-Identifier: Apache-2.0
// The commands that cover the keys of all groups: SCAN, KEYS, RANDOMKEY, DBSIZE, FLUSHALL, and the
// subcommands of CLUSTER that list the keys of a slot. None of them is atomic across groups.
#include <algorithm>

#include "base/codec.h"
#include "base/format.h"
#include "base/glob.h"
#include "base/limits.h"
#include "base/when_all.h"
#include "resp/client/large_replies.h"
#include "resp/client/reply_target.h"
#include "resp/commands/families.h"
#include "state/slots.h"

namespace quorate::resp {
namespace {

// A scan yields to the event loop after this much work, which takes about 20 ms. One unit is the
// cost of matching one byte of a key against a simple pattern (see Glob::cost_per_byte()).
constexpr uint64_t kScanWorkPerYield = 8 * 1024 * 1024;
constexpr uint64_t kScanWorkPerKey = 512;

// ---- KeyScanner ---------------------------------------------------------------------------------

// Reads the keys of some groups page by page, one group after the other. A key that exists during
// the whole scan is seen exactly once.
class KeyScanner : public std::enable_shared_from_this<KeyScanner> {
 public:
  struct ScanPlan {
    kv::KeyspaceId keyspace = {};
    std::vector<GroupId> groups = {};  // must not be empty
    std::string after = {};            // in the first group, the scan starts after this key
    std::string prefix = {};           // only keys with this prefix are read
    uint64_t page_items = 0;           // 0 for the largest page
    uint64_t random_seed = 0;          // if nonzero, a seed for picking one random key
    size_t cost_per_byte = 1;          // the work for each byte of a key, as for a pattern match
  };
  // Returning false ends the scan. The views in the page are only valid during the call.
  using OnPage = UniqueFunction<bool(GroupId, const kv::ScanPage&)>;
  using WriteReply = UniqueFunction<void(ReplyWriter&)>;

  // Runs the scan, and calls `on_page` for each page. At the end, it replies to the command with
  // `write_reply` or with an error. That may happen before this function returns.
  static void start(const ReplyTarget& target, ScanPlan plan, OnPage on_page,
                    WriteReply write_reply) {
    const std::string end = kv::prefix_end(plan.prefix);
    const kv::Scan full_scan{.keyspace = plan.keyspace, .range = {plan.prefix, end}};
    if (const Status status = kv::permit(target.client().caller(), full_scan); !status.ok()) {
      return target.fail(status);
    }
    std::make_shared<KeyScanner>(target, std::move(plan), std::move(on_page),
                                 std::move(write_reply))
        ->read_page();
  }

  KeyScanner(ReplyTarget target, ScanPlan plan, OnPage on_page, WriteReply write_reply)
      : target_(std::move(target)),
        plan_(std::move(plan)),
        on_page_(std::move(on_page)),
        write_reply_(std::move(write_reply)),
        begin_(plan_.after.empty() ? plan_.prefix : std::max(plan_.prefix, plan_.after + '\0')),
        end_(kv::prefix_end(plan_.prefix)) {}

 private:
  void read_page() {
    std::string body;
    kv::encode(kv::Query(kv::Scan{.keyspace = plan_.keyspace,
                                  .range = {begin_, end_},
                                  .with_values = false,
                                  .limit = plan_.page_items,
                                  .bytes_max = kScanWorkPerYield / plan_.cost_per_byte,
                                  .random_key_seed = plan_.random_seed}),
               body);
    target_.client().context().kv.proposer().query(
        {.group = plan_.groups[group_index_],
         .service = state::ServiceId::kKv,
         .mode = state::kUnspecifiedRead,
         .body = body,
         .user_hash = user_hash_of(target_.client().caller())},
        [self = shared_from_this()](const Status& status, std::string_view answer,
                                    const state::AnswerOrigin& origin) {
          const Result<kv::ScanPage> page = kv::result_of<kv::ScanPage>(status, answer);
          self->target_.report_if_timed_out(page, origin);
          self->on_scan_result(page);
        });
  }

  void on_scan_result(const Result<kv::ScanPage>& page) {
    if (!page.ok()) {
      return target_.fail(page.status());
    }
    const bool wants_more = on_page_(plan_.groups[group_index_], *page);
    if (page->resume.empty()) {
      begin_ = plan_.prefix;
    } else {
      begin_ = std::string(page->resume) + '\0';
    }
    if (page->resume.empty()) {
      ++group_index_;
    }
    if (!wants_more || group_index_ == plan_.groups.size() || target_.connection->is_closed()) {
      return target_.finish(write_reply_);
    }
    // If this node is the leader, query() calls back at once, so the scan would read all pages
    // without returning to the event loop. Count the work, and yield when it reaches
    // kScanWorkPerYield. The minimum cost per page also limits the depth of the recursion.
    work_ += kScanWorkPerYield / 32;
    for (const kv::Item& item : page->items) {
      work_ += kScanWorkPerKey + item.key.size() * plan_.cost_per_byte;
    }
    if (work_ < kScanWorkPerYield) {
      return read_page();
    }
    work_ = 0;
    Context& context = target_.client().context();
    context.timer.defer(context.lifetime.guard([self = shared_from_this()] { self->read_page(); }));
  }

  const ReplyTarget target_;
  const ScanPlan plan_;
  OnPage on_page_;
  WriteReply write_reply_;
  size_t group_index_ = 0;  // the index of the current group in plan_.groups
  std::string begin_;
  const std::string end_;
  uint64_t work_ = 0;  // since the last yield
};

// Returns the parameters for a scan of all keys in the selected database.
KeyScanner::ScanPlan full_scan_plan(Client& client) {
  return {client.database(), client.context().kv.groups_of(client.database(), {})};
}

// The keys for a reply.
struct ScanReplyKeys {
  std::vector<std::string> keys;
  size_t bytes = 0;  // the total length of the keys, without RESP framing

  void add(std::string_view key) {
    keys.emplace_back(key);
    bytes += key.size();
  }
  void write(ReplyWriter& reply) const {
    reply.array(keys.size());
    for (const std::string& key : keys) {
      reply.bulk(key);
    }
  }
};

// Wraps `write_reply` so that it also adds the command to SLOWLOG if the scan was slow.
KeyScanner::WriteReply with_slow_log(Client& client, Arguments arguments,
                                     KeyScanner::WriteReply write_reply) {
  return [&client, started_at = client.context().clock.now(),
          words = SlowLog::truncate_arguments(arguments),
          write_reply = std::move(write_reply)](ReplyWriter& reply) mutable {
    write_reply(reply);
    Context& context = client.context();
    if (const Duration time = context.clock.now() - started_at; time >= context.slow_threshold) {
      context.slow_log.add_truncated(client, time, std::move(words));
    }
  };
}

// ---- SCAN ---------------------------------------------------------------------------------------

struct ScanOptions {
  std::string_view pattern = "*";
  uint64_t count = 10;
  std::optional<std::string> type;
};

std::string parse_scan(Arguments arguments, ScanOptions& options) {
  for (size_t at = 2; at < arguments.size(); at += 2) {
    if (at + 1 == arguments.size()) {
      return kSyntaxError;
    }
    const std::string_view value = arguments[at + 1];
    int64_t count = 0;
    if (equals_ignore_case(arguments[at], "match")) {
      options.pattern = value;
    } else if (equals_ignore_case(arguments[at], "type")) {
      options.type = lower_case(value);
    } else if (!equals_ignore_case(arguments[at], "count")) {
      return kSyntaxError;
    } else if (!parse_integer(value, count)) {
      return kNotAnInteger;
    } else if (count < 1) {
      return kSyntaxError;
    } else {
      options.count = static_cast<uint64_t>(count);
    }
  }
  return {};
}

// Encodes the position at which a SCAN continues: the keyspace, a group, and the last key that was
// scanned in it. If the keyspace has no such group, the scan continues in the group with the next
// higher id.
std::string encode_scan_position(kv::KeyspaceId keyspace, GroupId group, std::string_view after) {
  std::string position;
  Writer writer(position);
  writer.id(keyspace);
  writer.id(group);
  writer.raw(after);
  return position;
}

// Makes `plan` resume a scan at `position`, which comes from encode_scan_position(). Returns false
// if the position is empty, belongs to another keyspace, or lies beyond the plan's last Raft group.
bool resume_at(std::string_view position, KeyScanner::ScanPlan& plan) {
  Reader reader(position);
  const auto keyspace = reader.id<kv::KeyspaceId>();
  const auto group = reader.id<GroupId>();
  plan.after = reader.rest();
  std::erase_if(plan.groups, [group](GroupId candidate) { return candidate < group; });
  return !position.empty() && keyspace == plan.keyspace && !plan.groups.empty();
}

// One call of SCAN.
struct ScanCall {
  Glob pattern;
  std::optional<std::string> type;
  uint64_t keys_left;
  kv::KeyspaceId keyspace;
  GroupId last_group;
  ScanReplyKeys found = {};
  std::string position = {};  // for the next call; empty if the scan is complete

  // Collects the matching keys of a page, and returns true if this SCAN should read another page.
  // Pages are never split, so the reply may have a few more keys than COUNT. If the keys are long,
  // the SCAN stops before COUNT to keep the reply below its size limit.
  bool on_page(GroupId group, const kv::ScanPage& page) {
    keys_left -= std::min<uint64_t>(keys_left, page.items.size());
    for (const kv::Item& item : page.items) {
      if ((!type.has_value() || type == redis::name_of(item.type)) && pattern.matches(item.key)) {
        found.add(item.key);
      }
    }
    if (!page.resume.empty()) {
      position = encode_scan_position(keyspace, group, page.resume);
    } else {
      if (group == last_group) {
        position = "";
      } else {
        position = encode_scan_position(keyspace, group + 1, {});
      }
    }
    return keys_left > 0 &&
           found.bytes + found.keys.size() * sizeof(std::string) < limits::kScanBytesMax / 2;
  }
};

void start_scan(Client& client, Arguments arguments, ReplyTicket ticket) {
  Context& context = client.context();
  const ReplyTarget target = reply_target_of(client, ticket);
  uint64_t cursor = 0;
  if (!parse_cursor(arguments[1], cursor)) {
    return target.fail("ERR invalid cursor");
  }
  ScanOptions options;
  if (const std::string error = parse_scan(arguments, options); !error.empty()) {
    return target.fail(error);
  }
  std::optional<Glob> pattern = Glob::compile(options.pattern);
  if (!pattern.has_value()) {
    return target.fail(redis::kPatternTooLong);
  }
  KeyScanner::ScanPlan plan = full_scan_plan(client);
  plan.prefix = literal_prefix(options.pattern);
  plan.page_items = std::min<uint64_t>(options.count, limits::kScanItemsMax);
  plan.cost_per_byte = pattern->cost_per_byte();
  const auto call = std::make_shared<ScanCall>(std::move(*pattern), options.type, options.count,
                                               plan.keyspace, plan.groups.back());
  const auto write_reply = [&context, call,
                            connection_id = client.connection().id()](ReplyWriter& reply) {
    const uint64_t next =
        call->position.empty() ? 0 : context.cursors.create_cursor(connection_id, call->position);
    reply.array(2);
    reply.bulk(std::to_string(next));
    call->found.write(reply);
  };
  auto scan_from =
      [=, plan = std::move(plan),
       write = with_slow_log(client, arguments, write_reply)](std::string_view position) mutable {
        if (cursor != 0 && !resume_at(position, plan)) {
          return target.fail("ERR invalid cursor");
        }
        KeyScanner::start(
            target, std::move(plan),
            [call](GroupId group, const kv::ScanPage& page) { return call->on_page(group, page); },
            std::move(write));
      };
  if (const std::optional<std::string> saved_position =
          cursor == 0 ? "" : context.cursors.use_cursor(cursor)) {
    scan_from(*saved_position);
  } else {
    // This node does not know the cursor, so ask the others. Behind a load balancer or a shared
    // port, the client's previous SCAN may have gone to another node.
    context.topology.request_cursor(cursor, std::move(scan_from));
  }
}

// ---- KEYS and RANDOMKEY -------------------------------------------------------------------------

// The reply of KEYS. If it becomes large, it counts against the node's memory for replies.
class KeysReply {
 public:
  explicit KeysReply(LargeReplies* large_replies)
      : large_replies_(large_replies),
        id_(large_replies == nullptr ? 0 : large_replies->new_id()) {}
  ~KeysReply() { release_memory(); }
  KeysReply(const KeysReply&) = delete;
  KeysReply& operator=(const KeysReply&) = delete;

  // Returns false if the reply has become an error.
  bool add_matches(const kv::ScanPage& page, const Glob& pattern) {
    const size_t bytes_max =
        large_replies_ == nullptr ? limits::kRedisReplyBytesMax : limits::kRedisReadReplyBytesMax;
    ReplyWriter writer(keys_, 2);
    for (const kv::Item& item : page.items) {
      if (pattern.matches(item.key)) {
        writer.bulk(item.key);
        ++count_;
      }
    }
    if (keys_.size() > bytes_max) {
      error_ = str_format(
          "TOOLARGE the response would have more than {} MiB; read the keys in pages with SCAN",
          bytes_max >> 20);
    } else if (keys_.size() > limits::kRedisReplyBytesMax) {
      keys_.reserve(bytes_max + 2 * limits::kScanBytesMax);  // so that it is not copied again
      if (!large_replies_->reserve(id_, keys_.size())) {
        error_ = redis::error_text(LargeReplies::out_of_memory_error());
      }
    }
    return error_.empty();
  }

  void write(Connection& connection, ReplyWriter& reply) {
    release_memory();
    if (!error_.empty()) {
      return reply.error(error_);
    }
    reply.array(count_);
    connection.end_reply_with(std::move(keys_));
  }

 private:
  void release_memory() {
    if (large_replies_ != nullptr) {
      large_replies_->erase(id_);
    }
  }

  LargeReplies* const large_replies_;
  const uint64_t id_;
  std::string keys_;  // as bulk strings
  size_t count_ = 0;
  std::string error_;
};

void start_keys(Client& client, Arguments arguments, ReplyTicket ticket) {
  const ReplyTarget target = reply_target_of(client, ticket);
  std::optional<Glob> pattern = Glob::compile(arguments[1]);
  if (!pattern.has_value()) {
    return target.fail(redis::kPatternTooLong);
  }
  KeyScanner::ScanPlan plan = full_scan_plan(client);
  plan.prefix = literal_prefix(arguments[1]);
  plan.cost_per_byte = pattern->cost_per_byte();
  const auto found = std::make_shared<KeysReply>(client.context().large_replies);
  auto on_page = [found, pattern = std::move(*pattern)](GroupId, const kv::ScanPage& page) {
    return found->add_matches(page, pattern);
  };
  auto write = [found, &client](ReplyWriter& reply) { found->write(client.connection(), reply); };
  KeyScanner::start(target, std::move(plan), std::move(on_page),
                    with_slow_log(client, arguments, std::move(write)));
}

// Implements RANDOMKEY. It picks a random Raft group, skipping empty ones, and then one of that
// group's keys with equal probability.
void start_randomkey(Client& client, Arguments, ReplyTicket ticket) {
  KeyScanner::ScanPlan plan = full_scan_plan(client);
  plan.page_items = 1;
  plan.random_seed = client.context().random() | 1;
  const auto first = static_cast<std::ptrdiff_t>((plan.random_seed >> 32) % plan.groups.size());
  std::rotate(plan.groups.begin(), plan.groups.begin() + first, plan.groups.end());
  const auto found = std::make_shared<std::string>();
  const auto on_page = [found](GroupId, const kv::ScanPage& page) {
    if (!page.items.empty()) {
      *found = page.items.front().key;
    }
    return page.items.empty();
  };
  KeyScanner::start(reply_target_of(client, ticket), std::move(plan), on_page,
                    [found](ReplyWriter& reply) {
                      if (found->empty()) {
                        reply.null();
                      } else {
                        reply.bulk(*found);
                      }
                    });
}

// ---- the keys of a slot -------------------------------------------------------------------------

std::optional<uint16_t> parse_slot(std::string_view text) {
  int64_t slot = 0;
  if (!parse_integer(text, slot) || slot < 0 || slot >= int64_t{kSlots}) {
    return std::nullopt;
  }
  return static_cast<uint16_t>(slot);
}

// Calls `visit` for each key in the hash slot, until `visit` returns false. Keys are not indexed by
// slot, so this function scans the slot's whole group.
void scan_slot(const ReplyTarget& target, uint16_t slot,
               UniqueFunction<bool(std::string_view key)> visit,
               KeyScanner::WriteReply write_reply) {
  const kv::KeyspaceId keyspace = target.client().keyspace();
  auto on_page = [slot, visit = std::move(visit)](GroupId, const kv::ScanPage& page) mutable {
    return std::ranges::all_of(page.items, [&](const kv::Item& item) {
      return slot_of(item.key) != slot || visit(item.key);
    });
  };
  KeyScanner::start(target,
                    {keyspace, {target.client().context().kv.group_of_slot(keyspace, slot)}},
                    std::move(on_page), std::move(write_reply));
}

// ---- DBSIZE, FLUSHDB and FLUSHALL ---------------------------------------------------------------

void start_dbsize(Client& client, Arguments, ReplyTicket ticket) {
  client.context().kv.stats(
      {.keyspace = client.database()}, client.read_options(),
      [target = reply_target_of(client, ticket)](const Result<kv::KeyspaceUsage>& usage,
                                                 const state::AnswerOrigin& origin) {
        target.report_if_timed_out(usage, origin);
        if (!usage.ok()) {
          return target.fail(usage.status());
        }
        target.finish(
            [&](ReplyWriter& reply) { reply.integer(static_cast<int64_t>(usage->keys)); });
      });
}

constexpr Duration kFlushRetryPause = Duration::millis(2);

void finish_flush(const ReplyTarget& target, const Status& status) {
  target.record_write();
  if (!status.ok()) {
    return target.fail(status);
  }
  target.finish([](ReplyWriter& reply) { reply.ok(); });
}

bool should_retry(const ReplyTarget& target, const Status& status) {
  return status.reason() == Reason::kOverloaded && !target.connection->is_closed();
}

// Deletes the keys of a database in batches. Keys that are added meanwhile may be deleted, too.
void flush_in_batches(const ReplyTarget& target, redis::DbIndex db,
                      const std::function<void(const Status&)>& done) {
  Client& client = target.client();
  client.context().kv.delete_range(
      {.keyspace = kv::keyspace_of(client.keyspace(), db), .is_flush = true},
      {.session = state::kOwnSession},
      [target, db, done](const Result<kv::DeleteResult>& result, const state::AnswerOrigin&) {
        if (should_retry(target, result.status())) {
          target.client().context().run_after(kFlushRetryPause,
                                              [=] { flush_in_batches(target, db, done); });
        } else if (result.ok() && result->more) {
          flush_in_batches(target, db, done);
        } else {
          done(result.status());
        }
      });
}

// The databases are flushed concurrently, so they share log entries.
void flush_in_steps(const ReplyTarget& target, const kv::Flush& command) {
  WhenAll<Status> all;
  for (redis::DbIndex db = 0; db < redis::kDatabaseCount; ++db) {
    if (command.include_all_databases || db == kv::db_of(command.keyspace)) {
      flush_in_batches(target, db, all.add(keep_first_error));
    }
  }
  all.then([target](Status& status) { finish_flush(target, status); });
}

// Frees the memory of a group's deleted keys. After an error, the leader does that by itself.
void sweep_group(const ReplyTarget& target, GroupId group,
                 const std::function<void(const Status&)>& done) {
  constexpr kv::SweepDeleted kSweep{.limit = limits::kExpireItemsMax};
  target.client().context().kv.send_internal_command(
      group, kSweep, {}, [=](const Result<kv::AdminResult>& swept, const state::AnswerOrigin&) {
        if (should_retry(target, swept.status())) {
          target.client().context().run_after(kFlushRetryPause,
                                              [=] { sweep_group(target, group, done); });
        } else if (swept.ok() && swept->steps == kSweep.limit && !target.connection->is_closed()) {
          sweep_group(target, group, done);
        } else {
          done(Status::success());
        }
      });
}

void finish_flush_after_sweep(const ReplyTarget& target, kv::KeyspaceId keyspace) {
  WhenAll<Status> all;
  for (const GroupId group : target.client().context().kv.groups_of(keyspace, {})) {
    sweep_group(target, group, all.add(keep_first_error));
  }
  all.then([target](Status& status) { finish_flush(target, status); });
}

// Deletes the keys of each group at once. A database with an index must be flushed in steps. The
// caller's rights are checked only for the first attempt; for the others, `caller` is null.
void flush_keys(const ReplyTarget& target, const kv::Flush& command, bool is_async,
                const Caller* caller) {
  target.client().context().kv.flush(
      command, {.session = state::kOwnSession, .caller = caller},
      [=](const Result<kv::DeleteResult>& result, const state::AnswerOrigin&) {
        if (should_retry(target, result.status())) {
          target.client().context().run_after(
              kFlushRetryPause, [=] { flush_keys(target, command, is_async, nullptr); });
        } else if (result.ok() && result->more) {
          flush_in_steps(target, command);
        } else if (result.ok() && result->count > 0 && !is_async) {
          finish_flush_after_sweep(target, command.keyspace);
        } else {
          finish_flush(target, result.status());
        }
      });
}

template <bool kAllDatabases>
void start_flush(Client& client, Arguments arguments, ReplyTicket ticket) {
  const ReplyTarget target = reply_target_of(client, ticket);
  const bool is_async = arguments.size() > 1 && equals_ignore_case(arguments[1], "async");
  const bool is_valid =
      arguments.size() == 1 || is_async || equals_ignore_case(arguments[1], "sync");
  if (!is_valid || arguments.size() > 2) {
    return target.fail(kSyntaxError);
  }
  if (const LoginState& login = client.login(); login.has_rights(rights::kWrite, "")) {
    login.report_flush(kAllDatabases ? "flushall" : "flushdb", login.db(),
                       client.context().clock.now());
  }
  flush_keys(target, {client.database(), kAllDatabases}, is_async, client.caller());
}

constexpr CommandSpec kScanCommands[] = {
    {"scan", -2, kReadOnly | kAfterCommit, 0, 0, 0, "generic", "2.8.0",
     "Iterates over the keys with a cursor.", start_scan},
    {"keys", 2, kReadOnly | kDangerous | kAfterCommit, 0, 0, 0, "generic", "1.0.0",
     "Lists the keys that match a pattern.", start_keys},
    {"dbsize", 1, kReadOnly | kFast | kAfterCommit, 0, 0, 0, "server", "1.0.0", "Counts the keys.",
     start_dbsize},
    {"randomkey", 1, kReadOnly | kAfterCommit, 0, 0, 0, "generic", "1.0.0", "Returns a random key.",
     start_randomkey},
    {"flushall", -1, kWrite | kAllKeys | kDangerous, 0, 0, 0, "server", "1.0.0",
     "Deletes the keys of all databases.", start_flush<true>},
    {"flushdb", -1, kWrite | kAllKeys | kDangerous, 0, 0, 0, "server", "1.0.0",
     "Deletes the keys of the selected database.", start_flush<false>},
};

}  // namespace

void start_countkeysinslot(Client& client, Arguments arguments, ReplyTicket ticket) {
  const ReplyTarget target = reply_target_of(client, ticket);
  const std::optional<uint16_t> slot = parse_slot(arguments[2]);
  if (!slot.has_value()) {
    return target.fail("ERR Invalid slot");
  }
  const auto count = std::make_shared<int64_t>(0);
  const auto visit = [count](std::string_view) {
    ++*count;
    return true;
  };
  scan_slot(target, *slot, visit, [count](ReplyWriter& reply) { reply.integer(*count); });
}

void start_getkeysinslot(Client& client, Arguments arguments, ReplyTicket ticket) {
  const ReplyTarget target = reply_target_of(client, ticket);
  const std::optional<uint16_t> slot = parse_slot(arguments[2]);
  int64_t requested_count = 0;
  if (!slot.has_value() || !parse_integer(arguments[3], requested_count) || requested_count < 0) {
    return target.fail("ERR Invalid slot or number of keys");
  }
  const size_t count = std::min(static_cast<size_t>(requested_count), limits::kBatchItemsMax);
  const auto found = std::make_shared<ScanReplyKeys>();
  const auto visit = [found, count](std::string_view key) {
    if (found->keys.size() < count) {
      found->add(key);
    }
    return found->keys.size() < count;
  };
  scan_slot(target, *slot, visit, [found](ReplyWriter& reply) { found->write(reply); });
}

std::span<const CommandSpec> scan_specs() { return kScanCommands; }

}  // namespace quorate::resp
