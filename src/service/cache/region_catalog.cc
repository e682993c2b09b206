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

constexpr char kNoRegion[] = "db1 to db15 are Redis databases, which cannot be cache regions";

constexpr char kSettingsVersion = 2;

Region region_of(const std::string& name, kv::KeyspaceId keyspace,
                 const meta::CatalogObject& object) {
  const Result<Settings> settings = decode_settings(object.options);
  return {keyspace, settings.ok() ? *settings : Settings(), name,
          static_cast<uint64_t>(object.created_at.micros()), object.id};
}

const meta::CatalogObject* object_in(const meta::Answer& answer) {
  const auto* const found = answer.ok() ? std::get_if<meta::ObjectFound>(&*answer) : nullptr;
  if (found == nullptr) {
    return nullptr;
  }
  return &found->object;
}

meta::ChangeObject change_of(const Region& region) {
  return {.kind = ServiceId::kCache,
          .name = region.name,
          .id = region.object,
          .expected = encode(region.settings),
          .options = {}};
}

// Returns true if both URLs name the same Redis database. The user and the password are ignored,
// because changing them does not move the values.
bool is_same_server(std::string_view left, std::string_view right) {
  const Result<RedisAddress> one = parse_redis(left);
  const Result<RedisAddress> other = parse_redis(right);
  return !one.ok() || !other.ok() ||
         (one->host == other->host && one->port == other->port && one->database == other->database);
}

// Validates a change of settings. The backing store of an existing region must not change. Nodes
// cache the settings, and data groups recognize stale settings only by their id, which an update
// does not change. So a node could keep using the old store unnoticed.
Status check_backing(const Configure& requested, const Settings& before, bool is_new) {
  if (before.is_leaving) {
    return Status(Code::kPreconditionFailed,
                  "the settings of the region are being removed: repeat 'quorate cache rm' first");
  }
  const BackingKind backing = requested.backing.value_or(before.backing);
  const Duration write_back = requested.write_back.value_or(before.write_back);
  const bool moves = backing != before.backing ||
                     (write_back == Duration()) != (before.write_back == Duration()) ||
                     !is_same_server(requested.redis.value_or(before.redis), before.redis);
  if (!is_new && moves) {
    return Status(Code::kPreconditionFailed,
                  "cannot change a region's backing store or Redis server, or turn write_back on "
                  "or off: drop its settings first");
  }
  if (backing == BackingKind::kNone && write_back != Duration()) {
    return Status(Code::kInvalidArgument, "'write_back' needs a backing store");
  }
  const std::string_view redis = requested.redis.value_or(before.redis);
  if ((backing == BackingKind::kRedis) == redis.empty()) {
    return Status(Code::kInvalidArgument, redis.empty() ? "'redis' must name the server"
                                                        : "'redis' requires 'backing' to be redis");
  }
  if (!redis.empty()) {
    return parse_redis(redis).status();
  }
  return Status();
}

