// SPDX-License-Identifier: Apache-2.0
#include "service/cache/region_catalog.h"

#include <deque>
#include <memory>
#include <utility>

#include "base/format.h"
#include "base/when_all.h"
#include "meta/state.h"
#include "service/cache/redis_address.h"
#include "verb/bytes.h"

namespace quorate::service::cache {
namespace {

constexpr char kDatabaseNotRegionError[] =
    "db1 to db15 are Redis databases, which cannot be cache regions";

constexpr char kSettingsVersion = 2;
constexpr std::string_view kBackingKeyspaceSuffix = ".saved";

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

Status check_settings(const Settings& settings) {
  const bool is_redis = settings.backing == BackingKind::kRedis;
  if (settings.backing == BackingKind::kNone && settings.write_back_delay != Duration()) {
    return Status(Code::kInvalidArgument, "'write_back' needs a backing store");
  }
  if (settings.backing != BackingKind::kKeyspace && !settings.backing_keyspace.empty()) {
    return Status(Code::kInvalidArgument, "'backing_keyspace' requires 'backing' to be keyspace");
  }
  if (is_redis == settings.redis_url.empty()) {
    return Status(Code::kInvalidArgument, is_redis ? "'redis' must name the server"
                                                   : "'redis' requires 'backing' to be redis");
  }
  return is_redis ? parse_redis_url(settings.redis_url).status() : Status();
}

Settings updated(Settings settings, const Configure& update) {
  settings.backing = update.backing.value_or(settings.backing);
  if (settings.backing != BackingKind::kRedis) {
    settings.redis_url.clear();
  }
  settings.redis_url = update.redis_url.value_or(settings.redis_url);
  settings.write_back_delay = update.write_back_delay.value_or(settings.write_back_delay);
  settings.backing_keyspace = update.backing_keyspace.value_or(settings.backing_keyspace);
  settings.entries_max = update.entries_max.value_or(settings.entries_max);
  settings.bytes_max = update.bytes_max.value_or(settings.bytes_max);
  settings.eviction = update.eviction.value_or(settings.eviction);
  settings.ttl = update.ttl.value_or(settings.ttl);
  return settings;
}

// Release 0.2 and older kept the values of such a region beside its durable keyspace.
Status old_region_error(const Region& region) {
  return Status(
      Code::kPreconditionFailed,
      str_format(
          "the region '{}' has a backing store of a release before 0.3.0; run 'quorate cache "
          "delete-region {}', which makes it an ordinary durable region and keeps its saved values",
          region.name, region.name));
}

}  // namespace

kv::BackingMode Settings::backing_mode() const {
  if (write_back_delay != Duration()) {
    return kv::BackingMode::kWriteBack;
  }
  const bool has_backing = backing != BackingKind::kKeyspace || !backing_keyspace.empty();
  return has_backing ? kv::BackingMode::kWriteThrough : kv::BackingMode::kNone;
}

std::string encode(const Settings& settings) {
  std::string bytes(1, kSettingsVersion);
  if (!settings.backing_keyspace.empty()) {
    bytes.front() = kv::kRegionWithBackingKeyspace;
    Writer(bytes).bytes(settings.backing_keyspace);
  }
  write_value(settings, bytes);
  return bytes;
}

Result<Settings> decode_settings(std::string_view bytes) {
  Reader reader(bytes);
  const uint8_t version = reader.u8();
  const std::string_view keyspace =
      version == kv::kRegionWithBackingKeyspace ? reader.bytes() : std::string_view();
  Settings settings;
  if (!reader.ok() || (version != kSettingsVersion && keyspace.empty()) ||
      !read_value(reader.rest(), settings)) {
    return Status(Code::kCorrupted, "cannot decode the settings of a region");
  }
  settings.backing_keyspace = keyspace;
  return settings;
}

Status reserved_value_error() {
  return Status(Code::kInvalidArgument, "the cache reserves this value for its own use");
}

// ---- reading ------------------------------------------------------------------------------------

LocalReadView RegionCatalog::read_local_catalog() const {
  return cluster_.read_local(meta::kMetaGroup, ServiceId::kMeta, {Consistency::kEventual, {}});
}

void RegionCatalog::clear_cache_if_outdated() {
  const Index index = read_local_catalog().origin.index;
  if (index != cache_index_) {
    cache_.clear();
    backed_regions_.clear();
    cache_index_ = index;
  }
}

const Region* RegionCatalog::find_backed(kv::KeyspaceId keyspace) {
  clear_cache_if_outdated();
  const auto* const state = machine_cast<meta::State>(read_local_catalog().machine);
  if (backed_regions_.empty() && state != nullptr) {
    for (const meta::CatalogObject& object : state->objects(ServiceId::kCache)) {
      if (const auto own = state->object(ServiceId::kKv, object.name); own.has_value()) {
        const kv::KeyspaceId id(static_cast<uint32_t>(own->id));
        backed_regions_.emplace(id, region_of(object.name, id, object));
      }
    }
  }
  const auto found = backed_regions_.find(keyspace);
  return found == backed_regions_.end() ? nullptr : &found->second;
}

const Region* RegionCatalog::find_cached(std::string_view name) {
  clear_cache_if_outdated();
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
    // The local replica of the meta group may lag, so ask its leader when in doubt.
    const Region region = read_local_region(region_name, keyspace);
    if (region.settings_id != 0 && check_usable(region).ok()) {
      cache_region(region);
      return done({}, region);
    }
    std::vector<FindCallback>& waiters = pending_lookups_[region_name];
    waiters.push_back(std::move(done));
    if (waiters.size() > 1) {
      return;
    }
    fetch(region_name, keyspace, [this, region_name](Status outcome, const Region& fetched) {
      if (outcome.ok()) {
        outcome = check_usable(fetched);
      }
      if (outcome.ok()) {
        cache_region(fetched);
      }
      auto lookups = pending_lookups_.extract(region_name);
      for (FindCallback& each : lookups.mapped()) {
        each(outcome, fetched);
      }
    });
  });
}

