// SPDX-License-Identifier: Apache-2.0
#include "meta/state.h"

#include <algorithm>
#include <tuple>
#include <utility>
#include <variant>

#include "base/caller.h"
#include "base/format.h"
#include "base/hash.h"
#include "base/limits.h"
#include "meta/format.h"

namespace quorate::meta {
namespace {

constexpr char kObjectTag = 'o';
constexpr char kPrincipalTag = 'p';
// The maximum number of items in one page of a listing. The settings of an object, such as a
// keyspace, may be long, and the response must fit into a network frame.
constexpr size_t kListMax = 100;
// One command removes at most this many expired tokens, so that it blocks the group only briefly.
constexpr size_t kExpiredTokensMax = 256;

// Returns the table key prefix for one kind of object (such as keyspaces) or one kind of principal
// (users or tokens).
template <class Kind>
std::string prefix_of(char table_tag, Kind kind) {
  return {table_tag, static_cast<char>(kind)};
}

template <class Kind>
std::string key_of(char table_tag, Kind kind, std::string_view name) {
  return prefix_of(table_tag, kind).append(name);
}

template <class T>
T decode_record(std::string_view record) {
  T value;
  ASSERT(decode(record, value), "cannot decode a stored record of the meta group");
  return value;
}

template <class T>
std::optional<T> find(const Table& table, std::string_view key) {
  if (key.size() > limits::kNameBytesMax + 2) {
    return std::nullopt;  // no such name was ever accepted
  }
  const std::optional<std::string_view> record = table.find(key);
  if (!record) {
    return std::nullopt;
  }
  return decode_record<T>(*record);
}

template <class T>
void put(Table& table, std::string_view key, const T& value) {
  std::string record;
  encode(value, record);
  table.put(key, record);
}

Status check_name(std::string_view name) {
  if (name.empty()) {
    return Status(Code::kInvalidArgument, "a name is missing");
  }
  if (name.size() > limits::kNameBytesMax) {
    return Status(Code::kTooLarge,
                  str_format("the name is longer than {} bytes", limits::kNameBytesMax));
  }
  return Status::success();
}

Status check_object(const CreateObject& command) {
  RETURN_IF_ERROR(check_name(command.name));
  // Every service except kMeta may have named objects, such as keyspaces. That includes kNode,
  // whose objects hold the settings that apply to all nodes.
  if (command.kind == ServiceId::kMeta) {
    return Status(Code::kInvalidArgument, "this service has no named objects");
  }
  if (command.partitions == 0 || command.partitions > limits::kPartitionsMax) {
    return Status(
        Code::kInvalidArgument,
        str_format("the number of partitions must be between 1 and {}", limits::kPartitionsMax));
  }
  if (command.options.size() > limits::kObjectOptionsBytesMax) {
    return Status(Code::kTooLarge, "the options are too long");
  }
  return Status::success();
}

Status check_principal(const Principal& principal) {
  RETURN_IF_ERROR(check_name(principal.name));
  if (principal.hash.size() > limits::kNameBytesMax) {
    return Status(Code::kTooLarge, "the hash is too long");
  }
  if (principal.grants.size() > limits::kGrantsMax) {
    return Status(Code::kTooLarge, "too many grants");
  }
  for (const Grant& grant : principal.grants) {
    if (grant.rights == 0 || (grant.rights & ~kRightsAll) != 0) {
      return Status(Code::kInvalidArgument,
                    "a grant must have at least one right, and only known ones");
    }
    if ((grant.denied_categories & ~rights::kCategories) != 0) {
      return Status(Code::kInvalidArgument, "a grant may only deny known categories");
    }
    if (grant.prefix.size() > limits::kNameBytesMax || grant.scope.size() > limits::kNameBytesMax) {
      return Status(Code::kTooLarge, "the prefix or scope of a grant is too long");
    }
  }
  return Status::success();
}

// Validates a record of a snapshot, which may come from an untrusted backup file. Without this
// check, decode_record() would later abort on a record that it cannot decode.
bool is_valid_record(std::string_view key, std::string_view record) {
  if (CatalogObject object; key.starts_with(kObjectTag)) {
    return decode(record, object) && key == key_of(kObjectTag, object.kind, object.name) &&
           !object.partitions.empty();
  }
  Principal principal;
  return decode(record, principal) && check_name(principal.name).ok() &&
         key == key_of(kPrincipalTag, principal.kind, principal.name);
}

// Assigns the partitions of an object, such as a cache region, to consecutive groups, starting at
// the group that owns the hash slot of its name. So different objects start at different groups,
// and the partitions of one object use as many groups as possible.
std::vector<GroupId> spread_partitions(const ClusterMap& map, std::string_view name,
                                       uint32_t count) {
  const auto groups = static_cast<uint32_t>(map.groups.size() - 1);
  const uint32_t first_group = map.group_of_slot(slot_of(name)).value() - 1;
  std::vector<GroupId> partitions;
  for (uint32_t i = 0; i < count; ++i) {
    partitions.emplace_back((first_group + i) % groups + 1);
  }
  return partitions;
}

// Lists up to `limit` records under `prefix` whose names come after `after`; returns true if there
// are more.
template <class T>
bool list(const Table& table, const std::string& prefix, std::string_view after, uint32_t limit,
          std::vector<T>& out) {
  const auto count = std::clamp<size_t>(limit, 1, kListMax);
  // Names have at most kNameBytesMax bytes, so truncating `after` here changes no comparison.
  const std::string start = prefix + std::string(after.substr(0, limits::kNameBytesMax + 1));
  for (auto cursor = table.at_or_after(start); cursor.valid() && cursor.key().starts_with(prefix);
       cursor.next()) {
    if (cursor.key() == start) {
      continue;
    }
    if (out.size() == count) {
      return true;
    }
    out.push_back(decode_record<T>(cursor.record()));
  }
  return false;
}

}  // namespace

Answer State::apply(const Command& command, const ApplyContext& context) {
  if (!topology_.bootstrapped() && !std::holds_alternative<Bootstrap>(command)) {
    return Status(Code::kUnavailable, "the cluster has not been created yet");
  }
  // The leader may not have noticed the expiry yet, but such a token must not take up a place.
  if (std::holds_alternative<PutPrincipal>(command) && context.level >= kLevel4) {
    (void)handle(ExpireTokens(), context.at);
  }
  return std::visit([&](const auto& typed) { return handle(typed, context.at); }, command);
}

Answer State::query(const Query& query, Stamp) const {
  return std::visit([this](const auto& typed) { return handle(typed); }, query);
}

Answer State::handle(const CreateObject& command, Stamp now) {
  RETURN_IF_ERROR(check_object(command));
  return create(command, spread_partitions(map(), command.name, command.partitions), now);
}

Answer State::handle(const CreateKeyspace& command, Stamp now) {
  RETURN_IF_ERROR(check_object(command.object));
  topology_work_steps_ += map().groups.size() * 8;
  const auto count = [&](GroupId id) { return keyspace_count(id, command.default_partitions); };
  // Among equal groups, one whose leader has few keyspaces saves a transfer of leadership.
  std::map<NodeId, uint32_t> led_keyspaces;
  for (const Group& group : std::span(map().groups).subspan(1)) {
    led_keyspaces[group.preferred_leader] += count(group.id);
  }
  std::vector<std::tuple<uint32_t, uint64_t, uint32_t, GroupId>> ranked;
  for (GroupId previous; const auto& [id, size] : command.candidates) {
    if (map().group(id) == nullptr || id <= std::exchange(previous, id)) {
      return Status(
          Code::kInvalidArgument,
          str_format("the groups must be distinct, and from 1 to {}", map().groups.size() - 1));
    }
    ranked.emplace_back(count(id), size, led_keyspaces[map().group(id)->preferred_leader], id);
  }
  if (ranked.size() < command.object.partitions) {
    return Status(Code::kInvalidArgument, "each partition needs a group of its own");
  }
  std::ranges::sort(ranked);
  std::vector<GroupId> partitions;
  for (const auto& rank : std::span(ranked).first(command.object.partitions)) {
    partitions.push_back(std::get<GroupId>(rank));
  }
  std::ranges::sort(partitions);
  return create(command.object, std::move(partitions), now);
}

Answer State::create(const CreateObject& command, std::vector<GroupId> partitions, Stamp now) {
  const std::string key = key_of(kObjectTag, command.kind, command.name);
  if (table_.find(key)) {
    return Status(Code::kAlreadyExists, command.name + " exists");
  }
  if (object_count_ >= limits::kCatalogueObjectsMax) {
    return Status(Code::kQuotaExceeded, "the catalogue is full");
  }
  CatalogObject object;
  object.kind = command.kind;
  object.name = command.name;
  object.id = ++object_id_last_;
  object.partitions = std::move(partitions);
  object.options = command.options;
  object.created_at = now;
  put(table_, key, object);
  ++object_count_;
  count_keyspace(object, 1);
  topology_.bump_generation();
  return Success(ObjectFound{std::move(object)});
}

Answer State::handle(const DeleteObject& command, Stamp) {
  RETURN_IF_ERROR(check_name(command.name));
  return erase(command.kind, command.name);
}

Answer State::erase(ServiceId kind, const std::string& name) {
  const std::string key = key_of(kObjectTag, kind, name);
  const Table::LookupHint hint = table_.locate(key);
  if (!hint.found()) {
    return Status(Code::kNotFound, name + " does not exist");
  }
  count_keyspace(decode_record<CatalogObject>(table_.record(hint)), -1);
  table_.erase(hint);
  --object_count_;
  topology_.bump_generation();
  return Success(EmptyResult{map().generation});
}

// The record of the default keyspace has only its settings; its partitions mean nothing.
void State::count_keyspace(const CatalogObject& object, int32_t change) {
  if (object.kind == ServiceId::kKv && object.name != Caller::kDefaultScopeName &&
      object.partitions.size() + 1 < map().groups.size()) {
    for (const GroupId group : object.partitions) {
      keyspace_counts_[group] += change;
    }
  }
}

uint32_t State::keyspace_count(GroupId group, uint32_t default_partitions) const {
  const auto found = keyspace_counts_.find(group);
  const auto named = static_cast<uint32_t>(found == keyspace_counts_.end() ? 0 : found->second);
  const bool has_default =
      group.value() <= default_partitions && default_partitions + 1 < map().groups.size();
  return named + (has_default ? 1 : 0);
}

Answer State::handle(const ChangeObject& command, Stamp) {
  std::optional<CatalogObject> object = this->object(command.kind, command.name);
  if (!object || object->id != command.id) {
    return Status(Code::kNotFound, command.name + " does not exist");
  }
  if (object->options != command.expected_options) {
    return Status(Code::kPreconditionFailed, command.name + " was changed by another request");
  }
  if (command.remove) {
    return erase(command.kind, command.name);
  }
  if (command.options.size() > limits::kObjectOptionsBytesMax) {
    return Status(Code::kTooLarge, "the options are too long");
  }
  object->options = command.options;
  put(table_, key_of(kObjectTag, command.kind, command.name), *object);
  topology_.bump_generation();
  return Success(ObjectFound{*std::move(object)});
}

Answer State::handle(const PutPrincipal& command, Stamp) {
  RETURN_IF_ERROR(check_principal(command.principal));
  Principal principal = command.principal;
  const std::optional<Principal> existing = this->principal(principal.kind, principal.name);
  if (principal.hash.empty()) {
    if (!existing) {
      return Status(Code::kInvalidArgument, "a new user needs a password");
    }
    principal.hash = existing->hash;
  }
  if (!existing) {
    if (principal_count_ >= limits::kPrincipalsMax) {
      return Status(Code::kQuotaExceeded, "the limit of users and tokens is reached");
    }
  } else if (principal.kind == PrincipalKind::kToken && existing->hash != principal.hash) {
    return Status(Code::kAlreadyExists, "there is a token of that name; revoke it first");
  } else {
    unindex_principal(*existing);
  }
  put(table_, key_of(kPrincipalTag, principal.kind, principal.name), principal);
  index_principal(principal);
  topology_.bump_generation();
  return Success(EmptyResult{map().generation});
}

Answer State::handle(const DeletePrincipal& command, Stamp) {
  RETURN_IF_ERROR(check_name(command.name));
  if (!table_.erase(key_of(kPrincipalTag, command.kind, command.name))) {
    return Status(Code::kNotFound, command.name + " is not known");
  }
  unindex_principal({.kind = command.kind, .name = command.name, .hash = {}, .grants = {}});
  topology_.bump_generation();
  return Success(EmptyResult{map().generation});
}

Answer State::handle(const ExpireTokens&, Stamp now) {
  for (size_t count = 0; count < kExpiredTokensMax && next_due() <= now; ++count) {
    (void)handle(DeletePrincipal{PrincipalKind::kToken, token_expiries_.begin()->second}, now);
  }
  return Success(EmptyResult{map().generation});
}

void State::index_principal(const Principal& principal) {
  ++principal_count_;
  if (principal.kind == PrincipalKind::kToken && principal.expires_at != Stamp::never()) {
    token_expiries_.emplace(principal.expires_at, principal.name);
  }
}

// The search is by name, because a read of the token's record would change the steps of a deletion,
// which are part of the format. An expired token is found first.
void State::unindex_principal(const Principal& principal) {
  --principal_count_;
  if (principal.kind != PrincipalKind::kToken) {
    return;
  }
  const auto found =
      std::ranges::find(token_expiries_, principal.name, &std::pair<Stamp, std::string>::second);
  if (found != token_expiries_.end()) {
    token_expiries_.erase(found);
  }
}

void State::index_record(std::string_view key, std::string_view record) {
  if (key.front() == kObjectTag) {
    ++object_count_;
    count_keyspace(decode_record<CatalogObject>(record), 1);
  } else {
    index_principal(decode_record<Principal>(record));
  }
}

Answer State::handle(const GetMap& query) const {
  if (query.known_generation != 0 && query.known_generation == map().generation) {
    return Success(MapUnchanged{map().generation});
  }
  return Success(MapFound{map()});
}

Answer State::handle(const GetObject& query) const {
  std::optional<CatalogObject> found = object(query.kind, query.name);
  if (!found) {
    return Status(Code::kNotFound, query.name + " does not exist");
  }
  return Success(ObjectFound{*std::move(found)});
}

Answer State::handle(const ListObjects& query) const {
  ObjectList found;
  found.more =
      list(table_, prefix_of(kObjectTag, query.kind), query.after, query.limit, found.objects);
  return Success(std::move(found));
}

Answer State::handle(const GetPrincipal& query) const {
  std::optional<Principal> found = principal(query.kind, query.name);
  if (!found) {
    return Status(Code::kNotFound, query.name + " is not known");
  }
  return Success(PrincipalFound{*std::move(found)});
}

Answer State::handle(const ListPrincipals& query) const {
  PrincipalList found;
  found.more = list(table_, prefix_of(kPrincipalTag, query.kind), query.after, query.limit,
                    found.principals);
  return Success(std::move(found));
}

std::optional<CatalogObject> State::object(ServiceId kind, std::string_view name) const {
  return find<CatalogObject>(table_, key_of(kObjectTag, kind, name));
}

std::vector<CatalogObject> State::objects(ServiceId kind) const {
  const std::string prefix = prefix_of(kObjectTag, kind);
  std::vector<CatalogObject> result;
  for (auto cursor = table_.at_or_after(prefix); cursor.valid() && cursor.key().starts_with(prefix);
       cursor.next()) {
    result.push_back(decode_record<CatalogObject>(cursor.record()));
  }
  return result;
}

bool State::is_in_use() const {
  const Table::Cursor first = table_.at_or_after(prefix_of(kObjectTag, ServiceId::kKv));
  return first.valid() && first.key().front() == kObjectTag;
}

// Copies from a backup the users and objects (such as keyspaces) that this cluster lacks. An
// existing user keeps the current password, so that the operator who runs the restore is not locked
// out.
void State::import_missing_from(const State& restored, bool only_users) {
  for (auto cursor = restored.table_.first(); cursor.valid(); cursor.next()) {
    const bool is_object = cursor.key().front() == kObjectTag;
    const bool is_wanted =
        !is_object ||
        (!only_users && !cursor.key().starts_with(prefix_of(kObjectTag, ServiceId::kNode)));
    if (is_wanted && !table_.find(cursor.key())) {
      table_.put(cursor.key(), cursor.record());
      index_record(cursor.key(), cursor.record());
    }
  }
  // A point-in-time restore may stop at slightly different times in different groups, because their
  // leaders' clocks differ. A data group may thus contain keys of an object (such as a keyspace)
  // that the restored meta group does not know yet. Skip some object ids, so that no new object
  // reuses that object's id and inherits its keys.
  constexpr uint64_t kRestoreIdGap = 100;
  if (!only_users) {
    object_id_last_ = std::max(object_id_last_, restored.object_id_last_ + kRestoreIdGap);
  }
  topology_.bump_generation();
}

void State::set_creation_times(ServiceId kind, Stamp at) {
  for (CatalogObject& object : objects(kind)) {
    object.created_at = at;
    put(table_, key_of(kObjectTag, kind, object.name), object);
  }
}

std::optional<Principal> State::principal(PrincipalKind kind, std::string_view name) const {
  return find<Principal>(table_, key_of(kPrincipalTag, kind, name));
}

void State::check_invariants() const {
  topology_.check_invariants();
  table_.check_invariants();
  size_t objects = 0;
  for (auto cursor = table_.first(); cursor.valid(); cursor.next()) {
    if (cursor.key().front() == kObjectTag) {
      const auto object = decode_record<CatalogObject>(cursor.record());
      ASSERT(cursor.key() == key_of(kObjectTag, object.kind, object.name));
      ASSERT(!object.partitions.empty() && object.id <= object_id_last_);
      ++objects;
    } else {
      const auto principal = decode_record<Principal>(cursor.record());
      ASSERT(cursor.key() == key_of(kPrincipalTag, principal.kind, principal.name));
    }
  }
  ASSERT(objects == object_count_ && table_.size() == object_count_ + principal_count_);
}

size_t State::memory_bytes() const {
  size_t bytes = sizeof(State);
  bytes += map().nodes.size() * sizeof(Node);
  for (const Group& group : map().groups) {
    bytes += sizeof(Group) +
             (group.desired_voters.size() + group.initial_members.size()) * sizeof(NodeId) +
             (group.learners.size() + group.reported.members.voters.size() +
              group.reported.members.learners.size()) *
                 sizeof(NodeId);
  }
  bytes += table_.memory_bytes();
  return bytes;
}

// ---- digest and snapshots -----------------------------------------------------------------------

namespace {

// A sanity limit on the size of a snapshot's header. Even a cluster with the maximum number of
// nodes and groups stays far below it.
constexpr size_t kHeaderBytesMax = 64 * 1024 * 1024;

}  // namespace

std::string State::encode_header() const {
  std::string bytes;
  encode(map(), bytes);
  write_value(object_id_last_, bytes);
  // Only commands of kLevel4 set a rule, and only those of kLevel6 set a leader by count. So older
  // releases never meet these lists.
  std::vector<LeaderRule> rules;
  std::vector<NodeId> leaders;
  for (const Group& group : map().groups) {
    rules.push_back(group.leader_rule);
    leaders.push_back(group.leader_by_count);
  }
  const bool has_leaders = !std::ranges::all_of(leaders, &NodeId::none);
  if (has_leaders || rules != std::vector<LeaderRule>(rules.size())) {
    write_value(rules, bytes);
  }
  if (has_leaders) {
    write_value(leaders, bytes);
  }
  return bytes;
}

uint64_t State::digest() const { return hash64(encode_header(), table_.digest()); }

std::unique_ptr<SnapshotSource> State::freeze() {
  const std::string bytes = encode_header();
  std::string framed;
  Writer writer(framed);
  writer.u32(static_cast<uint32_t>(bytes.size()));
  writer.u64(hash64(bytes));
  writer.raw(bytes);
  return table_.freeze(std::move(framed));
}

void State::clear() {
  topology_ = Topology();
  table_.restore_begin();
  object_count_ = 0;
  principal_count_ = 0;
  token_expiries_.clear();
  keyspace_counts_.clear();
  object_id_last_ = 0;
  restore_ = RestoreState();
}

void State::restore_begin() { clear(); }

Status State::restore_piece(std::string_view piece) {
  if (restore_.has_header) {
    return table_.restore_piece(piece);
  }
  restore_.pending += piece;
  Status status = try_parse_header();
  if (!status.ok()) {
    clear();
  }
  return status;
}

Status State::try_parse_header() {
  Reader reader(restore_.pending);
  const uint32_t size = reader.u32();
  const uint64_t hash = reader.u64();
  if (!reader.ok()) {
    return Status::success();  // the header's length and hash have not fully arrived yet
  }
  if (size > kHeaderBytesMax) {
    return Status(Code::kCorrupted, "the header of the meta group's snapshot is too long");
  }
  if (reader.remaining() < size) {
    return Status::success();
  }
  const std::string_view bytes = reader.raw(size);
  Reader header(bytes);
  const bool is_known_version = header.u8() == kFormatVersion;
  ClusterMap map;
  FieldDecoder fields(header);
  fields("", map);
  fields("", object_id_last_);
  if (header.remaining() > 0 && header.varint() == map.groups.size()) {
    for (Group& group : map.groups) {
      fields("", group.leader_rule);
    }
  }
  if (header.remaining() > 0 && header.varint() == map.groups.size()) {
    for (Group& group : map.groups) {
      fields("", group.leader_by_count);
    }
  }
  if (hash != hash64(bytes) || !is_known_version || !header.done()) {
    return Status(Code::kCorrupted, "the header of the meta group's snapshot is damaged");
  }
  topology_.restore(std::move(map));
  restore_.has_header = true;
  const std::string rest(reader.rest());
  restore_.pending.clear();
  return table_.restore_piece(rest);
}

Status State::restore_end() {
  if (!restore_.has_header) {
    clear();
    return Status(Code::kCorrupted, "the snapshot of the meta group is truncated");
  }
  Status status = table_.restore_end();
  if (!status.ok()) {
    clear();
    return status;
  }
  restore_ = RestoreState();
  for (auto cursor = table_.first(); cursor.valid(); cursor.next()) {
    if (!is_valid_record(cursor.key(), cursor.record())) {
      clear();
      return Status(Code::kCorrupted, "the snapshot of the meta group has an invalid record");
    }
    index_record(cursor.key(), cursor.record());
  }
  return Status::success();
}

}  // namespace quorate::meta
