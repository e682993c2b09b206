// SPDX-License-Identifier: Apache-2.0
#include "service/cache/region_catalog.h"

#include <deque>
#include <memory>
#include <utility>

#include "meta/state.h"
#include "service/cache/redis_address.h"
#include "service/cache/region_migrator.h"
#include "verb/bytes.h"

namespace quorate::service::cache {
namespace {

constexpr char kDatabaseNotRegionError[] =
    "db1 to db15 are Redis databases, which cannot be cache regions";

constexpr char kSettingsVersion = 2;

Region region_of(const std::string& name, kv::KeyspaceId keyspace,
                 const meta::CatalogObject& object) {
  const Result<Settings> settings = decode_settings(object.options);
  return {keyspace, settings.ok() ? *settings : Settings(), name,
          static_cast<uint64_t>(object.created_at.micros()), object.id};
}

const meta::CatalogObject* object_from_answer(const meta::Answer& answer) {
  const auto* const found = answer.ok() ? std::get_if<meta::ObjectFound>(&*answer) : nullptr;
  if (found == nullptr) {
    return nullptr;
  }
  return &found->object;
}

meta::ChangeObject make_change_command(const Region& region) {
  return {.kind = ServiceId::kCache,
          .name = region.name,
          .id = region.settings_id,
          .expected_options = encode(region.settings),
          .options = {}};
}

// Returns true if both URLs name the same Redis database. The user and the password are ignored,
// because changing them does not move the values.
bool is_same_server(std::string_view left, std::string_view right) {
  const Result<RedisAddress> first = parse_redis_url(left);
  const Result<RedisAddress> second = parse_redis_url(right);
  return !first.ok() || !second.ok() ||
         (first->host == second->host && first->port == second->port &&
          first->database == second->database);
}

// Validates a change of settings. The backing store of an existing region must not change. Nodes
// cache the settings, and data groups recognize stale settings only by their id, which an update
// does not change. So a node could keep using the old store unnoticed.
Status check_backing(const Configure& update, const Settings& current, bool is_new) {
  if (current.is_dropping) {
    return Status(Code::kPreconditionFailed,
                  "the settings of the region are being removed: repeat 'quorate cache rm' first");
  }
  const BackingKind backing = update.backing.value_or(current.backing);
  const Duration write_back_delay = update.write_back_delay.value_or(current.write_back_delay);
  const bool changes_store =
      backing != current.backing ||
      (write_back_delay == Duration()) != (current.write_back_delay == Duration()) ||
      !is_same_server(update.redis_url.value_or(current.redis_url), current.redis_url);
  if (!is_new && changes_store) {
    return Status(Code::kPreconditionFailed,
                  "cannot change a region's backing store or Redis server, or turn write_back on "
                  "or off: drop its settings first");
  }
  if (backing == BackingKind::kNone && write_back_delay != Duration()) {
    return Status(Code::kInvalidArgument, "'write_back' needs a backing store");
  }
  const std::string_view redis_url = update.redis_url.value_or(current.redis_url);
  if ((backing == BackingKind::kRedis) == redis_url.empty()) {
    return Status(Code::kInvalidArgument, redis_url.empty()
                                              ? "'redis' must name the server"
                                              : "'redis' requires 'backing' to be redis");
  }
  if (!redis_url.empty()) {
    return parse_redis_url(redis_url).status();
  }
  return Status();
}

// Converts a request for the region of a volatile keyspace into the form in which it is stored.
// That region is like a default one, because its keyspace has the values.
Result<Configure> for_volatile_keyspace(Configure update) {
  if (update.backing.value_or(BackingKind::kNone) != BackingKind::kNone ||
      update.write_back_delay.value_or(Duration()) != Duration() ||
      !update.redis_url.value_or("").empty()) {
    return Status(Code::kPreconditionFailed,
                  "the keyspace is volatile, so its region can only have the backing 'none'");
  }
  update.backing.reset();
  return update;
}

Status durable_keyspace_error(std::string_view name) {
  return Status(Code::kPreconditionFailed, "the backing 'none' needs a volatile keyspace, but '" +
                                               std::string(name) +
                                               "' is durable; choose a new name for the region");
}

void apply_update(const Configure& update, Settings& settings) {
  settings.backing = update.backing.value_or(settings.backing);
  settings.redis_url = update.redis_url.value_or(settings.redis_url);
  settings.write_back_delay = update.write_back_delay.value_or(settings.write_back_delay);
  settings.entries_max = update.entries_max.value_or(settings.entries_max);
  settings.bytes_max = update.bytes_max.value_or(settings.bytes_max);
  settings.eviction = update.eviction.value_or(settings.eviction);
  settings.ttl = update.ttl.value_or(settings.ttl);
}

}  // namespace

std::string encode(const Settings& settings) {
  std::string bytes(1, kSettingsVersion);
  write_value(settings, bytes);
  return bytes;
}

Result<Settings> decode_settings(std::string_view bytes) {
  Settings settings;
  if (bytes.empty() || bytes.front() != kSettingsVersion ||
      !read_value(bytes.substr(1), settings)) {
    return Status(Code::kCorrupted, "cannot decode the settings of a region");
  }
  return settings;
}

// ---- reading ------------------------------------------------------------------------------------

LocalReadView RegionCatalog::read_local_catalog() const {
  return cluster_.read_local(meta::kMetaGroup, ServiceId::kMeta, {Consistency::kEventual, {}});
}

const Region* RegionCatalog::find_cached(std::string_view name) {
  const Index index = read_local_catalog().origin.index;
  if (index != cache_index_) {
    cache_.clear();
    cache_index_ = index;
  }
  const auto found = cache_.find(name);
  if (found == cache_.end()) {
    return nullptr;
  }
  return &found->second;
}

Region RegionCatalog::read_local_region(const std::string& name, kv::KeyspaceId keyspace) const {
  const meta::State* const state = machine_cast<meta::State>(read_local_catalog().machine);
  std::optional<meta::CatalogObject> object;
  if (state != nullptr) {
    object = state->object(ServiceId::kCache, name);
  }
  return region_of(name, keyspace, object.value_or(meta::CatalogObject()));
}

void RegionCatalog::fetch(const std::string& name, kv::KeyspaceId keyspace, FindCallback done,
                          bool is_internal) {
  meta_.query(
      meta::GetObject{ServiceId::kCache, name}, {},
      [name, keyspace, alive = lifetime_.observe(), done = std::move(done)](
          const meta::Answer& answer, const AnswerOrigin&) mutable {
        const meta::CatalogObject* const object = object_from_answer(answer);
        if (!alive) {
          return;
        }
        if (object == nullptr && answer.status().code() != Code::kNotFound) {
          return done(answer.status(), {});
        }
        done({}, region_of(name, keyspace, object == nullptr ? meta::CatalogObject() : *object));
      },
      is_internal);
}

void RegionCatalog::cache_region(const Region& region) {
  if (front_ != nullptr) {
    front_->set_region(
        region.keyspace.value(),
        {region.settings.entries_max, region.settings.bytes_max, region.settings.eviction});
  }
  cache_.insert_or_assign(region.name, region);
}

void RegionCatalog::find(std::string_view name, FindCallback done) {
  if (const Region* const cached = find_cached(name)) {
    const Region region = *cached;  // a copy, because `done` may change cache_
    done({}, region);
    return;
  }
  if (kv::parse_database_name(name) != 0) {
    return done(Status(Code::kInvalidArgument, kDatabaseNotRegionError), {});
  }
  std::string region_name(name);
  keyspaces_.resolve(region_name, [this, region_name, done = std::move(done)](
                                      const Status& status, kv::KeyspaceId keyspace) mutable {
    if (!status.ok()) {
      return done(status, {});
    }
    // The local replica of the meta group may lag, so ask its leader when in doubt. The local
    // settings are used only if they exist, are not being removed, and have not been rejected as
    // stale by a data group.
    const Region region = read_local_region(region_name, keyspace);
    if (region.settings_id != 0 && !region.settings.is_dropping &&
        !stale_regions_.contains(keyspace)) {
      cache_region(region);
      return done({}, region);
    }
    std::vector<FindCallback>& waiters = pending_lookups_[region_name];
    waiters.push_back(std::move(done));
    if (waiters.size() == 1) {
      refresh(region_name, keyspace);
    }
  });
}

// Reads the settings from the meta group's leader. If their creation or removal was interrupted,
// for example by a crash, this node completes it.
void RegionCatalog::refresh(const std::string& name, kv::KeyspaceId keyspace) {
  fetch(name, keyspace, [this, name](const Status& status, const Region& region) {
    if (status.ok() && region.settings.is_dropping) {
      remove(region, false,
             [this, name, keyspace = region.keyspace](const Status& remove_status, bool) {
               if (remove_status.ok()) {
                 refresh(name, keyspace);
               } else {
                 complete_lookups(name, with_code(remove_status, Code::kUnavailable), {});
               }
             });
    } else if (status.ok() && region.epoch() != 0 && stale_regions_.contains(region.keyspace)) {
      migrator_.open(region, [this, region](const Status& open_status) {
        complete_lookups(
            region.name,
            open_status.ok() ? open_status : with_code(open_status, Code::kUnavailable), region);
      });
    } else {
      complete_lookups(name, status, region);
    }
  });
}

void RegionCatalog::complete_lookups(const std::string& name, const Status& status,
                                     const Region& region) {
  if (status.ok()) {
    stale_regions_.erase(region.keyspace);
    cache_region(region);
  }
  auto waiters = pending_lookups_.extract(name);
  for (FindCallback& done : waiters.mapped()) {
    done(status, region);
  }
}

void RegionCatalog::find_with_min_epoch(const std::string& name, uint64_t epoch,
                                        FindCallback done) {
  keyspaces_.resolve(
      name,
      [this, name, epoch, done = std::move(done)](const Status& status,
                                                  kv::KeyspaceId keyspace) mutable {
        const Region region = status.ok() ? read_local_region(name, keyspace) : Region();
        if (!status.ok() || region.settings_id >= epoch) {
          return done(status, region);
        }
        fetch(name, keyspace, std::move(done), /*is_internal=*/true);
      },
      /*is_internal=*/true);
}

// ---- settings -----------------------------------------------------------------------------------

void RegionCatalog::configure(const Configure& verb, ConfigureCallback done) {
  if (kv::parse_database_name(verb.region) != 0) {
    return done(Status(Code::kInvalidArgument, kDatabaseNotRegionError), false);
  }
  const auto update = std::make_shared<const OwnedVerb<Configure>>(verb);
  const std::string name(verb.region);
  keyspaces_.resolve(name, [this, name, update, done = std::move(done)](
                               const Status& status, kv::KeyspaceId keyspace) mutable {
    if (status.code() != Code::kNotFound) {
      if (status.ok()) {
        update_settings(update, keyspace, std::move(done));
      } else {
        done(status, false);
      }
      return;
    }
    if (const Status error = check_backing(**update, Settings(), true); !error.ok()) {
      done(error, false);
      return;
    }
    // A volatile keyspace has one partition, so that it pins only one leader.
    const bool is_volatile = needs_volatile_keyspace(**update);
    keyspaces_.create({.name = name,
                       .partitions = is_volatile ? 1 : cluster_.groups(),
                       .requested = {.is_volatile = is_volatile}},
                      [this, update, done = std::move(done)](
                          const Status& create_status, const kv::Keyspace& new_keyspace) mutable {
                        // Another client has just created the keyspace, so start again and use it.
                        if (create_status.code() == Code::kAlreadyExists) {
                          return configure(**update, std::move(done));
                        }
                        if (create_status.ok()) {
                          update_settings(update, new_keyspace.id, std::move(done));
                        } else {
                          done(create_status, false);
                        }
                      });
  });
}

// Until an upgrade is finalized, such a region keeps its values in the HomeStore, as in 0.1.0.
bool RegionCatalog::needs_volatile_keyspace(const Configure& update) const {
  return update.backing == BackingKind::kNone && cluster_.active_level() >= state::kVolatileLevel;
}

void RegionCatalog::update_settings(SettingsUpdate update, kv::KeyspaceId keyspace,
                                    ConfigureCallback done) {
  if (keyspaces_.is_volatile(keyspace)) {
    const Result<Configure> stored = for_volatile_keyspace(**update);
    if (!stored.ok()) {
      return done(stored.status(), false);
    }
    update = std::make_shared<const OwnedVerb<Configure>>(*stored);
  }
  fetch(std::string((*update)->region), keyspace,
        [this, update, done = std::move(done)](const Status& read_status,
                                               const Region& current) mutable {
          const bool is_new = current.settings_id == 0;
          const Status status =
              read_status.ok() ? check_backing(**update, current.settings, is_new) : read_status;
          if (!status.ok()) {
            return done(status, false);
          }
          if (is_new && needs_volatile_keyspace(**update)) {
            return done(durable_keyspace_error(current.name), false);
          }
          Settings settings = current.settings;
          apply_update(**update, settings);
          store_settings(current, settings,
                         [this, is_new, done = std::move(done)](const Status& write_status,
                                                                const Region& region) mutable {
                           if (!write_status.ok() || region.epoch() == 0) {
                             return done(write_status, is_new);
                           }
                           migrator_.open(region, [is_new, done = std::move(done)](
                                                      const Status& open_status) mutable {
                             done(open_status, is_new);
                           });
                         });
        });
}

void RegionCatalog::store_settings(const Region& current, const Settings& settings,
                                   FindCallback done) {
  meta::ChangeObject change = make_change_command(current);
  change.options = encode(settings);
  const meta::Command command =
      current.settings_id == 0
          ? meta::Command(meta::CreateObject{ServiceId::kCache, current.name, 1, change.options})
          : meta::Command(change);
  meta_.apply(command, [current, alive = lifetime_.observe(), done = std::move(done)](
                           const meta::Answer& answer, const AnswerOrigin&) mutable {
    const meta::CatalogObject* const object = object_from_answer(answer);
    if (alive) {
      done(answer.status(),
           object == nullptr ? Region() : region_of(current.name, current.keyspace, *object));
    }
  });
}

void RegionCatalog::list(const ListSettings& verb, ReadMode mode, ListCallback done) {
  constexpr uint32_t kPageMax = 100;
  meta_.query(meta::ListObjects{ServiceId::kCache, std::string(verb.after), kPageMax}, mode,
              [this, done = std::move(done)](const meta::Answer& answer,
                                             const AnswerOrigin& origin) mutable {
                const auto* const found =
                    answer.ok() ? std::get_if<meta::ObjectList>(&*answer) : nullptr;
                if (found == nullptr) {
                  done(answer.status(), origin);
                  return;
                }
                std::deque<Settings> all_settings;  // the page points into these
                SettingsPage page{.more = found->more};
                for (const meta::CatalogObject& object : found->objects) {
                  Result<Settings> settings = decode_settings(object.options);
                  if (!settings.ok()) {
                    done(settings.status(), origin);
                    return;
                  }
                  if (const auto keyspace = keyspaces_.resolve_locally(object.name);
                      keyspace.has_value() && keyspaces_.is_volatile(*keyspace)) {
                    settings->backing = BackingKind::kNone;
                  }
                  const Settings& region_settings = all_settings.emplace_back(*std::move(settings));
                  page.regions.push_back(
                      {object.name, region_settings.entries_max, region_settings.bytes_max,
                       region_settings.eviction, region_settings.ttl, region_settings.backing,
                       region_settings.redis_url, region_settings.write_back_delay});
                }
                done(page, origin);
              });
}

void RegionCatalog::drop(const Drop& verb, ConfigureCallback done) {
  FindCallback on_fetched = [this, force = verb.force, done = std::move(done)](
                                const Status& status, const Region& region) mutable {
    if (!status.ok() || region.settings_id == 0) {
      return done(status.ok() ? Status(Code::kNotFound, "the region has no settings") : status,
                  false);
    }
    if (region.epoch() == 0 || region.settings.is_dropping) {
      return remove(region, force, std::move(done));
    }
    Settings settings = region.settings;
    settings.is_dropping = true;
    store_settings(region, settings,
                   [this, force, done = std::move(done)](const Status& write_status,
                                                         const Region& dropping_region) mutable {
                     if (write_status.ok()) {
                       remove(dropping_region, force, std::move(done));
                     } else {
                       done(write_status, false);
                     }
                   });
  };
  const std::string name(verb.region);
  keyspaces_.resolve(name, [this, name, on_fetched = std::move(on_fetched)](
                               const Status& status, kv::KeyspaceId keyspace) mutable {
    if (status.ok()) {
      fetch(name, keyspace, std::move(on_fetched));
    } else {
      on_fetched(status, {});
    }
  });
}

// Deletes the settings of a region. If the region keeps its values in the memory of the group
// leaders (epoch() is not 0), it is closed there first. The caller must then have stored
// `is_dropping` in the settings, so that any node can finish an interrupted removal.
void RegionCatalog::remove(const Region& region, bool force, ConfigureCallback done) {
  auto delete_settings = [this, region,
                          done = std::move(done)](const Status& close_status) mutable {
    if (!close_status.ok()) {
      return done(close_status, false);
    }
    meta::ChangeObject change = make_change_command(region);
    change.remove = true;
    meta_.apply(change,
                [is_dropping = region.settings.is_dropping, alive = lifetime_.observe(),
                 done = std::move(done)](const meta::Answer& answer, const AnswerOrigin&) mutable {
                  // Any node may finish the removal. If another node was faster, that counts as
                  // success.
                  const Code code = answer.status().code();
                  const bool is_already_removed =
                      is_dropping && (code == Code::kNotFound || code == Code::kPreconditionFailed);
                  if (alive) {
                    done(is_already_removed ? Status() : answer.status(), false);
                  }
                });
  };
  if (region.epoch() == 0) {
    delete_settings(Status());
  } else {
    migrator_.close(region, force, std::move(delete_settings));
  }
}

}  // namespace quorate::service::cache
