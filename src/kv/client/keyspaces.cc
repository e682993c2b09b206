// SPDX-License-Identifier: Apache-2.0
#include "kv/client/keyspaces.h"

#include <algorithm>
#include <utility>

#include "base/codec.h"
#include "base/format.h"
#include "base/limits.h"
#include "base/text.h"
#include "base/when_all.h"
#include "meta/state.h"

namespace quorate::kv {
namespace {

// Version 1 lacks compress_above. Version 3 adds the flags, and is used only if one is set.
constexpr uint8_t kVersionWithoutFlags = 2;
constexpr uint8_t kSettingsVersion = 3;
constexpr uint8_t kVolatileFlag = 1;
constexpr uint8_t kLocalReadsFlag = 2;
constexpr int kBackingFlagShift = 2;  // the mode has two bits

Status not_found_error(const std::string& name) {
  return Status(Code::kNotFound, str_format("there is no keyspace '{}'", name));
}

Status used_by_cache_error(const std::string& region, bool is_backing) {
  const std::string reason = is_backing
                                 ? "the keyspace is the backing of a cache region; remove that"
                                 : "the keyspace has cache settings; remove them";
  return Status(Code::kPreconditionFailed,
                str_format("{} first: quorate cache delete-region {}", reason, region));
}

Status backed_keyspace_error(const std::string& name) {
  return Status(
      Code::kPreconditionFailed,
      str_format("the keyspace '{}' has a backing store, so only cache commands can use it", name));
}

Status database_name_error(const std::string& name) {
  return Status(Code::kInvalidArgument,
                str_format("'{}' is a database of the keyspace '{}': it cannot be created, changed "
                           "or dropped separately from that keyspace",
                           name, parent_name(name)));
}

Status ids_exhausted_error() {
  return Status(
      Code::kQuotaExceeded,
      str_format("all {} keyspace ids are used up; an id is never reused", kRealKeyspaceIdMax));
}

bool is_default(std::string_view name) { return name == kDefaultKeyspace; }

Keyspace default_keyspace() {
  Keyspace keyspace;
  keyspace.name = kDefaultKeyspace;
  keyspace.settings.stage = KeyspaceSettings::LifecycleStage::kReady;
  keyspace.settings.revision = 0;
  return keyspace;
}

Result<Keyspace> from_catalog_object(const meta::CatalogObject& object) {
  Result<KeyspaceSettings> settings = decode_settings(object.options);
  RETURN_IF_ERROR(settings);
  Keyspace keyspace;
  keyspace.name = object.name;
  keyspace.catalog_id = object.id;
  keyspace.settings = *settings;
  keyspace.created_at = object.created_at;
  if (!is_default(object.name) && object.id > kRealKeyspaceIdMax) {
    return ids_exhausted_error();
  }
  if (!is_default(object.name)) {
    keyspace.id = KeyspaceId(static_cast<uint32_t>(object.id));
    keyspace.partitions = object.partitions;
  }
  if (settings->is_volatile) {
    std::ranges::transform(keyspace.partitions, keyspace.partitions.begin(),
                           state::volatile_group_of);
  }
  return keyspace;
}

Status check_name(const std::string& name) {
  const auto is_valid_char = [](char c) {
    return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') || c == '-' ||
           c == '_' || c == '.';
  };
  if (name.empty() || name.size() > limits::kNameBytesMax ||
      !std::ranges::all_of(name, is_valid_char)) {
    return Status(Code::kInvalidArgument,
                  "a keyspace name must have 1 to 255 letters, digits, '-', '_' and '.'");
  }
  return Status::success();
}

uint64_t quota_per_group(uint64_t quota, size_t groups) { return (quota + groups - 1) / groups; }

void apply_update(const Keyspaces::SettingsUpdate& requested, KeyspaceSettings& settings) {
  settings.keys_max = requested.keys_max.value_or(settings.keys_max);
  settings.bytes_max = requested.bytes_max.value_or(settings.bytes_max);
  settings.compress_above = requested.compress_above.value_or(settings.compress_above);
  settings.has_local_reads = requested.has_local_reads.value_or(settings.has_local_reads);
  settings.is_volatile = requested.is_volatile.value_or(settings.is_volatile);
  settings.backing = requested.backing.value_or(settings.backing);
}

Status volatility_change_error(const Keyspace& keyspace) {
  return Status(
      Code::kPreconditionFailed,
      str_format("the keyspace '{}' is {}, and that cannot be changed; create another keyspace",
                 keyspace.name, keyspace.settings.is_volatile ? "volatile" : "durable"));
}

meta::ChangeObject make_change_object(const Keyspace& keyspace) {
  meta::ChangeObject change;
  change.kind = ServiceId::kKv;
  change.name = keyspace.name;
  change.id = keyspace.catalog_id;
  change.expected_options = encode(keyspace.settings);
  return change;
}

// The meta group stores each keyspace as a generic object in its catalogue. This converts the
// object in a response of that group to a Keyspace.
Result<Keyspace> from_catalog_object(const meta::Answer& answer) {
  RETURN_IF_ERROR(answer);
  const auto* found = std::get_if<meta::ObjectFound>(&*answer);
  if (found == nullptr) {
    return Status(Code::kCorrupted, "unexpected response type");
  }
  return from_catalog_object(found->object);
}

}  // namespace

std::string name_of_database(uint32_t number, std::string_view keyspace) {
  if (number == 0) {
    return std::string(keyspace);
  }
  return (is_default(keyspace) ? "db" : std::string(keyspace) + ":db") + std::to_string(number);
}

redis::DbIndex parse_database_name(std::string_view name) {
  name.remove_prefix(name.find(':') + 1);  // npos + 1 is 0
  redis::DbIndex db = 0;
  const bool is_database_name = name.starts_with("db") && !name.starts_with("db0") &&
                                parse_whole_number(name.substr(2), db) &&
                                db < redis::kDatabaseCount;
  return is_database_name ? db : 0;
}

std::string parent_name(std::string_view name) {
  if (parse_database_name(name) == 0) {
    return std::string(name);
  }
  const size_t colon = name.find(':');
  return std::string(colon == std::string_view::npos ? kDefaultKeyspace : name.substr(0, colon));
}

std::string encode(const KeyspaceSettings& settings) {
  std::string bytes;
  Writer writer(bytes);
  const auto flags =
      static_cast<uint8_t>((settings.is_volatile ? kVolatileFlag : 0) |
                           (settings.has_local_reads ? kLocalReadsFlag : 0) |
                           static_cast<uint8_t>(settings.backing) << kBackingFlagShift);
  writer.u8(flags == 0 ? kVersionWithoutFlags : kSettingsVersion);
  writer.u8(static_cast<uint8_t>(settings.stage));
  writer.varint(settings.revision);
  writer.varint(settings.keys_max);
  writer.varint(settings.bytes_max);
  writer.varint(settings.compress_above);
  if (flags != 0) {
    writer.u8(flags);
  }
  return bytes;
}

Result<KeyspaceSettings> decode_settings(std::string_view bytes) {
  Reader reader(bytes);
  KeyspaceSettings settings;
  const uint8_t version = reader.u8();
  const uint8_t stage = reader.u8();
  settings.stage = static_cast<KeyspaceSettings::LifecycleStage>(stage);
  settings.revision = reader.varint();
  settings.keys_max = reader.varint();
  settings.bytes_max = reader.varint();
  if (version >= kVersionWithoutFlags) {
    settings.compress_above = reader.varint();
  }
  const uint8_t flags = version >= kSettingsVersion ? reader.u8() : 0;
  settings.is_volatile = (flags & kVolatileFlag) != 0;
  settings.has_local_reads = (flags & kLocalReadsFlag) != 0;
  settings.backing = static_cast<BackingMode>(flags >> kBackingFlagShift);
  if (!reader.done() || version == 0 || version > kSettingsVersion ||
      settings.backing > (settings.is_volatile ? BackingMode::kClosed : BackingMode::kNone) ||
      stage > static_cast<uint8_t>(KeyspaceSettings::LifecycleStage::kDropping)) {
    return Status(Code::kCorrupted, "cannot decode the settings of a keyspace");
  }
  return settings;
}

// ---- reading ------------------------------------------------------------------------------------

std::optional<Keyspace> Keyspaces::find_locally(const std::string& name) const {
  const LocalReadView view =
      proposer_.read_local(meta::kMetaGroup, ServiceId::kMeta, {Consistency::kEventual, {}});
  const auto* const state = machine_cast<meta::State>(view.machine);
  std::optional<meta::CatalogObject> object;
  if (state != nullptr) {
    object = state->object(ServiceId::kKv, name);
  }
  if (!object.has_value()) {
    return std::nullopt;
  }
  Result<Keyspace> keyspace = from_catalog_object(*object);
  if (!keyspace.ok()) {
    return std::nullopt;
  }
  return std::move(*keyspace);
}

std::optional<KeyspaceId> Keyspaces::resolve_locally(const std::string& name) {
  const redis::DbIndex db = parse_database_name(name);
  const std::string parent = parent_name(name);
  if (is_default(parent)) {
    return keyspace_of(KeyspaceId(), db);
  }
  const std::optional<Keyspace> local = find_locally(parent);
  if (!local.has_value() || local->settings.stage != KeyspaceSettings::LifecycleStage::kReady ||
      is_refused(*local)) {
    return std::nullopt;
  }
  register_keyspace(*local);
  return keyspace_of(local->id, db);
}

void Keyspaces::refresh_default_keyspace() {
  if (const std::optional<Keyspace> local = find_locally(std::string(kDefaultKeyspace))) {
    register_keyspace(*local);
  }
}

BackingMode Keyspaces::backing_of(KeyspaceId keyspace) const {
  const auto found = backing_modes_.find(keyspace);
  return found == backing_modes_.end() ? BackingMode::kNone : found->second;
}

void Keyspaces::register_keyspace(const Keyspace& keyspace) {
  if (keyspace.settings.backing != BackingMode::kNone) {
    backing_modes_[keyspace.id] = keyspace.settings.backing;
  }
  api_.set_partitions(keyspace.id, keyspace.partitions);
  api_.set_local_reads(keyspace.id, keyspace.settings.has_local_reads);
  if (keyspace.settings.has_local_reads && local_reads_observer_) {
    local_reads_observer_(keyspace.name);
  }
}

void Keyspaces::resolve(const std::string& name, Done<KeyspaceId> done, bool is_internal) {
  if (const std::optional<KeyspaceId> cached_id = resolve_locally(name)) {
    done({}, *cached_id);
    return;
  }
  const redis::DbIndex db = parse_database_name(name);
  const auto finish = std::make_shared<Done<Keyspace>>(
      [db, done = std::move(done)](const Status& status, const Keyspace& keyspace) mutable {
        done(status, keyspace_of(keyspace.id, db));
      });
  find_in_catalog(
      parent_name(name),
      [this, finish, is_internal](const Status& status, Keyspace found) {
        // Internal work does not finish a change of the settings, which the node might refuse.
        if (is_internal && found.settings.stage == KeyspaceSettings::LifecycleStage::kPropagating) {
          found.settings.stage = KeyspaceSettings::LifecycleStage::kReady;
        }
        if (status.ok() && is_refused(found)) {
          (*finish)(backed_keyspace_error(found.name), {});
        } else if (status.ok()) {
          finish_resolve(found, finish);
        } else {
          (*finish)(status, {});
        }
      },
      is_internal);
}

void Keyspaces::finish_resolve(const Keyspace& found, const SharedCallback& done) {
  switch (found.settings.stage) {
    case KeyspaceSettings::LifecycleStage::kReady:
      register_keyspace(found);
      (*done)({}, found);
      return;
    case KeyspaceSettings::LifecycleStage::kPropagating: apply_settings(found, done); return;
    case KeyspaceSettings::LifecycleStage::kDropping: break;
  }
  (*done)(not_found_error(found.name), {});
}

void Keyspaces::find(const std::string& name, Done<Keyspace> done) {
  if (const redis::DbIndex db = parse_database_name(name); db != 0) {
    return find_in_catalog(
        parent_name(name),
        [name, db, done = std::move(done)](const Status& status, const Keyspace& parent) mutable {
          done(status, {.name = name,
                        .id = keyspace_of(parent.id, db),
                        .partitions = parent.partitions,
                        .settings = parent.settings});
        });
  }
  find_in_catalog(name, std::move(done));
}

void Keyspaces::find_in_catalog(const std::string& name, Done<Keyspace> done, bool is_internal) {
  meta_.query(
      meta::GetObject{ServiceId::kKv, name}, {},
      [name, done = std::move(done)](const meta::Answer& answer, const AnswerOrigin&) mutable {
        Result<Keyspace> found = from_catalog_object(answer);
        if (found.ok()) {
          done({}, *found);
        } else if (found.status().code() != Code::kNotFound) {
          done(found.status(), {});
        } else if (is_default(name)) {
          done({}, default_keyspace());
        } else {
          done(not_found_error(name), {});
        }
      },
      is_internal);
}

void Keyspaces::list(const std::string& after, uint32_t limit, Done<KeyspacePage> done,
                     ReadMode mode) {
  meta_.query(
      meta::ListObjects{ServiceId::kKv, after, limit}, mode,
      [after, done = std::move(done)](const meta::Answer& answer, const AnswerOrigin&) mutable {
        const auto* found = answer.ok() ? std::get_if<meta::ObjectList>(&*answer) : nullptr;
        if (found == nullptr) {
          if (answer.ok()) {
            done(Status(Code::kCorrupted, "unexpected response type"), {});
          } else {
            done(answer.status(), {});
          }
          return;
        }
        KeyspacePage list{.keyspaces = {}, .more = found->more};
        // The default keyspace exists even if it was never stored. Insert it in sort order.
        bool has_default = after >= kDefaultKeyspace;
        for (const meta::CatalogObject& object : found->objects) {
          if (!has_default && object.name >= kDefaultKeyspace) {
            has_default = true;
            if (!is_default(object.name)) {
              list.keyspaces.push_back(default_keyspace());
            }
          }
          if (Result<Keyspace> keyspace = from_catalog_object(object); keyspace.ok()) {
            list.keyspaces.push_back(std::move(*keyspace));
          }
        }
        if (!has_default && !found->more) {
          list.keyspaces.push_back(default_keyspace());
        }
        done({}, list);
      });
}

// ---- create, change -----------------------------------------------------------------------------

Status Keyspaces::check_placement(const CreateRequest& create_request) const {
  if (create_request.partitions == 0 || create_request.partitions > proposer_.groups()) {
    return Status(
        Code::kInvalidArgument,
        str_format("a keyspace must have from 1 to {} partitions, at most one per Raft group",
                   proposer_.groups()));
  }
  if (!create_request.groups.empty() && create_request.groups.size() != create_request.partitions) {
    return Status(Code::kInvalidArgument, "name one group for each partition");
  }
  return Status::success();
}

void Keyspaces::create(const CreateRequest& create_request, Done<Keyspace> done) {
  const auto shared_done = std::make_shared<Done<Keyspace>>(std::move(done));
  Status error = parse_database_name(create_request.name) != 0
                     ? database_name_error(create_request.name)
                     : check_name(create_request.name);
  if (error.ok() && is_default(create_request.name)) {
    error = Status(Code::kAlreadyExists, "the default keyspace always exists");
  }
  if (error.ok()) {
    error = check_placement(create_request);
  }
  if (!error.ok()) {
    (*shared_done)(error, {});
    return;
  }
  const std::optional<Keyspace> local = find_locally(create_request.name);
  if (!local.has_value() || local->settings.stage != KeyspaceSettings::LifecycleStage::kDropping) {
    create_object(create_request, shared_done);
    return;
  }
  // A keyspace of this name is still being dropped, perhaps by a client that has crashed. Finish
  // that drop first.
  drop(create_request.name,
       [this, create_request, shared_done](const Status& status, const Keyspace&) {
         if (status.ok() || status.code() == Code::kNotFound) {
           create_object(create_request, shared_done);
         } else {
           (*shared_done)(status, {});
         }
       });
}

void Keyspaces::create_object(const CreateRequest& create_request, const SharedCallback& done) {
  // An object with too large an id would occupy the name, although nobody could use or drop it.
  const auto* const catalogue = machine_cast<meta::State>(
      proposer_.read_local(meta::kMetaGroup, ServiceId::kMeta, {Consistency::kEventual, {}})
          .machine);
  if (catalogue != nullptr && catalogue->object_id_last() >= kRealKeyspaceIdMax) {
    return (*done)(ids_exhausted_error(), {});
  }
  KeyspaceSettings settings;
  apply_update(create_request.requested, settings);
  const auto propose = [this, done, key = create_request.key](const meta::Command& command) {
    const auto on_answer = [this, done](const meta::Answer& answer, const AnswerOrigin&) {
      const Result<Keyspace> created = from_catalog_object(answer);
      if (!created.ok()) {
        return (*done)(created.status(), {});
      }
      apply_settings(*created, done);
    };
    meta_.apply(command, on_answer, Duration::seconds(10), key);
  };
  meta::CreateKeyspace command;
  command.object = {ServiceId::kKv, create_request.name, create_request.partitions,
                    encode(settings)};
  command.default_partitions = static_cast<uint32_t>(api_.raft_groups_of({}).size());
  for (const GroupId group : create_request.groups) {
    command.candidates.push_back({group});
  }
  std::ranges::sort(command.candidates, {}, &meta::CreateKeyspace::Candidate::group);
  if (!command.candidates.empty()) {
    return propose(command);
  }
  if (create_request.partitions == proposer_.groups()) {
    return propose(command.object);  // there is no choice
  }
  measure_groups(std::move(command), propose);
}

// Makes every group a candidate. Any replica may report the size, so that no idle group wakes up.
void Keyspaces::measure_groups(meta::CreateKeyspace command,
                               UniqueFunction<void(meta::Command)> done) {
  constexpr uint64_t kSizeUnitBytes = 64 * 1024;  // smaller differences are bookkeeping
  constexpr uint64_t kUnknownSize = UINT32_MAX;   // larger than any group
  const auto* const catalogue = machine_cast<meta::State>(
      proposer_.read_local(meta::kMetaGroup, ServiceId::kMeta, {Consistency::kEventual, {}})
          .machine);
  std::vector<GroupId> queried;
  for (GroupId id(1); id.value() <= proposer_.groups(); id = id.next()) {
    command.candidates.push_back({id});
    queried.push_back(id);
    const meta::Group* const group = catalogue == nullptr ? nullptr : catalogue->map().group(id);
    if (group != nullptr && !group->leader_rule.use.volatile_leader.none()) {
      queried.push_back(state::volatile_group_of(id));
    }
  }
  WhenAll<meta::CreateKeyspace> all(std::move(command));
  for (const GroupId id : queried) {
    const auto collect = [id](meta::CreateKeyspace& total, const Status&, std::string_view answer,
                              const AnswerOrigin&) {
      Reader reader(answer);
      const bool is_known = state::decode_status(reader).ok();
      total.candidates[state::raft_group_of(id).value() - 1].size +=
          is_known ? reader.varint() / kSizeUnitBytes : kUnknownSize;
    };
    proposer_.query({id,
                     ServiceId::kKv,
                     {Consistency::kEventual, {}},
                     state::kGroupSizeQuery,
                     Duration::seconds(1)},
                    all.add(collect));
  }
  all.then(std::move(done));
}

void Keyspaces::update(const std::string& name, const SettingsUpdate& requested,
                       Done<Keyspace> done) {
  if (parse_database_name(name) != 0) {
    return done(database_name_error(name), {});
  }
  const auto shared_done = std::make_shared<Done<Keyspace>>(std::move(done));
  find(name, [this, requested, shared_done](const Status& status, const Keyspace& found) {
    if (!status.ok() || found.settings.stage == KeyspaceSettings::LifecycleStage::kDropping) {
      if (status.ok()) {
        (*shared_done)(not_found_error(found.name), {});
      } else {
        (*shared_done)(status, {});
      }
      return;
    }
    KeyspaceSettings settings = found.settings;
    settings.stage = KeyspaceSettings::LifecycleStage::kPropagating;
    ++settings.revision;
    apply_update(requested, settings);
    if (settings.is_volatile != found.settings.is_volatile) {
      return (*shared_done)(volatility_change_error(found), {});
    }
    store_settings(found, settings,
                   [this, shared_done](const Status& write_status, const Keyspace& changed) {
                     if (write_status.ok()) {
                       apply_settings(changed, shared_done);
                     } else {
                       (*shared_done)(write_status, {});
                     }
                   });
  });
}

void Keyspaces::store_settings(const Keyspace& keyspace, const KeyspaceSettings& settings,
                               Done<Keyspace> done) {
  auto finish = [done = std::move(done)](const meta::Answer& answer, const AnswerOrigin&) mutable {
    Result<Keyspace> stored = from_catalog_object(answer);
    if (stored.ok()) {
      done({}, *stored);
    } else {
      done(stored.status(), {});
    }
  };
  if (keyspace.catalog_id == 0) {  // the default keyspace is catalogued on its first change
    meta_.apply(meta::CreateObject{ServiceId::kKv, keyspace.name, 1, encode(settings)},
                std::move(finish));
    return;
  }
  meta::ChangeObject change = make_change_object(keyspace);
  change.options = encode(settings);
  meta_.apply(change, std::move(finish));
}

void Keyspaces::apply_settings(const Keyspace& keyspace, const SharedCallback& done) {
  register_keyspace(keyspace);
  const size_t groups = api_.groups_of(keyspace.id, {}).size();
  const SetKeyspace command{.keyspace = keyspace.id,
                            .revision = keyspace.settings.revision,
                            .keys_max = quota_per_group(keyspace.settings.keys_max, groups),
                            .bytes_max = quota_per_group(keyspace.settings.bytes_max, groups),
                            .is_volatile = keyspace.settings.is_volatile,
                            .backing = keyspace.settings.backing};
  const SetCompression compression{.keyspace = keyspace.id,
                                   .revision = keyspace.settings.revision,
                                   .threshold_bytes = keyspace.settings.compress_above};
  broadcast_command(
      keyspace, command, [this, keyspace, compression, done](const Status& broadcast_status) {
        if (!broadcast_status.ok()) {
          (*done)(broadcast_status, {});
          return;
        }
        broadcast_command(keyspace, compression, [this, keyspace, done](const Status& status) {
          if (status.ok()) {
            finish_applying_settings(keyspace, done);
          } else {
            (*done)(status, {});
          }
        });
      });
}

void Keyspaces::finish_applying_settings(const Keyspace& keyspace, const SharedCallback& done) {
  KeyspaceSettings settings = keyspace.settings;
  settings.stage = KeyspaceSettings::LifecycleStage::kReady;
  store_settings(keyspace, settings,
                 [this, name = keyspace.name, done](const Status& status, const Keyspace& ready) {
                   if (status.code() != Code::kPreconditionFailed) {
                     (*done)(status, ready);
                     return;
                   }
                   // Another client has already stored the same or newer settings. Return those.
                   find(name, [done](const Status& find_status, const Keyspace& current) {
                     (*done)(find_status, current);
                   });
                 });
}

// ---- drop ---------------------------------------------------------------------------------------

void Keyspaces::drop(const std::string& name, Done<Keyspace> done) {
  if (parse_database_name(name) != 0) {
    return done(database_name_error(name), {});
  }
  const auto shared_done = std::make_shared<Done<Keyspace>>(std::move(done));
  if (is_default(name)) {
    (*shared_done)(Status(Code::kInvalidArgument,
                          "the default keyspace cannot be dropped; delete its keys instead"),
                   {});
    return;
  }
  find(name, [this, shared_done](const Status& status, const Keyspace& found) {
    if (!status.ok() || found.settings.stage == KeyspaceSettings::LifecycleStage::kDropping) {
      if (status.ok()) {
        finish_drop(found, shared_done);
      } else {
        (*shared_done)(status, {});
      }
      return;
    }
    drop_unless_cached(found, {}, shared_done);
  });
}

// Checks the cache regions whose names follow `after`. The cache would go on using the keyspace.
void Keyspaces::drop_unless_cached(const Keyspace& keyspace, const std::string& after,
                                   const SharedCallback& done) {
  const auto on_page = [this, keyspace, done](const meta::Answer& answer, const AnswerOrigin&) {
    const auto* const page = answer.ok() ? std::get_if<meta::ObjectList>(&*answer) : nullptr;
    if (page == nullptr) {
      return (*done)(answer.status(), {});
    }
    for (const meta::CatalogObject& region : page->objects) {
      Reader settings(region.options);
      const bool is_backing = settings.u8() == kRegionWithBackingKeyspace &&
                              parent_name(settings.bytes()) == keyspace.name;
      if (is_backing || region.name == keyspace.name) {
        return (*done)(used_by_cache_error(region.name, is_backing), {});
      }
    }
    if (page->more) {
      return drop_unless_cached(keyspace, page->objects.back().name, done);
    }
    begin_drop(keyspace, done);
  };
  meta_.query(meta::ListObjects{ServiceId::kCache, after}, {}, on_page);
}

void Keyspaces::begin_drop(const Keyspace& keyspace, const SharedCallback& done) {
  KeyspaceSettings settings = keyspace.settings;
  settings.stage = KeyspaceSettings::LifecycleStage::kDropping;
  store_settings(keyspace, settings,
                 [this, done](const Status& write_status, const Keyspace& dropping) {
                   if (write_status.ok()) {
                     finish_drop(dropping, done);
                   } else {
                     (*done)(write_status, {});
                   }
                 });
}

void Keyspaces::finish_drop(const Keyspace& keyspace, const SharedCallback& done) {
  api_.set_partitions(keyspace.id, keyspace.partitions);
  api_.set_local_reads(keyspace.id, false);
  broadcast_command(
      keyspace, DropKeyspace{keyspace.id}, [this, keyspace, done](const Status& broadcast_status) {
        if (!broadcast_status.ok()) {
          (*done)(broadcast_status, {});
          return;
        }
        meta::ChangeObject change = make_change_object(keyspace);
        change.remove = true;
        meta_.apply(change, [keyspace, done](const meta::Answer& answer, const AnswerOrigin&) {
          const bool is_removed = answer.ok() || answer.status().code() == Code::kNotFound;
          (*done)(is_removed ? Status() : answer.status(), keyspace);
        });
      });
}

// Sends an idempotent command to every group of the keyspace. Reports the first failure, if any.
void Keyspaces::broadcast_command(const Keyspace& keyspace, const Command& command,
                                  UniqueFunction<void(const Status&)> done) {
  WhenAll<Status> all;
  for (const GroupId group : api_.raft_groups_of(keyspace.id)) {
    api_.send_internal_command(group, command, {}, all.add(keep_first_error));
  }
  all.then(std::move(done));
}

}  // namespace quorate::kv