void apply_update(const Configure& requested, Settings& settings) {
  settings.backing = requested.backing.value_or(settings.backing);
  settings.redis = requested.redis.value_or(settings.redis);
  settings.write_back = requested.write_back.value_or(settings.write_back);
  settings.entries_max = requested.entries_max.value_or(settings.entries_max);
  settings.bytes_max = requested.bytes_max.value_or(settings.bytes_max);
  settings.eviction = requested.eviction.value_or(settings.eviction);
  settings.ttl = requested.ttl.value_or(settings.ttl);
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

LocalReadView RegionCatalog::catalogue() const {
  return cluster_.read_here(meta::kMetaGroup, ServiceId::kMeta, {Consistency::kEventual, {}});
}

const Region* RegionCatalog::find_here(std::string_view name) {
  const Index index = catalogue().origin.index;
  if (index != known_at_) {
    known_.clear();
    known_at_ = index;
  }
  const auto found = known_.find(name);
  if (found == known_.end()) {
    return nullptr;
  }
  return &found->second;
}

Region RegionCatalog::here(const std::string& name, kv::KeyspaceId keyspace) const {
  const meta::State* const state = typed<meta::State>(catalogue().machine);
  std::optional<meta::CatalogObject> object;
  if (state != nullptr) {
    object = state->object(ServiceId::kCache, name);
  }
  return region_of(name, keyspace, object.value_or(meta::CatalogObject()));
}

void RegionCatalog::fetch(const std::string& name, kv::KeyspaceId keyspace, Found found,
                          bool is_internal) {
  meta_.query(
      meta::GetObject{ServiceId::kCache, name}, {},
      [name, keyspace, alive = lifetime_.observe(), found = std::move(found)](
          const meta::Answer& answer, const AnswerOrigin&) mutable {
        const meta::CatalogObject* const object = object_in(answer);
        if (!alive) {
          return;
        }
        if (object == nullptr && answer.status().code() != Code::kNotFound) {
          return found(answer.status(), {});
        }
        found({}, region_of(name, keyspace, object == nullptr ? meta::CatalogObject() : *object));
      },
      is_internal);
}

void RegionCatalog::keep(const Region& region) {
  if (front_ != nullptr) {
    front_->set_region(
        region.keyspace.value(),
        {region.settings.entries_max, region.settings.bytes_max, region.settings.eviction});
  }
  known_.insert_or_assign(region.name, region);
}

void RegionCatalog::find(std::string_view name, Found found) {
  if (const Region* const known = find_here(name)) {
    const Region region = *known;  // a copy, because `found` may change known_
    found({}, region);
    return;
  }
  if (kv::database_named(name) != 0) {
    return found(Status(Code::kInvalidArgument, kNoRegion), {});
  }
  std::string text(name);
  keyspaces_.resolve(text, [this, text, found = std::move(found)](const Status& status,
                                                                  kv::KeyspaceId keyspace) mutable {
    if (!status.ok()) {
      return found(status, {});
    }
    // The local replica of the meta group may lag, so ask its leader when in doubt. The local
    // settings are used only if they exist, are not being removed, and have not been rejected as
    // stale by a data group.
    const Region region = here(text, keyspace);
    if (region.object != 0 && !region.settings.is_leaving && !doubted_.contains(keyspace)) {
      keep(region);
      return found({}, region);
    }
    std::vector<Found>& waiting = asking_[text];
    waiting.push_back(std::move(found));
    if (waiting.size() == 1) {
      refresh(text, keyspace);
    }
  });
}

// Reads the settings from the meta group's leader. If their creation or removal was interrupted,
// for example by a crash, this node completes it.
void RegionCatalog::refresh(const std::string& name, kv::KeyspaceId keyspace) {
  fetch(name, keyspace, [this, name](const Status& status, const Region& region) {
    if (status.ok() && region.settings.is_leaving) {
      remove(region, false, [this, name, keyspace = region.keyspace](const Status& removed, bool) {
        if (removed.ok()) {
          refresh(name, keyspace);
        } else {
          tell_found(name, recoded(removed, Code::kUnavailable), {});
        }
      });
    } else if (status.ok() && region.epoch() != 0 && doubted_.contains(region.keyspace)) {
      migrator_.open(region, [this, region](const Status& opened) {
        tell_found(region.name, opened.ok() ? opened : recoded(opened, Code::kUnavailable), region);
      });
    } else {
      tell_found(name, status, region);
    }
  });
}

void RegionCatalog::tell_found(const std::string& name, const Status& status,
                               const Region& region) {
  if (status.ok()) {
    doubted_.erase(region.keyspace);
    keep(region);
  }
  auto waiting = asking_.extract(name);
  for (Found& found : waiting.mapped()) {
    found(status, region);
  }
}

void RegionCatalog::find_since(const std::string& name, uint64_t epoch, Found found) {
  keyspaces_.resolve(
      name,
      [this, name, epoch, found = std::move(found)](const Status& status,
                                                    kv::KeyspaceId keyspace) mutable {
        const Region region = status.ok() ? here(name, keyspace) : Region();
        if (!status.ok() || region.object >= epoch) {
          return found(status, region);
        }
        fetch(name, keyspace, std::move(found), /*is_internal=*/true);
      },
      /*is_internal=*/true);
}

// ---- settings -----------------------------------------------------------------------------------

void RegionCatalog::configure(const Configure& verb, Configured done) {
  if (kv::database_named(verb.region) != 0) {
    return done(Status(Code::kInvalidArgument, kNoRegion), false);
  }
  const auto requested = std::make_shared<const OwnedVerb<Configure>>(verb);
  const std::string name(verb.region);
  keyspaces_.resolve(name, [this, name, requested, done = std::move(done)](
                               const Status& status, kv::KeyspaceId keyspace) mutable {
    if (status.code() != Code::kNotFound) {
      if (status.ok()) {
        change(requested, keyspace, std::move(done));
      } else {
        done(status, false);
      }
      return;
    }
    if (const Status refusal = check_backing(**requested, Settings(), true); !refusal.ok()) {
      done(refusal, false);
      return;
    }
    keyspaces_.create({.name = name, .partitions = cluster_.groups()},
                      [this, requested, done = std::move(done)](const Status& created,
                                                                const kv::Keyspace& made) mutable {
                        // Another client has just created the keyspace, so start again and use it.
                        if (created.code() == Code::kAlreadyExists) {
                          return configure(**requested, std::move(done));
                        }
                        if (created.ok()) {
                          change(requested, made.id, std::move(done));
                        } else {
                          done(created, false);
                        }
                      });
  });
}

void RegionCatalog::change(const SettingsUpdate& requested, kv::KeyspaceId keyspace,
                           Configured done) {
  fetch(
      std::string((*requested)->region), keyspace,
      [this, requested, done = std::move(done)](const Status& read, const Region& before) mutable {
        const bool is_new = before.object == 0;
        const Status status =
            read.ok() ? check_backing(**requested, before.settings, is_new) : read;
        if (!status.ok()) {
          return done(status, false);
        }
        Settings settings = before.settings;
        apply_update(**requested, settings);
        write(before, settings,
              [this, is_new, done = std::move(done)](const Status& written,
                                                     const Region& region) mutable {
                if (!written.ok() || region.epoch() == 0) {
                  return done(written, is_new);
                }
                migrator_.open(region, [is_new, done = std::move(done)](
                                           const Status& opened) mutable { done(opened, is_new); });
              });
      });
}

void RegionCatalog::write(const Region& before, const Settings& settings, Found written) {
  meta::ChangeObject change = change_of(before);
  change.options = encode(settings);
  const meta::Command command =
      before.object == 0
          ? meta::Command(meta::CreateObject{ServiceId::kCache, before.name, 1, change.options})
          : meta::Command(change);
  meta_.apply(command, [before, alive = lifetime_.observe(), written = std::move(written)](
                           const meta::Answer& answer, const AnswerOrigin&) mutable {
    const meta::CatalogObject* const object = object_in(answer);
    if (alive) {
      written(answer.status(),
              object == nullptr ? Region() : region_of(before.name, before.keyspace, *object));
    }
  });
}

void RegionCatalog::list(const ListSettings& verb, ReadMode mode, Listed listed) {
  constexpr uint32_t kPageMax = 100;
  meta_.query(
      meta::ListObjects{ServiceId::kCache, std::string(verb.after), kPageMax}, mode,
      [listed = std::move(listed)](const meta::Answer& answer, const AnswerOrigin& origin) mutable {
        const auto* const found = answer.ok() ? std::get_if<meta::ObjectList>(&*answer) : nullptr;
        if (found == nullptr) {
          listed(answer.status(), origin);
          return;
        }
        std::deque<Settings> kept;  // the page points into these
        SettingsPage page{.more = found->more};
        for (const meta::CatalogObject& object : found->objects) {
          Result<Settings> settings = decode_settings(object.options);
          if (!settings.ok()) {
            listed(settings.status(), origin);
            return;
          }
          const Settings& own = kept.emplace_back(*std::move(settings));
          page.regions.push_back({object.name, own.entries_max, own.bytes_max, own.eviction,
                                  own.ttl, own.backing, own.redis, own.write_back});
        }
        listed(page, origin);
      });
}

void RegionCatalog::drop(const Drop& verb, Configured done) {
  Found begin = [this, force = verb.force, done = std::move(done)](const Status& status,
                                                                   const Region& region) mutable {
    if (!status.ok() || region.object == 0) {
      return done(status.ok() ? Status(Code::kNotFound, "the region has no settings") : status,
                  false);
    }
    if (region.epoch() == 0 || region.settings.is_leaving) {
      return remove(region, force, std::move(done));
    }
    Settings settings = region.settings;
    settings.is_leaving = true;
    write(region, settings,
          [this, force, done = std::move(done)](const Status& written,
                                                const Region& leaving) mutable {
            if (written.ok()) {
              remove(leaving, force, std::move(done));
            } else {
              done(written, false);
            }
          });
  };
  const std::string name(verb.region);
  keyspaces_.resolve(name, [this, name, begin = std::move(begin)](const Status& status,
                                                                  kv::KeyspaceId keyspace) mutable {
    if (status.ok()) {
      fetch(name, keyspace, std::move(begin));
    } else {
      begin(status, {});
    }
  });
}

// Deletes the settings of a region. If the region keeps its values in the memory of the group
// leaders (epoch() is not 0), it is closed there first. The caller must then have stored
// `is_leaving` in the settings, so that any node can finish an interrupted removal.
void RegionCatalog::remove(const Region& region, bool force, Configured done) {
  auto forget = [this, region, done = std::move(done)](const Status& closed) mutable {
    if (!closed.ok()) {
      return done(closed, false);
    }
    meta::ChangeObject change = change_of(region);
    change.remove = true;
    meta_.apply(change,
                [is_leaving = region.settings.is_leaving, alive = lifetime_.observe(),
                 done = std::move(done)](const meta::Answer& answer, const AnswerOrigin&) mutable {
                  // Any node may finish the removal. If another node was faster, that counts as
                  // success.
                  const Code code = answer.status().code();
                  const bool is_gone =
                      is_leaving && (code == Code::kNotFound || code == Code::kPreconditionFailed);
                  if (alive) {
                    done(is_gone ? Status() : answer.status(), false);
                  }
                });
  };
  if (region.epoch() == 0) {
    forget(Status());
  } else {
    migrator_.close(region, force, std::move(forget));
  }
}

}  // namespace quorate::service::cache