Status RegionCatalog::check_usable(const Region& region) const {
  const bool is_backed = keyspaces_.backing_of(region.keyspace) != kv::BackingMode::kNone;
  if (is_backed == (region.settings.backing_mode() != kv::BackingMode::kNone)) {
    return Status::success();
  }
  if (!is_backed) {
    return old_region_error(region);
  }
  return Status(Code::kUnavailable,
                str_format("the region '{}' is being created or removed; if that was interrupted, "
                           "repeat 'quorate cache configure' or 'quorate cache delete-region'",
                           region.name));
}

void RegionCatalog::confirm(const Region& region, UniqueFunction<void(const Status&)> done) {
  auto on_fetched = [id = region.settings_id, done = std::move(done)](
                        const Status& status, const Region& current) mutable {
    const bool is_removed = status.ok() && current.settings_id != id;
    done(is_removed ? Status(Code::kNotFound, "the region has been removed") : status);
  };
  fetch(region.name, region.keyspace, std::move(on_fetched), /*is_internal=*/true);
}

// ---- settings -----------------------------------------------------------------------------------

// Each step is idempotent, so a repeated call completes an interrupted one.
struct RegionCatalog::Configuration {
  OwnedVerb<Configure> update;
  std::unique_ptr<Caller> caller;  // null: no access control
  ConfigureCallback done;
  bool has_keyspace = false;
  Region current = {};
  Settings settings = {};
};

void RegionCatalog::configure(const Configure& verb, const Caller* caller, ConfigureCallback done) {
  if (kv::parse_database_name(verb.region) != 0) {
    return done(Status(Code::kInvalidArgument, kDatabaseNotRegionError), false);
  }
  read_current_settings(std::make_shared<Configuration>(
      OwnedVerb<Configure>(verb), caller == nullptr ? nullptr : std::make_unique<Caller>(*caller),
      std::move(done)));
}

void RegionCatalog::read_current_settings(const ConfigurationRef& configuration) {
  const std::string name(configuration->update->region);
  const auto on_fetched = [this, configuration](Status status, const Region& current) {
    configuration->current = current;
    if (status.ok()) {
      status = plan_settings(*configuration);
    }
    if (!status.ok()) {
      return configuration->done(status, false);
    }
    create_backing_keyspace(configuration);
  };
  keyspaces_.resolve(name, [=, this](const Status& status, kv::KeyspaceId keyspace) {
    configuration->has_keyspace = status.ok();
    if (status.ok()) {
      return fetch(name, keyspace, on_fetched);
    }
    on_fetched(status.code() == Code::kNotFound ? Status() : status, {.name = name});
  });
}

