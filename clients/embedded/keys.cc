// SPDX-License-Identifier: Apache-2.0
// The calls of a Database on keys that are named: each posts a typed call of the store to the
// node's thread, and the blocking form waits for its callback.
#include "clients/embedded/host.h"
#include "clients/embedded/options.h"

namespace quorate {

namespace {

using Entries = std::vector<std::optional<Entry>>;

// A callback that fulfils a promise, for the blocking calls and the futures.
template <class T>
std::pair<Database::Done<T>, std::future<Result<T>>> promised() {
  auto promise = std::make_shared<std::promise<Result<T>>>();
  std::future<Result<T>> future = promise->get_future();
  return {[promise](Result<T> result) { promise->set_value(std::move(result)); },
          std::move(future)};
}

constexpr auto kAny = [](const auto& answer, const state::Origin&) { return answer.count > 0; };
constexpr auto kCount = [](const auto& answer, const state::Origin&) { return answer.count; };

// A key that is not there is an answer here.
auto told_touched(Database::Done<bool> done) {
  return
      [done = std::move(done)](const Result<kv::Touched>& touched, const state::Origin&) mutable {
        const bool is_answer = touched.ok() || touched.status().code() == Code::kNotFound;
        done(is_answer ? Result<bool>(touched.ok() && touched->count > 0)
                       : Result<bool>(touched.status()));
      };
}

std::vector<std::string_view> views_of(const Database::Keys& keys) {
  return {keys.begin(), keys.end()};
}

}  // namespace

// ---- one key ------------------------------------------------------------------------------------

void Database::put_async(std::string key, std::string value, PutOptions options,
                         Done<Written> done) {
  state_->run<Written>(
      std::move(done),
      [key = std::move(key), value = std::move(value), options = std::move(options)](
          kv::Api& api, kv::KeyspaceId keyspace, Done<Written> tell) {
        const Result<kv::Condition> condition = condition_of(options);
        if (!condition.ok()) {
          tell(condition.status());
          return;
        }
        api.write(kv::Put{keyspace, key, value, lifetime_of(options), *condition},
                  write_options(options),
                  told<Written>(std::move(tell), [](const kv::Written& it, const state::Origin&) {
                    return Written{it.version, it.revision.value()};
                  }));
      });
}

void Database::get_async(std::string key, GetOptions options, Done<Entry> done) {
  state_->run<Entry>(std::move(done), [key = std::move(key), options](
                                          kv::Api& api, kv::KeyspaceId keyspace, Done<Entry> tell) {
    api.get({keyspace, key}, read_options(options),
            told<Entry>(std::move(tell), [](const kv::Found& found, const state::Origin& origin) {
              return entry_of(found.item, origin);
            }));
  });
}

Result<bool> Database::remove_if(std::string key, PutOptions conditions) {
  return state_->ask<bool>([&](kv::Api& api, kv::KeyspaceId keyspace, Done<bool> done) {
    const Result<kv::Condition> condition = condition_of(conditions);
    if (!condition.ok()) {
      done(condition.status());
      return;
    }
    api.write(kv::Delete{keyspace, key, *condition}, write_options(conditions),
              told<bool>(std::move(done), kAny));
  });
}

void Database::remove_async(std::string key, WriteOptions options, Done<bool> done) {
  state_->run<bool>(std::move(done), [key = std::move(key), options = std::move(options)](
                                         kv::Api& api, kv::KeyspaceId keyspace, Done<bool> tell) {
    api.write(kv::Delete{keyspace, key}, write_options(options), told<bool>(std::move(tell), kAny));
  });
}

void Database::touch_async(std::string key, Duration ttl, WriteOptions options, Done<bool> done) {
  state_->run<bool>(std::move(done), [key = std::move(key), ttl, options = std::move(options)](
                                         kv::Api& api, kv::KeyspaceId keyspace, Done<bool> tell) {
    api.write(kv::Touch{keyspace, key, lifetime_of(ttl)}, write_options(options),
              told_touched(std::move(tell)));
  });
}

Result<bool> Database::persist(std::string key, WriteOptions options) {
  return state_->ask<bool>([&](kv::Api& api, kv::KeyspaceId keyspace, Done<bool> done) {
    api.write(kv::Touch{keyspace, key}, write_options(options), told_touched(std::move(done)));
  });
}

void Database::increment_async(std::string key, int64_t by, WriteOptions options,
                               Done<int64_t> done) {
  state_->run<int64_t>(
      std::move(done), [key = std::move(key), by, options = std::move(options)](
                           kv::Api& api, kv::KeyspaceId keyspace, Done<int64_t> tell) {
        api.write(kv::Increment{keyspace, key, by}, write_options(options),
                  told<int64_t>(std::move(tell), [](const kv::Counted& it, const state::Origin&) {
                    return it.value;
                  }));
      });
}

void Database::rate_limit_async(std::string name, RateLimit limit, WriteOptions options,
                                Done<Rated> done) {
  state_->run<Rated>(std::move(done), [name = std::move(name), limit, options = std::move(options)](
                                          kv::Api& api, kv::KeyspaceId keyspace, Done<Rated> tell) {
    api.write(kv::RateLimit{keyspace, name, limit.burst, limit.tokens, limit.period, limit.cost},
              write_options(options),
              told<Rated>(std::move(tell), [](const kv::Rated& it, const state::Origin&) {
                return Rated{it.allowed, it.tokens_left, it.retry_after};
              }));
  });
}

// ---- many keys ----------------------------------------------------------------------------------

void Database::put_many_async(Pairs pairs, PutOptions options, Done<uint64_t> done) {
  state_->run<uint64_t>(
      std::move(done), [pairs = std::move(pairs), options = std::move(options)](
                           kv::Api& api, kv::KeyspaceId keyspace, Done<uint64_t> tell) {
        using Kind = kv::Condition::Kind;
        const Result<kv::Condition> condition = condition_of(options);
        if (!condition.ok() || (condition->kind != Kind::kNone && !options.if_absent)) {
          tell(Status(Code::kInvalidArgument, "a batch takes no condition but if_absent"));
          return;
        }
        kv::PutMany command{keyspace, options.if_absent};
        for (const auto& [key, value] : pairs) {
          command.items.push_back({key, value, lifetime_of(options)});
        }
        api.put_many(command, write_options(options), told<uint64_t>(std::move(tell), kCount));
      });
}

void Database::get_many_async(Keys keys, GetOptions options, Done<Entries> done) {
  state_->run<Entries>(std::move(done), [keys = std::move(keys), options](kv::Api& api,
                                                                          kv::KeyspaceId keyspace,
                                                                          Done<Entries> tell) {
    api.get_many(
        {keyspace, views_of(keys)}, read_options(options),
        told<Entries>(std::move(tell), [](const kv::Items& found, const state::Origin& origin) {
          Entries entries;
          for (const kv::Item& item : found.items) {
            entries.push_back(item.found() ? std::optional(entry_of(item, origin)) : std::nullopt);
          }
          return entries;
        }));
  });
}

Result<uint64_t> Database::remove_many(Keys keys, WriteOptions options) {
  return state_->ask<uint64_t>([&](kv::Api& api, kv::KeyspaceId keyspace, Done<uint64_t> done) {
    api.delete_many({keyspace, views_of(keys)}, write_options(options),
                    told<uint64_t>(std::move(done), kCount));
  });
}

Result<uint64_t> Database::touch_many(Keys keys, Duration ttl, WriteOptions options) {
  return state_->ask<uint64_t>([&](kv::Api& api, kv::KeyspaceId keyspace, Done<uint64_t> done) {
    api.touch_many({keyspace, lifetime_of(ttl), views_of(keys)}, write_options(options),
                   told<uint64_t>(std::move(done), kCount));
  });
}

// ---- waiting callers ----------------------------------------------------------------------------

std::future<Result<Written>> Database::put_future(std::string key, std::string value,
                                                  PutOptions options) {
  auto [done, future] = promised<Written>();
  put_async(std::move(key), std::move(value), std::move(options), std::move(done));
  return std::move(future);
}

std::future<Result<Entry>> Database::get_future(std::string key, GetOptions options) {
  auto [done, future] = promised<Entry>();
  get_async(std::move(key), options, std::move(done));
  return std::move(future);
}

Result<Written> Database::put(std::string key, std::string value, PutOptions options) {
  return put_future(std::move(key), std::move(value), std::move(options)).get();
}

Result<Entry> Database::get(std::string key, GetOptions options) {
  return get_future(std::move(key), options).get();
}

Result<bool> Database::remove(std::string key, WriteOptions options) {
  auto [done, future] = promised<bool>();
  remove_async(std::move(key), std::move(options), std::move(done));
  return future.get();
}

Result<bool> Database::touch(std::string key, Duration ttl, WriteOptions options) {
  auto [done, future] = promised<bool>();
  touch_async(std::move(key), ttl, std::move(options), std::move(done));
  return future.get();
}

Result<int64_t> Database::increment(std::string key, int64_t by, WriteOptions options) {
  auto [done, future] = promised<int64_t>();
  increment_async(std::move(key), by, std::move(options), std::move(done));
  return future.get();
}

Result<Rated> Database::rate_limit(std::string name, RateLimit limit, WriteOptions options) {
  auto [done, future] = promised<Rated>();
  rate_limit_async(std::move(name), limit, std::move(options), std::move(done));
  return future.get();
}

Result<uint64_t> Database::put_many(Pairs pairs, PutOptions options) {
  auto [done, future] = promised<uint64_t>();
  put_many_async(std::move(pairs), std::move(options), std::move(done));
  return future.get();
}

Result<Entries> Database::get_many(Keys keys, GetOptions options) {
  auto [done, future] = promised<Entries>();
  get_many_async(std::move(keys), options, std::move(done));
  return future.get();
}

Result<TxnDone> Database::txn(Txn txn, WriteOptions options) {
  auto [done, future] = promised<TxnDone>();
  txn_async(std::move(txn), std::move(options), std::move(done));
  return future.get();
}

}  // namespace quorate
