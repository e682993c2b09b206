// SPDX-License-Identifier: Apache-2.0
// The methods of Database for keys and keyspaces. Each method posts a key-value API call to the
// node's thread. The blocking methods then wait for the result. Only get() first tries to read on
// the calling thread.
#include <string>

#include "clients/cpp/command.h"
#include "clients/cpp/reply.h"
#include "clients/embedded/host.h"
#include "kv/client/api.h"
#include "quorate/database.h"
#include "resp/commands/txn_argument_parser.h"

namespace quorate {

static_assert(static_cast<int>(ReadConsistency::kEventual) ==
              static_cast<int>(state::Consistency::kEventual));

namespace {

using wire::check_options;

// ---- conversions between the public types and those of the store --------------------------------

// Converts the fields that all kinds of writes have. The result contains views into `options`.
template <class Options>
kv::WriteOptions write_options(const Options& options) {
  kv::WriteOptions write;
  write.timeout = options.timeout.value_or(write.timeout);
  if (options.fence) {
    write.fence = {verb::DomainId(options.fence->domain), options.fence->lock,
                   Token(options.fence->token)};
  }
  if (options.idempotency_key) {
    write.key = state::IdempotencyKey::of(*options.idempotency_key);
  }
  return write;
}

kv::ReadOptions read_options(const GetOptions& options) {
  kv::ReadOptions read;
  read.mode.consistency = static_cast<state::Consistency>(options.consistency);
  read.mode.staleness_bound = options.bound;
  read.timeout = options.timeout.value_or(read.timeout);
  return read;
}

kv::Expiration expiration_of(std::optional<Duration> ttl) {
  if (!ttl) {
    return kv::Expiration();
  }
  return kv::Expiration::with_ttl(wire::round_up_to_millis(*ttl));
}

// REQUIRES: at most one condition is set.
template <class Options>
kv::WriteCondition condition_of(const Options& options) {
  using Kind = kv::WriteCondition::Kind;
  if (options.if_version) {
    return {Kind::kVersion, *options.if_version};
  }
  if (options.if_modified) {
    return {Kind::kModRevision, *options.if_modified};
  }
  if (options.if_value) {
    return {Kind::kValue, 0, *options.if_value};
  }
  return {options.if_present ? Kind::kPresent : Kind::kNone};
}

std::optional<Entry::Time> expiry_of(Stamp stamp) {
  if (stamp == Stamp::never()) {
    return std::nullopt;
  }
  return Entry::Time(std::chrono::milliseconds(stamp.millis()));
}

Entry entry_of(const kv::Item& item, const state::AnswerOrigin& origin) {
  return {std::string(item.value),
          item.version,
          item.modified.value(),
          expiry_of(item.expires),
          origin.staleness,
          std::string(redis::name_of(item.type)),
          item.count};
}

using Entries = std::vector<std::optional<Entry>>;

constexpr auto kHasNonzeroCount = [](const auto& answer, const state::AnswerOrigin&) {
  return answer.count > 0;
};
constexpr auto kExtractCount = [](const auto& answer, const state::AnswerOrigin&) {
  return answer.count;
};

// Converts the result of a touch: a missing key is `false`, not an error.
auto adapt_touch_callback(Database::Done<bool> done) {
  return [done = std::move(done)](const Result<kv::TouchResult>& touched,
                                  const state::AnswerOrigin&) mutable {
    const bool is_definite = touched.ok() || touched.status().code() == Code::kNotFound;
    if (is_definite) {
      done(Result<bool>(touched.ok() && touched->count > 0));
    } else {
      done(Result<bool>(touched.status()));
    }
  };
}

std::vector<std::string_view> views_of(const Keys& keys) { return {keys.begin(), keys.end()}; }

}  // namespace

// ---- one key ------------------------------------------------------------------------------------

void Database::put_async(std::string key, std::string value, PutOptions options,
                         Done<WriteResult> done) {
  const Status validity = check_options(options);
  state_->run<WriteResult>(
      validity, std::move(done),
      [key = std::move(key), value = std::move(value), options = std::move(options)](
          kv::Api& api, kv::KeyspaceId keyspace, Done<WriteResult> callback) {
        kv::Put command{keyspace, key, value, expiration_of(options.ttl), condition_of(options)};
        if (options.keep_ttl) {
          command.expiration = kv::Expiration::keep_ttl();
        }
        if (options.if_absent) {
          command.condition = {kv::WriteCondition::Kind::kAbsent};
        }
        api.write(command, write_options(options),
                  adapt_callback<WriteResult>(
                      std::move(callback), [](const kv::PutResult& it, const state::AnswerOrigin&) {
                        return WriteResult{it.version, it.revision.value()};
                      }));
      });
}

void Database::get_async(std::string key, GetOptions options, Done<Entry> done) {
  state_->run<Entry>(
      check_options(options), std::move(done),
      [key = std::move(key), options](kv::Api& api, kv::KeyspaceId keyspace, Done<Entry> callback) {
        api.get({keyspace, key}, read_options(options),
                adapt_callback<Entry>(std::move(callback), [](const kv::GetResult& found,
                                                              const state::AnswerOrigin& origin) {
                  return entry_of(found.item, origin);
                }));
      });
}

void Database::delete_key_async(std::string key, DeleteOptions options, Done<bool> done) {
  const Status validity = check_options(options);
  state_->run<bool>(validity, std::move(done),
                    [key = std::move(key), options = std::move(options)](
                        kv::Api& api, kv::KeyspaceId keyspace, Done<bool> callback) {
                      api.write(kv::Delete{keyspace, key, condition_of(options)},
                                write_options(options),
                                adapt_callback<bool>(std::move(callback), kHasNonzeroCount));
                    });
}

void Database::touch_async(std::string key, Duration ttl, WriteOptions options, Done<bool> done) {
  const Status validity =
      wire::first_error({wire::require_positive("ttl", ttl), check_options(options)});
  state_->run<bool>(validity, std::move(done),
                    [key = std::move(key), ttl, options = std::move(options)](
                        kv::Api& api, kv::KeyspaceId keyspace, Done<bool> callback) {
                      api.write(kv::Touch{keyspace, key, expiration_of(ttl)},
                                write_options(options), adapt_touch_callback(std::move(callback)));
                    });
}

Result<bool> Database::persist(std::string key, WriteOptions options) {
  return state_->run_blocking<bool>(check_options(options),
                                    [&](kv::Api& api, kv::KeyspaceId keyspace, Done<bool> done) {
                                      api.write(kv::Touch{keyspace, key}, write_options(options),
                                                adapt_touch_callback(std::move(done)));
                                    });
}

void Database::increment_async(std::string key, int64_t delta, WriteOptions options,
                               Done<int64_t> done) {
  const Status validity = check_options(options);
  state_->run<int64_t>(
      validity, std::move(done),
      [key = std::move(key), delta, options = std::move(options)](
          kv::Api& api, kv::KeyspaceId keyspace, Done<int64_t> callback) {
        api.write(kv::Increment{keyspace, key, delta}, write_options(options),
                  adapt_callback<int64_t>(std::move(callback),
                                          [](const kv::IncrementResult& it,
                                             const state::AnswerOrigin&) { return it.value; }));
      });
}

void Database::rate_limit_async(std::string name, RateLimit limit, WriteOptions options,
                                Done<RateLimitResult> done) {
  const Status validity = wire::check_rate_limit_options(options);
  state_->run<RateLimitResult>(
      validity, std::move(done),
      [name = std::move(name), limit, options = std::move(options)](
          kv::Api& api, kv::KeyspaceId keyspace, Done<RateLimitResult> callback) {
        api.write(
            kv::RateLimit{keyspace, name, limit.burst, limit.tokens, limit.period, limit.cost},
            write_options(options),
            adapt_callback<RateLimitResult>(
                std::move(callback), [](const kv::RateLimitResult& it, const state::AnswerOrigin&) {
                  return RateLimitResult{it.allowed, it.tokens_left, it.retry_after};
                }));
      });
}

// ---- many keys ----------------------------------------------------------------------------------

void Database::put_many_async(Pairs pairs, PutManyOptions options, Done<uint64_t> done) {
  const Status validity = check_options(options);
  state_->run<uint64_t>(validity, std::move(done),
                        [pairs = std::move(pairs), options = std::move(options)](
                            kv::Api& api, kv::KeyspaceId keyspace, Done<uint64_t> callback) {
                          kv::PutMany command{keyspace, options.if_absent};
                          for (const auto& [key, value] : pairs) {
                            command.items.push_back({key, value, expiration_of(options.ttl)});
                          }
                          api.put_many(
                              command, write_options(options),
                              adapt_callback<uint64_t>(std::move(callback), kExtractCount));
                        });
}

void Database::get_many_async(Keys keys, GetOptions options, Done<Entries> done) {
  state_->run<Entries>(
      check_options(options), std::move(done),
      [keys = std::move(keys), options](kv::Api& api, kv::KeyspaceId keyspace,
                                        Done<Entries> callback) {
        api.get_many(
            {keyspace, views_of(keys)}, read_options(options),
            adapt_callback<Entries>(std::move(callback), [](const kv::GetManyResult& found,
                                                            const state::AnswerOrigin& origin) {
              Entries entries;
              for (const kv::Item& item : found.items) {
                entries.push_back(item.found() ? std::optional(entry_of(item, origin))
                                               : std::nullopt);
              }
              return entries;
            }));
      });
}

Result<uint64_t> Database::delete_many(Keys keys, WriteOptions options) {
  return state_->run_blocking<uint64_t>(
      check_options(options), [&](kv::Api& api, kv::KeyspaceId keyspace, Done<uint64_t> done) {
        api.delete_many({keyspace, views_of(keys)}, write_options(options),
                        adapt_callback<uint64_t>(std::move(done), kExtractCount));
      });
}

Result<uint64_t> Database::touch_many(Keys keys, Duration ttl, WriteOptions options) {
  const Status validity =
      wire::first_error({wire::require_positive("ttl", ttl), check_options(options)});
  return state_->run_blocking<uint64_t>(
      validity, [&](kv::Api& api, kv::KeyspaceId keyspace, Done<uint64_t> done) {
        api.touch_many({keyspace, expiration_of(ttl), views_of(keys)}, write_options(options),
                       adapt_callback<uint64_t>(std::move(done), kExtractCount));
      });
}

// ---- futures and blocking calls -----------------------------------------------------------------

Pending<WriteResult> Database::put_future(std::string key, std::string value, PutOptions options) {
  return start_pending<WriteResult>([&](Done<WriteResult> done) {
    put_async(std::move(key), std::move(value), std::move(options), std::move(done));
  });
}

Pending<Entry> Database::get_future(std::string key, GetOptions options) {
  return start_pending<Entry>(
      [&](Done<Entry> done) { get_async(std::move(key), options, std::move(done)); });
}

Result<WriteResult> Database::put(std::string key, std::string value, PutOptions options) {
  return start_and_wait<WriteResult>([&](Done<WriteResult> done) {
    put_async(std::move(key), std::move(value), std::move(options), std::move(done));
  });
}

Result<Entry> Database::get(std::string key, GetOptions options) {
  RETURN_IF_ERROR(wire::check_may_block());
  RETURN_IF_ERROR(check_options(options));
  std::optional<Result<Entry>> entry;
  const auto copy_entry = [&entry](const Result<kv::GetResult>& found,
                                   const state::AnswerOrigin& origin) {
    if (found.ok()) {
      entry.emplace(entry_of(found->item, origin));
    } else {
      entry.emplace(found.status());
    }
  };
  state_->host->try_run_inline([&] {
    server::NodeRuntime& node = state_->host->runtime();
    std::optional<kv::KeyspaceId> id = kv::KeyspaceId();
    if (!state_->keyspace.empty()) {
      id = node.keyspaces().resolve_locally(state_->keyspace);
    }
    if (id.has_value()) {
      node.kv().try_get_locally({*id, key}, read_options(options), copy_entry);
    }
  });
  if (entry.has_value()) {
    return std::move(*entry);
  }
  return get_future(std::move(key), options).wait();
}

Result<bool> Database::delete_key(std::string key, DeleteOptions options) {
  return start_and_wait<bool>([&](Done<bool> done) {
    delete_key_async(std::move(key), std::move(options), std::move(done));
  });
}

Result<bool> Database::touch(std::string key, Duration ttl, WriteOptions options) {
  return start_and_wait<bool>([&](Done<bool> done) {
    touch_async(std::move(key), ttl, std::move(options), std::move(done));
  });
}

Result<int64_t> Database::increment(std::string key, int64_t delta, WriteOptions options) {
  return start_and_wait<int64_t>([&](Done<int64_t> done) {
    increment_async(std::move(key), delta, std::move(options), std::move(done));
  });
}

Result<RateLimitResult> Database::rate_limit(std::string name, RateLimit limit,
                                             WriteOptions options) {
  return start_and_wait<RateLimitResult>([&](Done<RateLimitResult> done) {
    rate_limit_async(std::move(name), limit, std::move(options), std::move(done));
  });
}

Result<uint64_t> Database::put_many(Pairs pairs, PutManyOptions options) {
  return start_and_wait<uint64_t>([&](Done<uint64_t> done) {
    put_many_async(std::move(pairs), std::move(options), std::move(done));
  });
}

Result<Entries> Database::get_many(Keys keys, GetOptions options) {
  return start_and_wait<Entries>(
      [&](Done<Entries> done) { get_many_async(std::move(keys), options, std::move(done)); });
}

Result<TxnResult> Database::txn(Txn txn, WriteOptions options) {
  return start_and_wait<TxnResult>([&](Done<TxnResult> done) {
    txn_async(std::move(txn), std::move(options), std::move(done));
  });
}

// ---- helpers for keyspaces and indexes ----------------------------------------------------------

namespace {

constexpr uint32_t kKeyspacesPerPage = 1000;

uint64_t decode_limit(uint64_t limit) { return limit == 0 ? kUnlimited : limit; }

KeyspaceInfo info_of(const kv::Keyspace& keyspace) {
  return {keyspace.name,
          static_cast<uint32_t>(keyspace.partitions.size()),
          decode_limit(keyspace.settings.keys_max),
          decode_limit(keyspace.settings.bytes_max),
          decode_limit(keyspace.settings.compress_above),
          keyspace.settings.has_local_reads,
          keyspace.settings.is_volatile};
}

kv::Keyspaces::SettingsUpdate settings_update_of(const KeyspaceOptions& options) {
  return {wire::encode_limit(options.keys_max), wire::encode_limit(options.bytes_max),
          wire::encode_limit(options.compress_above), options.local_reads, options.is_volatile};
}

// Runs `action(keyspaces, done)` on the node's thread and waits for its result.
template <class T, class Action>
Result<T> call_keyspaces(Host& host, Action action) {
  return start_and_wait<T>([&](Database::Done<T> done) {
    host.post([&, done = std::move(done)]() mutable {
      action(host.runtime().keyspaces(),
             [done = std::move(done)](const Status& status, const T& answer) mutable {
               done(status.ok() ? Result<T>(answer) : Result<T>(status));
             });
    });
  });
}

Result<KeyspaceInfo> info_of(const Result<kv::Keyspace>& keyspace) {
  RETURN_IF_ERROR(keyspace);
  return info_of(*keyspace);
}

constexpr auto kHasChanged = [](const kv::AdminResult& it, const state::AnswerOrigin&) {
  return it.steps > 0;
};

}  // namespace

// ---- pages --------------------------------------------------------------------------------------

Result<Page> Database::scan(ScanOptions options, GetOptions get_options) {
  RETURN_IF_ERROR(check_options(options));
  const std::string start = options.prefix.value_or(options.start.value_or(""));
  const std::string end = options.prefix ? kv::prefix_end(start) : options.end.value_or("");
  std::string key_buffer;
  kv::Range range{start, end};
  if (options.resume) {
    range = kv::remaining_range(range, *options.resume, options.reverse, key_buffer);
  }
  return state_->run_blocking<Page>(
      check_options(get_options), [&](kv::Api& api, kv::KeyspaceId keyspace, Done<Page> done) {
        api.scan({keyspace, range, options.reverse, !options.keys_only, options.limit},
                 read_options(get_options),
                 adapt_callback<Page>(std::move(done), [](const kv::ScanPage& it,
                                                          const state::AnswerOrigin& origin) {
                   Page page;
                   page.resume = wire::decode_resume(it.resume);
                   for (const kv::Item& item : it.items) {
                     page.items.push_back({std::string(item.key), entry_of(item, origin)});
                   }
                   return page;
                 }));
      });
}

Result<Page> Database::find(std::string index, FindOptions options, GetOptions get_options) {
  RETURN_IF_ERROR(check_options(options));
  const std::string resume = options.resume.value_or("");
  const Result<kv::IndexScanRange> bounds =
      kv::bounds_of({options.equals, options.from, options.above, options.to, options.below});
  RETURN_IF_ERROR(bounds);
  return state_->run_blocking<Page>(
      check_options(get_options), [&](kv::Api& api, kv::KeyspaceId keyspace, Done<Page> done) {
        api.find_by_index(
            {.keyspace = keyspace,
             .index = index,
             .begin = bounds->begin,
             .end = bounds->end,
             .after = resume,
             .backwards = options.reverse,
             .with_values = !options.keys_only,
             .limit = options.limit},
            read_options(get_options),
            adapt_callback<Page>(
                std::move(done), [](const kv::FindResult& it, const state::AnswerOrigin& origin) {
                  Page page;
                  page.resume = wire::decode_resume(it.resume);
                  for (const kv::IndexHit& hit : it.hits) {
                    page.items.push_back({std::string(hit.key()), entry_of(hit.item, origin)});
                  }
                  return page;
                }));
      });
}

// ---- indexes ------------------------------------------------------------------------------------

Result<bool> Database::create_index(std::string index, std::string field, IndexOptions options) {
  return state_->run_blocking<bool>(
      Status::success(), [&](kv::Api& api, kv::KeyspaceId keyspace, Done<bool> done) {
        api.create_index({keyspace, index, field, options.unique}, {},
                         adapt_callback<bool>(std::move(done), kHasChanged));
      });
}

Result<bool> Database::delete_index(std::string index) {
  return state_->run_blocking<bool>(
      Status::success(), [&](kv::Api& api, kv::KeyspaceId keyspace, Done<bool> done) {
        api.drop_index({keyspace, index}, {}, adapt_callback<bool>(std::move(done), kHasChanged));
      });
}

Result<std::vector<IndexInfo>> Database::indexes() {
  using IndexInfos = std::vector<IndexInfo>;
  return state_->run_blocking<IndexInfos>(
      Status::success(), [](kv::Api& api, kv::KeyspaceId keyspace, Done<IndexInfos> done) {
        api.indexes({keyspace}, {},
                    adapt_callback<IndexInfos>(
                        std::move(done), [](const kv::IndexList& list, const state::AnswerOrigin&) {
                          IndexInfos infos;
                          for (const kv::IndexList::Index& it : list.indexes) {
                            infos.push_back({std::string(it.name), std::string(it.path), it.unique,
                                             std::string(kv::name_of(it.stage)), it.entries});
                          }
                          return infos;
                        }));
      });
}

// ---- changes ------------------------------------------------------------------------------------

Result<std::unique_ptr<Watch>> Database::watch(WatchOptions options) {
  using WatchPtr = std::unique_ptr<Watch>;
  return state_->run_blocking<WatchPtr>(
      check_options(options), [&](kv::Api&, kv::KeyspaceId keyspace, Done<WatchPtr> done) {
        state_->host->watches().start(keyspace, options.prefix.value_or(""),
                                      options.after.value_or(""), std::move(done));
      });
}

// ---- keyspaces ----------------------------------------------------------------------------------

Result<std::unique_ptr<Database>> Database::keyspace(std::string name) {
  RETURN_IF_ERROR(wire::require_not_empty("name", name));
  const Result<kv::KeyspaceId> found = call_keyspaces<kv::KeyspaceId>(
      *state_->host, [&](kv::Keyspaces& it, auto done) { it.resolve(name, std::move(done)); });
  RETURN_IF_ERROR(found);
  return std::unique_ptr<Database>(
      new Database(std::make_unique<State>(state_->host, found->none() ? "" : std::move(name))));
}

Result<KeyspaceInfo> Database::create_keyspace(std::string name, KeyspaceOptions options) {
  RETURN_IF_ERROR(wire::require_not_empty("name", name));
  RETURN_IF_ERROR(check_options(options));
  return info_of(call_keyspaces<kv::Keyspace>(*state_->host, [&](kv::Keyspaces& it, auto done) {
    it.create({name, options.partitions, settings_update_of(options)}, std::move(done));
  }));
}

Result<KeyspaceInfo> Database::configure_keyspace(std::string name, KeyspaceOptions options) {
  RETURN_IF_ERROR(wire::require_not_empty("name", name));
  RETURN_IF_ERROR(check_options(options));
  return info_of(call_keyspaces<kv::Keyspace>(*state_->host, [&](kv::Keyspaces& it, auto done) {
    it.update(name, settings_update_of(options), std::move(done));
  }));
}

Result<KeyspaceInfo> Database::delete_keyspace(std::string name) {
  RETURN_IF_ERROR(wire::require_not_empty("name", name));
  return info_of(call_keyspaces<kv::Keyspace>(
      *state_->host, [&](kv::Keyspaces& it, auto done) { it.drop(name, std::move(done)); }));
}

Result<std::vector<KeyspaceInfo>> Database::keyspaces() {
  std::vector<KeyspaceInfo> all;
  for (bool more = true; more;) {
    const std::string after = all.empty() ? "" : all.back().name;
    const auto page = call_keyspaces<kv::Keyspaces::KeyspacePage>(
        *state_->host,
        [&](kv::Keyspaces& it, auto done) { it.list(after, kKeyspacesPerPage, std::move(done)); });
    RETURN_IF_ERROR(page);
    for (const kv::Keyspace& entry : page->keyspaces) {
      all.push_back(info_of(entry));
    }
    more = page->more;
  }
  return all;
}

// ---- transactions -------------------------------------------------------------------------------
//
// A transaction is encoded as a KV.TXN command and goes through the server's parser and reply
// writer. So Database and Client support the same commands in a transaction
// (docs/decisions/redis.md).

using resp::TxnArgumentParser;

namespace {

Result<TxnResult> to_txn_result(const kv::RedisBatchResult& result) {
  std::string bytes;
  resp::ReplyWriter reply(bytes, 2);
  TxnArgumentParser::write_reply(result, reply);
  wire::ReplyParser parser;
  wire::ParsedReply parsed = Reply{};
  std::string_view rest = bytes;
  const bool is_complete = parser.parse(rest, parsed) == wire::ReplyParser::ParseStatus::kComplete;
  ASSERT(is_complete && rest.empty(),
         "the transaction's result must encode as exactly one RESP reply");
  if (!parsed.ok()) {
    return parsed.status();
  }
  return wire::as_txn_result(std::move(*parsed));
}

// Returns the slot of the first key, or an error if the keys are in different groups.
Result<uint16_t> slot_of_keys(const kv::Api& api, kv::KeyspaceId keyspace,
                              const TxnArgumentParser& parser) {
  redis::KeyUses uses;
  for (const TxnArgumentParser::TxnCommand& step : parser.steps()) {
    step.command->add_keys(step.arguments, uses);
  }
  const uint16_t slot = uses.empty() ? 0 : slot_of(uses.front().key);
  for (const redis::KeyUse& use : uses) {
    if (api.group_of(keyspace, use.key) != api.group_of_slot(keyspace, slot)) {
      return Status(Code::kInvalidArgument,
                    "the keys are in several groups: give them the same {tag}");
    }
  }
  return slot;
}

}  // namespace

void Database::txn_async(Txn txn, WriteOptions options, Done<TxnResult> done) {
  const Status validity = check_options(options);
  state_->run<TxnResult>(
      validity, std::move(done),
      [txn = std::move(txn), options = std::move(options)](kv::Api& api, kv::KeyspaceId keyspace,
                                                           Done<TxnResult> callback) {
        wire::CommandBuilder command = {"KV.TXN"};
        command.add(txn);
        TxnArgumentParser parser;
        const std::string error = parser.parse(resp::Arguments(command.words()).subspan(1));
        const Result<uint16_t> slot = slot_of_keys(api, keyspace, parser);
        if (!error.empty() || !slot.ok()) {
          if (error.empty()) {
            callback(slot.status());
          } else {
            callback(wire::status_of_error(error));
          }
          return;
        }
        kv::RedisBatch batch = parser.to_batch();
        batch.keyspace = kv::parent_keyspace(keyspace);
        batch.db = kv::db_of(keyspace);
        batch.access = api.client_access_of(nullptr, keyspace, *slot, false);
        api.propose_redis_batch(
            api.group_of_slot(keyspace, *slot), batch, write_options(options),
            [callback = std::move(callback)](const Result<kv::RedisBatchResult>& result,
                                             const state::AnswerOrigin&) mutable {
              if (result.ok()) {
                callback(to_txn_result(*result));
              } else {
                callback(Result<TxnResult>(result.status()));
              }
            });
      });
}

}  // namespace quorate