Status RegionCatalog::plan_settings(Configuration& configuration) const {
  const Region& current = configuration.current;
  const bool is_new = current.settings_id == 0;
  if (!is_new) {
    RETURN_IF_ERROR(check_usable(current));
  }
  Settings& settings = configuration.settings;
  settings = updated(current.settings, *configuration.update);
  RETURN_IF_ERROR(check_settings(settings));
  if (is_new && settings.backing == BackingKind::kKeyspace && settings.backing_keyspace.empty() &&
      settings.write_back_delay != Duration()) {
    settings.backing_keyspace = current.name + std::string(kBackingKeyspaceSuffix);
  }
  // A volatile keyspace without a backing store has the settings of an ordinary region.
  const bool is_unbacked = settings.backing == BackingKind::kNone;
  if (is_unbacked) {
    settings.backing = BackingKind::kKeyspace;
  }
  const kv::BackingMode mode = settings.backing_mode();
  if (settings.backing_keyspace == current.name) {
    return Status(Code::kInvalidArgument, "a region cannot be its own backing keyspace");
  }
  if (!configuration.has_keyspace) {
    return Status::success();
  }
  const kv::BackingMode current_mode = keyspaces_.backing_of(current.keyspace);
  if (current_mode == kv::BackingMode::kClosed) {
    return Status(Code::kPreconditionFailed,
                  "the region is being removed: repeat 'quorate cache delete-region' first");
  }
  const bool has_other_store = settings.backing != current.settings.backing ||
                               settings.backing_keyspace != current.settings.backing_keyspace ||
                               !is_same_server(settings.redis_url, current.settings.redis_url);
  const bool has_other_volatility = configuration.update->backing.has_value() &&
                                    mode == kv::BackingMode::kNone &&
                                    is_unbacked != keyspaces_.is_volatile(current.keyspace);
  if (mode != current_mode || (!is_new && has_other_store) || has_other_volatility) {
    const std::string kind = keyspaces_.is_volatile(current.keyspace) ? "volatile" : "durable";
    return Status(
        Code::kPreconditionFailed,
        str_format("the {} keyspace '{}' exists, so its backing cannot change, and write_back "
                   "cannot be turned on or off; choose a new name for the region",
                   kind, current.name));
  }
  return Status::success();
}

void RegionCatalog::create_backing_keyspace(const ConfigurationRef& configuration) {
  const std::string& name = configuration->settings.backing_keyspace;
  if (name.empty() || configuration->current.settings_id != 0) {
    return create_keyspace(configuration);
  }
  const auto on_found = [this, configuration, name](Status status, kv::KeyspaceId keyspace) {
    const Caller* const caller = configuration->caller.get();
    const Caller::AccessScope scope{static_cast<uint8_t>(ServiceId::kKv), keyspace.value()};
    if (status.ok() && keyspaces_.is_volatile(keyspace)) {
      status = Status(Code::kPreconditionFailed, "the backing keyspace must be durable");
    } else if (status.ok() && caller != nullptr &&
               !caller->is_allowed(rights::kRead | rights::kWrite, scope, "")) {
      status = permission_error(*caller, Configure::kVerb.name, name);
    }
    if (!status.ok()) {
      return configuration->done(status, false);
    }
    create_keyspace(configuration);
  };
  keyspaces_.resolve(name, [=, this](const Status& status, kv::KeyspaceId keyspace) {
    if (status.code() != Code::kNotFound) {
      return on_found(status, keyspace);
    }
    if (name != configuration->current.name + std::string(kBackingKeyspaceSuffix)) {
      return on_found(
          {Code::kPreconditionFailed,
           "the backing keyspace does not exist; check its name, or run: quorate keyspace create " +
               name},
          {});
    }
    keyspaces_.create({.name = name, .partitions = cluster_.groups()},
                      [=, this](const Status& created, const kv::Keyspace&) {
                        if (created.ok()) {
                          create_keyspace(configuration);
                        } else if (created.code() == Code::kAlreadyExists) {
                          read_current_settings(configuration);
                        } else {
                          configuration->done(created, false);
                        }
                      });
  });
}

void RegionCatalog::create_keyspace(const ConfigurationRef& configuration) {
  if (configuration->has_keyspace) {
    return store_settings(configuration);
  }
  // A volatile keyspace without a backing store has one partition, so that it pins only one leader.
  const bool is_unbacked = configuration->update->backing == BackingKind::kNone;
  const kv::BackingMode mode = configuration->settings.backing_mode();
  keyspaces_.create({.name = configuration->current.name,
                     .partitions = is_unbacked ? 1 : cluster_.groups(),
                     .requested = {.is_volatile = is_unbacked || mode != kv::BackingMode::kNone,
                                   .backing = mode}},
                    [this, configuration](const Status& status, const kv::Keyspace&) {
                      if (status.ok()) {
                        store_settings(configuration);
                      } else if (status.code() == Code::kAlreadyExists) {
                        read_current_settings(configuration);  // another client has just created it
                      } else {
                        configuration->done(status, false);
                      }
                    });
}

