// SPDX-License-Identifier: Apache-2.0
// The calls of a Database on keys that are not named: pages, indexes, watches; and its keyspaces.
#include "clients/embedded/host.h"
#include "clients/embedded/options.h"

namespace quorate {

namespace {

constexpr uint32_t kKeyspacesOfPage = 1000;

KeyspaceInfo info_of(const kv::Keyspace& keyspace) {
  return {keyspace.name, static_cast<uint32_t>(keyspace.partitions.size()),
          keyspace.settings.keys_max, keyspace.settings.bytes_max,
          keyspace.settings.compress_above};
}

kv::Keyspaces::Wishes wishes_of(const KeyspaceOptions& options) {
  return {options.keys_max, options.bytes_max, options.compress_above};
}

// `action(keyspaces, done)` on the node's thread; waits.
template <class T, class Action>
Result<T> ask_keyspaces(Host& host, Action action) {
  std::promise<Result<T>> promise;
  host.post([&] {
    action(host.assembly().keyspaces(), [&promise](const Status& status, const T& answer) {
      promise.set_value(status.ok() ? Result<T>(answer) : Result<T>(status));
    });
  });
  return promise.get_future().get();
}

Result<KeyspaceInfo> info_of(const Result<kv::Keyspace>& keyspace) {
  RETURN_IF_ERROR(keyspace);
  return info_of(*keyspace);
}

constexpr auto kChanged = [](const kv::Settled& it, const state::Origin&) { return it.steps > 0; };

}  // namespace

// ---- pages --------------------------------------------------------------------------------------

Result<Page> Database::scan(ScanOptions options, GetOptions how) {
  if (!options.prefix.empty() && !(options.from.empty() && options.below.empty())) {
    return Status(Code::kInvalidArgument, "a scan is by a prefix, or from one key to another");
  }
  const std::string end = kv::prefix_end(options.prefix);
  std::string behind;
  kv::Range range{options.from, options.below};
  if (!options.prefix.empty()) {
    range = {options.prefix, end};
  }
  if (!options.after.empty()) {
    range = kv::range_behind(range, options.after, options.backwards, behind);
  }
  return state_->ask<Page>([&](kv::Api& api, kv::KeyspaceId keyspace, Done<Page> done) {
    api.scan({keyspace, range, options.backwards, !options.keys_only, options.limit},
             read_options(how),
             told<Page>(std::move(done), [](const kv::Page& it, const state::Origin& origin) {
               Page page;
               page.resume = it.resume;
               for (const kv::Item& item : it.items) {
                 page.items.push_back({std::string(item.key), entry_of(item, origin)});
               }
               return page;
             }));
  });
}

Result<Page> Database::find(std::string index, FindOptions options, GetOptions how) {
  const Result<kv::FindBounds> bounds =
      kv::bounds_of({options.equals, options.from, options.above, options.to, options.below});
  RETURN_IF_ERROR(bounds);
  return state_->ask<Page>([&](kv::Api& api, kv::KeyspaceId keyspace, Done<Page> done) {
    api.find({.keyspace = keyspace,
              .index = index,
              .begin = bounds->begin,
              .end = bounds->end,
              .after = options.after,
              .backwards = options.backwards,
              .with_values = !options.keys_only,
              .limit = options.limit},
             read_options(how),
             told<Page>(std::move(done), [](const kv::Hits& it, const state::Origin& origin) {
               Page page;
               page.resume = it.resume;
               for (const kv::Hit& hit : it.hits) {
                 page.items.push_back({std::string(hit.key()), entry_of(hit.item, origin)});
               }
               return page;
             }));
  });
}

// ---- indexes ------------------------------------------------------------------------------------

Result<bool> Database::create_index(std::string index, std::string field, bool unique) {
  return state_->ask<bool>([&](kv::Api& api, kv::KeyspaceId keyspace, Done<bool> done) {
    api.create_index({keyspace, index, field, unique}, {}, told<bool>(std::move(done), kChanged));
  });
}

Result<bool> Database::drop_index(std::string index) {
  return state_->ask<bool>([&](kv::Api& api, kv::KeyspaceId keyspace, Done<bool> done) {
    api.drop_index({keyspace, index}, {}, told<bool>(std::move(done), kChanged));
  });
}

Result<std::vector<IndexInfo>> Database::indexes() {
  using Infos = std::vector<IndexInfo>;
  return state_->ask<Infos>([](kv::Api& api, kv::KeyspaceId keyspace, Done<Infos> done) {
    api.indexes({keyspace}, {},
                told<Infos>(std::move(done), [](const kv::IndexList& list, const state::Origin&) {
                  Infos infos;
                  for (const kv::IndexList::Index& it : list.indexes) {
                    infos.push_back({std::string(it.name), std::string(it.path), it.unique,
                                     std::string(kv::name_of(it.stage)), it.entries});
                  }
                  return infos;
                }));
  });
}

// ---- changes ------------------------------------------------------------------------------------

Result<std::unique_ptr<Watch>> Database::watch(std::string prefix, std::string after) {
  using Made = std::unique_ptr<Watch>;
  return state_->ask<Made>([&](kv::Api&, kv::KeyspaceId keyspace, Done<Made> done) {
    state_->host->watches().start(keyspace, prefix, after, std::move(done));
  });
}

// ---- keyspaces ----------------------------------------------------------------------------------

Result<std::unique_ptr<Database>> Database::keyspace(std::string name) {
  const Result<kv::KeyspaceId> found = ask_keyspaces<kv::KeyspaceId>(
      *state_->host, [&](kv::Keyspaces& it, auto done) { it.resolve(name, std::move(done)); });
  RETURN_IF_ERROR(found);
  return std::unique_ptr<Database>(
      new Database(std::make_unique<State>(state_->host, found->none() ? "" : std::move(name))));
}

Result<KeyspaceInfo> Database::create_keyspace(std::string name, KeyspaceOptions options) {
  return info_of(ask_keyspaces<kv::Keyspace>(*state_->host, [&](kv::Keyspaces& it, auto done) {
    it.create({name, options.partitions, wishes_of(options)}, std::move(done));
  }));
}

Result<KeyspaceInfo> Database::change_keyspace(std::string name, KeyspaceOptions options) {
  return info_of(ask_keyspaces<kv::Keyspace>(*state_->host, [&](kv::Keyspaces& it, auto done) {
    it.change(name, wishes_of(options), std::move(done));
  }));
}

Result<KeyspaceInfo> Database::drop_keyspace(std::string name) {
  return info_of(ask_keyspaces<kv::Keyspace>(
      *state_->host, [&](kv::Keyspaces& it, auto done) { it.drop(name, std::move(done)); }));
}

Result<std::vector<KeyspaceInfo>> Database::keyspaces() {
  std::vector<KeyspaceInfo> all;
  for (bool more = true; more;) {
    const std::string after = all.empty() ? "" : all.back().name;
    const auto page = ask_keyspaces<kv::Keyspaces::List>(
        *state_->host,
        [&](kv::Keyspaces& it, auto done) { it.list(after, kKeyspacesOfPage, std::move(done)); });
    RETURN_IF_ERROR(page);
    for (const kv::Keyspace& each : page->keyspaces) {
      all.push_back(info_of(each));
    }
    more = page->more;
  }
  return all;
}

}  // namespace quorate
