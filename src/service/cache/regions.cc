// SPDX-License-Identifier: Apache-2.0
#include "service/cache/regions.h"

#include <deque>
#include <memory>
#include <utility>

#include "meta/state.h"
#include "service/cache/redis_address.h"
#include "verb/bytes.h"

namespace quorate::service::cache {
namespace {

constexpr char kSettingsVersion = 1;

// Returns the object with this name in the catalogue; its options are empty if there is none.
meta::Object object_of(const meta::State* catalogue, std::string_view name) {
  const std::optional<meta::Object> object =
      catalogue == nullptr ? std::nullopt : catalogue->object(ServiceId::kCache, name);
  return object.value_or(meta::Object());
}

// Nodes learn of a change one after the other, and would meanwhile look for the values in different
// places.
Status check_backing(const Configure& wishes, const Settings& before, bool is_new) {
  const BackingKind backing = wishes.backing.value_or(before.backing);
  const Duration write_back = wishes.write_back.value_or(before.write_back);
  const bool moves =
      backing != before.backing || (write_back == Duration()) != (before.write_back == Duration());
  if (!is_new && moves) {
    return Status(Code::kPreconditionFailed,
                  "the backing of a region cannot change, nor whether it writes back: drop its "
                  "settings first");
  }
  if (backing == BackingKind::kNone && write_back != Duration()) {
    return Status(Code::kInvalidArgument, "'write_back' needs a backing");
  }
  const std::string_view redis = wishes.redis.value_or(before.redis);
  if ((backing == BackingKind::kRedis) == redis.empty()) {
    return Status(Code::kInvalidArgument, redis.empty() ? "'redis' must name the server"
                                                        : "'redis' needs the backing redis");
  }
  return redis.empty() ? Status() : parse_redis(redis).status();
}

void apply_wishes(const Configure& wishes, Settings& settings) {
  settings.backing = wishes.backing.value_or(settings.backing);
  settings.redis = wishes.redis.value_or(settings.redis);
  settings.write_back = wishes.write_back.value_or(settings.write_back);
  settings.entries_max = wishes.entries_max.value_or(settings.entries_max);
  settings.bytes_max = wishes.bytes_max.value_or(settings.bytes_max);
  settings.eviction = wishes.eviction.value_or(settings.eviction);
  settings.ttl = wishes.ttl.value_or(settings.ttl);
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
    return Status(Code::kCorrupted, "the settings of a region do not decode");
  }
  return settings;
}

// ---- reading ------------------------------------------------------------------------------------

LocalRead Regions::catalogue() const {
  return cluster_.read_here(meta::kMetaGroup, ServiceId::kMeta, {Consistency::kEventual, {}});
}

const Region* Regions::find_here(std::string_view name) {
  const Index index = catalogue().origin.index;
  if (index != known_at_) {
    known_.clear();
    known_at_ = index;
  }
  const auto found = known_.find(name);
  return found == known_.end() ? nullptr : &found->second;
}

const Region& Regions::keep(std::string_view name, kv::KeyspaceId keyspace,
                            const meta::Object& object) {
  Region region{keyspace, {}, std::string(name), static_cast<uint64_t>(object.created_at.micros())};
  if (const Result<Settings> settings = decode_settings(object.options); settings.ok()) {
    region.settings = *settings;
  }
  if (front_ != nullptr) {
    front_->set_region(keyspace.value(), {region.settings.entries_max, region.settings.bytes_max,
                                          region.settings.eviction});
  }
  return known_.insert_or_assign(std::string(name), region).first->second;
}

void Regions::find(std::string_view name, Found found) {
  if (const Region* const here = find_here(name)) {
    const Region region = *here;  // `found` may change what is known
    found({}, region);
    return;
  }
  std::string text(name);
  keyspaces_.resolve(text, [this, text, found = std::move(found)](const Status& status,
                                                                  kv::KeyspaceId keyspace) mutable {
    if (!status.ok()) {
      found(status, {});
      return;
    }
    const meta::Object here = object_of(typed<meta::State>(catalogue().machine), text);
    if (!here.options.empty()) {
      found({}, Region(keep(text, keyspace, here)));
      return;
    }
    // This node may not know the region's settings yet, and would look in the wrong place.
    meta_.query(meta::GetObject{ServiceId::kCache, text}, {},
                [this, text, keyspace, found = std::move(found)](const meta::Answer& answer,
                                                                 const Origin&) mutable {
                  const auto* const there =
                      answer.ok() ? std::get_if<meta::ObjectFound>(&*answer) : nullptr;
                  if (there == nullptr && answer.status().code() != Code::kNotFound) {
                    found(answer.status(), {});
                    return;
                  }
                  found({}, Region(keep(text, keyspace,
                                        there == nullptr ? meta::Object() : there->object)));
                });
  });
}

// ---- settings -----------------------------------------------------------------------------------

void Regions::configure(const Configure& verb, Configured done) {
  const auto wishes = std::make_shared<const OwnedVerb<Configure>>(verb);
  const std::string name(verb.region);
  keyspaces_.resolve(name, [this, name, wishes, done = std::move(done)](const Status& status,
                                                                        kv::KeyspaceId) mutable {
    if (status.code() != Code::kNotFound) {
      status.ok() ? write_settings(wishes, std::move(done)) : done(status, false);
      return;
    }
    if (const Status refusal = check_backing(**wishes, Settings(), true); !refusal.ok()) {
      done(refusal, false);
      return;
    }
    keyspaces_.create(
        {.name = name, .partitions = cluster_.groups()},
        [this, wishes, done = std::move(done)](const Status& created, const kv::Keyspace&) mutable {
          // Another client may have created the keyspace at the same time.
          created.ok() || created.code() == Code::kAlreadyExists
              ? write_settings(wishes, std::move(done))
              : done(created, false);
        });
  });
}

void Regions::write_settings(const Wishes& wishes, Configured done) {
  const std::string name((*wishes)->region);
  const auto shared = std::make_shared<Configured>(std::move(done));
  meta_.query(
      meta::GetObject{ServiceId::kCache, name}, {},
      [this, name, wishes, shared](const meta::Answer& answer, const Origin&) {
        const auto* const found = answer.ok() ? std::get_if<meta::ObjectFound>(&*answer) : nullptr;
        if (found == nullptr && answer.status().code() != Code::kNotFound) {
          (*shared)(answer.status(), false);
          return;
        }
        const bool is_new = found == nullptr;
        Settings settings;
        if (!is_new) {
          const Result<Settings> before = decode_settings(found->object.options);
          settings = before.ok() ? *before : settings;
        }
        if (const Status status = check_backing(**wishes, settings, is_new); !status.ok()) {
          (*shared)(status, false);
          return;
        }
        apply_wishes(**wishes, settings);
        const auto finish = [is_new, shared](const meta::Answer& written, const Origin&) {
          (*shared)(written.status(), is_new);
        };
        if (is_new) {
          meta_.apply(meta::CreateObject{ServiceId::kCache, name, 1, encode(settings)}, finish);
          return;
        }
        meta_.apply(meta::ChangeObject{.kind = ServiceId::kCache,
                                       .name = name,
                                       .id = found->object.id,
                                       .expected = found->object.options,
                                       .options = encode(settings)},
                    finish);
      });
}

void Regions::list(const ListSettings& verb, ReadMode mode, Listed listed) {
  constexpr uint32_t kPageMax = 100;
  meta_.query(
      meta::ListObjects{ServiceId::kCache, std::string(verb.after), kPageMax}, mode,
      [listed = std::move(listed)](const meta::Answer& answer, const Origin& origin) mutable {
        const auto* const found = answer.ok() ? std::get_if<meta::ObjectList>(&*answer) : nullptr;
        if (found == nullptr) {
          listed(answer.status(), origin);
          return;
        }
        std::deque<Settings> kept;  // the page has views of them
        SettingsPage page{.more = found->more};
        for (const meta::Object& object : found->objects) {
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

void Regions::drop(std::string_view name, Configured done) {
  meta_.apply(meta::DeleteObject{ServiceId::kCache, std::string(name)},
              [done = std::move(done)](const meta::Answer& answer, const Origin&) mutable {
                done(answer.status(), false);
              });
}

}  // namespace quorate::service::cache