// Fails if another client has changed the settings since they were read.
void RegionCatalog::store_settings(const ConfigurationRef& configuration) {
  const Region& current = configuration->current;
  const bool is_new = current.settings_id == 0;
  meta::ChangeObject change = make_change_command(current);
  change.options = encode(configuration->settings);
  meta_.apply(
      is_new ? meta::Command(meta::CreateObject{change.kind, current.name, 1, change.options})
             : meta::Command(change),
      lifetime_.guard([configuration, is_new](const meta::Answer& answer, const AnswerOrigin&) {
        configuration->done(answer.status(), is_new);
      }));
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
                      keyspace.has_value() && keyspaces_.is_volatile(*keyspace) &&
                      settings->backing_mode() == kv::BackingMode::kNone) {
                    settings->backing = BackingKind::kNone;
                  }
                  const Settings& region_settings = all_settings.emplace_back(*std::move(settings));
                  page.regions.push_back(
                      {object.name, region_settings.entries_max, region_settings.bytes_max,
                       region_settings.eviction, region_settings.ttl, region_settings.backing,
                       region_settings.redis_url, region_settings.write_back_delay,
                       region_settings.backing_keyspace});
                }
                done(page, origin);
              });
}

void RegionCatalog::drop(const Drop& verb, ConfigureCallback done) {
  FindCallback on_fetched = [this, force = verb.force, done = std::move(done)](
                                const Status& status, const Region& region) mutable {
    if (!status.ok()) {
      return done(status, false);
    }
    if (keyspaces_.backing_of(region.keyspace) != kv::BackingMode::kNone) {
      return close_backing(region, force, std::move(done));
    }
    if (region.settings_id == 0) {
      return done(Status(Code::kNotFound, "the region has no settings"), false);
    }
    remove_settings(region, std::move(done));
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

// Stops the writes, waits until the earlier ones are saved, and then removes the region. If they
// cannot be saved, the region accepts writes again.
void RegionCatalog::close_backing(const Region& region, bool force, ConfigureCallback done) {
  auto on_closed = [this, region, force, done = std::move(done)](
                       const Status& status, const kv::Keyspace& keyspace) mutable {
    if (!status.ok()) {
      return done(status, false);
    }
    WhenAll<Status> all;
    for (const GroupId group : force ? std::vector<GroupId>() : keyspace.partitions) {
      backing_.await_save(group, keyspace.id, Index(UINT64_MAX), all.add(keep_first_error));
    }
    all.then([this, region, done = std::move(done)](Status& failure) mutable {
      if (failure.ok()) {
        return remove_settings(region, std::move(done));
      }
      const Status error(Code::kUnavailable,
                         str_format("some values of the region cannot be saved ({}); retry, or "
                                    "discard them: quorate cache delete-region --force {}",
                                    failure.message(), region.name));
      if (region.settings_id == 0) {
        return done(error, false);
      }
      keyspaces_.update(region.name, {.backing = region.settings.backing_mode()},
                        [error, done = std::move(done)](
                            const Status&, const kv::Keyspace&) mutable { done(error, false); });
    });
  };
  keyspaces_.update(region.name, {.backing = kv::BackingMode::kClosed}, std::move(on_closed));
}

void RegionCatalog::remove_settings(const Region& region, ConfigureCallback done) {
  auto on_removed = [this, region, done = std::move(done)](const Status& status) mutable {
    if (!status.ok() || keyspaces_.backing_of(region.keyspace) == kv::BackingMode::kNone) {
      return done(status, false);
    }
    keyspaces_.drop(region.name,
                    [done = std::move(done)](const Status& dropped, const kv::Keyspace&) mutable {
                      done(dropped, false);
                    });
  };
  if (region.settings_id == 0) {
    return on_removed(Status());
  }
  meta::ChangeObject change = make_change_command(region);
  change.remove = true;
  meta_.apply(change, lifetime_.guard([on_removed = std::move(on_removed)](
                                          const meta::Answer& answer, const AnswerOrigin&) mutable {
    on_removed(answer.status());
  }));
}

}  // namespace quorate::service::cache
