// SPDX-License-Identifier: Apache-2.0
#include "programs/quorate/backup/plan.h"

#include <algorithm>
#include <filesystem>
#include <utility>

#include "cli/requests.h"
#include "kv/keyspaces.h"
#include "programs/quorate/backup/cluster_copy.h"

namespace quorate::cli {

namespace json = boost::json;

namespace {

// Returns true if the change was made at or before the restore point.
bool is_by(const RestorePoint& point, uint64_t group, const json::object& change) {
  if (point.at_ms.has_value()) {
    return get_number(change, "at_ms") <= *point.at_ms;
  }
  const auto revision = point.revisions.find(group);
  return revision == point.revisions.end() || get_number(change, "revision") <= revision->second;
}

// Returns true if the base backup has no data from after the restore point.
bool is_by(const RestorePoint& point, const Contents& base) {
  if (point.at_ms.has_value()) {
    return base.end_ms <= *point.at_ms;
  }
  return std::all_of(base.complete.begin(), base.complete.end(), [&point](const auto& each) {
    const auto revision = point.revisions.find(each.first);
    return revision == point.revisions.end() || each.second <= revision->second;
  });
}

// "--at 120" names a revision but no group, and is parsed as group 0. This assigns that revision to
// group 1, or returns an error if the cluster has several groups.
Result<RestorePoint> placed(RestorePoint point, uint64_t groups) {
  const auto alone = point.revisions.find(0);
  if (alone == point.revisions.end()) {
    return point;
  }
  if (groups != 1) {
    return Status(Code::kInvalidArgument,
                  "--at: each of " + std::to_string(groups) +
                      " groups has its own revisions; give GROUP:REVISION, or a time");
  }
  point.revisions = {{1, alone->second}};
  return point;
}

std::string key_of(const json::object& entry) { return get_bytes(entry, "key"); }

}  // namespace

bool is_row(const json::object& entry) {
  return entry.contains("row") || entry.contains("row_base64");
}

// ---- making it ---------------------------------------------------------------------------------

Result<Plan> Plan::make(const std::string& path, const Wishes& wishes) {
  Plan plan;
  Result<RestorePoint> point = wishes.point;
  if (!std::filesystem::is_directory(path)) {
    if (!wishes.point.is_newest()) {
      return Status(Code::kInvalidArgument,
                    "--at is for archives: " + path + " is a single backup");
    }
    Result<Contents> contents = read_contents(path);
    RETURN_IF_ERROR(contents);
    RETURN_IF_ERROR(plan.take_base(std::move(*contents)));
  } else {
    const Result<Archive> archive = Archive::open(path);
    RETURN_IF_ERROR(archive);
    RETURN_IF_ERROR(plan.choose_base(*archive, wishes.point));
    point = placed(wishes.point, plan.base_.groups);
    RETURN_IF_ERROR(point);
    plan.shortfall_ = plan.read_trail(*archive, *point);
    RETURN_IF_ERROR(wishes.takes_less ? Status::success() : plan.shortfall_);
  }
  plan.name_databases();
  if (wishes.keyspace.has_value()) {
    RETURN_IF_ERROR(plan.choose_keyspace(*wishes.keyspace, *point));
    return plan;
  }
  for (const auto& [group, revision] : plan.base_.complete) {
    const bool is_named = point->revisions.empty() || point->revisions.contains(group);
    if (!is_named) {
      return Status(
          Code::kInvalidArgument,
          "--at has no revision for group " + std::to_string(group) +
              "; name every group, or choose a keyspace that is stored only in the named groups");
    }
  }
  return plan;
}

// Chooses the newest base backup that is intact and not later than the restore point.
Status Plan::choose_base(const Archive& archive, const RestorePoint& wanted) {
  Status damage;
  std::string begins;
  for (size_t number = archive.bases().size(); number > 0; --number) {
    Result<Contents> contents = read_contents(archive.bases()[number - 1].path);
    if (!contents.ok()) {
      damage = contents.status();
      continue;
    }
    const Result<RestorePoint> point = placed(wanted, contents->groups);
    RETURN_IF_ERROR(point);
    if (is_by(*point, *contents)) {
      return take_base(std::move(*contents));
    }
    begins = time_text(contents->end_ms);
  }
  RETURN_IF_ERROR(damage);
  return Status(Code::kPreconditionFailed,
                begins.empty() ? "this archive has no base backup"
                               : "the archive begins later: its oldest base is from " + begins);
}

Status Plan::take_base(Contents contents) {
  base_ = std::move(contents);
  to_ms_ = base_.end_ms;
  times_ = base_.times;
  through_ = base_.complete;
  seen_ = base_.complete;
  for (const json::object& keyspace : base_.keyspaces) {
    name_keyspace(keyspace, true);
  }
  for (const json::object& index : base_.indexes) {
    indexes_[{get_number(index, "keyspace"), get_bytes(index, "index")}] = index;
  }
  return Status::success();
}

void Plan::name_keyspace(const json::object& keyspace, bool exists) {
  Named& named = keyspaces_[get_number(keyspace, "id")];
  const uint64_t revision = get_number(keyspace, "revision");
  named.by_revision[revision] = keyspace;
  if (exists) {
    named.exists = true;
    named.revision = revision;
  }
}

// Adds the Redis databases 1 to 15 to the keyspaces. They always exist, so the backup does not list
// them. Only those with keys or indexes are added; the others have nothing to restore.
void Plan::name_databases() {
  for (redis::Db db = 1; db < redis::kDatabases; ++db) {
    const uint64_t id = kv::keyspace_of({}, db).value();
    const auto index = indexes_.lower_bound({id, ""});
    if (base_.places.contains(id) || (index != indexes_.end() && index->first.first == id)) {
      name_keyspace({{"name", kv::name_of_database(db)}, {"id", id}, {"database", db}}, true);
    }
  }
}

Status Plan::read_trail(const Archive& archive, const RestorePoint& point) {
  Status damage;
  for (size_t at = archive.first_after(base_.complete); at < archive.changes().size(); ++at) {
    const std::string& path = archive.changes()[at].path;
    changes_.push_back(path);
    const Status read = read_changes(path, [&](BlockKind kind, const json::object& body) {
      if (kind == BlockKind::kKeyspace) {
        name_keyspace(body, false);
      } else if (kind == BlockKind::kChanges) {
        take_stretch(stretch_of(body), body, point);
      } else if (kind == BlockKind::kHeader || kind == BlockKind::kTimes) {
        for (const Stretch& stretch : stretches_of(body)) {
          take_stretch(stretch, {}, point);
        }
      }
      return Status::success();
    });
    // A damaged file is normal: a killed archiver leaves a truncated one, and the next file repeats
    // the lost changes. So keep only the last error before a gap, which is the likely cause.
    damage = gaps_.empty() ? read : damage;
  }
  const Result<Revisions>& archived = archive.archived();
  for (const auto& [group, revision] : archived.ok() ? *archived : Revisions()) {
    take_stretch({group, revision, revision, 0}, {}, point);
  }
  Status reached = check_reached(point, gaps_.empty() && archived.ok() ? Status() : damage);
  if (!point.is_newest()) {
    return reached;
  }
  reached = reached.ok() ? archived.status() : reached;
  return reached.ok() ? reached
                      : reached.saying(reached.message() + "; --at " + time_text(known_ms()) +
                                       " restores the earlier changes");
}

// Adds one block of changes to the plan. A block that ends before the revision that its group has
// reached is a duplicate and is skipped. A block that begins after that revision reveals a gap,
// which is recorded.
void Plan::take_stretch(const Stretch& stretch, const json::object& body,
                        const RestorePoint& point) {
  const auto seen = seen_.find(stretch.group);
  if (seen == seen_.end() || stretch.through < seen->second) {
    return;
  }
  if (stretch.after > seen->second) {
    gaps_.try_emplace(stretch.group, "the changes of group " + std::to_string(stretch.group) +
                                         " from revision " + std::to_string(seen->second) + " to " +
                                         std::to_string(stretch.after) + " are missing");
    return;
  }
  uint64_t& time = times_[stretch.group];
  time = std::max(time, stretch.to_ms);
  std::vector<json::object>& command = begun_[stretch.group];
  for (const json::value& each : get_list(body, "changes")) {
    const json::object& change = each.get_object();
    const uint64_t before =
        command.empty() ? through_.at(stretch.group) : get_number(command.back(), "revision");
    if (get_number(change, "revision") <= before || passed_[stretch.group]) {
      continue;
    }
    command.push_back(change);
    if (!change.contains("more")) {
      take_command(stretch.group, std::exchange(command, {}), point);
    }
  }
  seen->second = stretch.through;
}

// Adds the changes of one command to the plan, unless the last of them is after the restore point.
// They are taken all or none, so that a restore never contains half a transaction.
void Plan::take_command(uint64_t group, const std::vector<json::object>& changes,
                        const RestorePoint& point) {
  passed_[group] = !is_by(point, group, changes.back());
  if (passed_[group]) {
    return;
  }
  through_[group] = get_number(changes.back(), "revision");
  to_ms_ = std::max(to_ms_, get_number(changes.back(), "at_ms"));
  for (const json::object& change : changes) {
    take_change(group, change);
  }
}

void Plan::take_change(uint64_t group, const json::object& change) {
  const std::string type = get_bytes(change, "type");
  const uint64_t keyspace = get_number(change, "keyspace");
  if (type == "message") {
    return;
  }
  base_.places[keyspace].insert(group);
  if (type == "touch") {
    touched_[{keyspace, key_of(change)}] = {get_number(change, "revision"),
                                            get_number(change, "expires_at_ms")};
  } else if (type == "put" || type == "delete" || type == "expire") {
    touched_.erase({keyspace, key_of(change)});
  } else if (type == "settle") {
    Named& named = keyspaces_[keyspace];
    named.exists = true;
    named.revision = std::max(named.revision, get_number(change, "settings"));
  } else if (type == "drop") {
    keyspaces_[keyspace].exists = false;
    std::erase_if(indexes_, [keyspace](const auto& it) { return it.first.first == keyspace; });
  } else if (type == "index") {
    indexes_[{keyspace, get_bytes(change, "index")}] = change;
  } else if (type == "unindex") {
    indexes_.erase({keyspace, get_bytes(change, "index")});
  }
}

uint64_t Plan::time_of(uint64_t group) const {
  const auto time = times_.find(group);
  return time == times_.end() ? 0 : time->second;
}

uint64_t Plan::known_ms() const {
  uint64_t known = UINT64_MAX;
  for (const auto& [group, revision] : base_.complete) {
    known = std::min(known, time_of(group));
  }
  return base_.complete.empty() ? base_.end_ms : known;
}

// Returns true if the archive has all changes of `group` up to the restore point. That is certain
// if a later change was read. Otherwise the group's recorded time or revision must reach the point.
// When restoring the newest state, it is enough that the group has no gap.
bool Plan::has_reached(const RestorePoint& point, uint64_t group) const {
  const auto passed = passed_.find(group);
  if (passed != passed_.end() && passed->second) {
    return true;
  }
  if (point.at_ms.has_value()) {
    return time_of(group) >= *point.at_ms;
  }
  const auto named = point.revisions.find(group);
  return named == point.revisions.end() ? !point.is_newest() || !gaps_.contains(group)
                                        : seen_.at(group) >= named->second;
}

Status Plan::check_reached(const RestorePoint& point, const Status& damage) const {
  for (const auto& [group, revision] : base_.complete) {
    if (has_reached(point, group)) {
      continue;
    }
    const auto gap = gaps_.find(group);
    std::string text = "the archive covers group " + std::to_string(group) + " up to " +
                       time_text(time_of(group)) + ", revision " + std::to_string(seen_.at(group));
    text += gap == gaps_.end() ? "" : "; " + gap->second;
    text += damage.ok() ? "" : "; " + damage.message();
    const bool is_whole = gap == gaps_.end() && damage.ok();
    return Status(is_whole ? Code::kPreconditionFailed : Code::kCorrupted, text);
  }
  return Status::success();
}

Status Plan::choose_keyspace(const std::string& name, const RestorePoint& point) {
  for (const auto& [id, named] : keyspaces_) {
    if (named.exists && !named.by_revision.empty() &&
        get_bytes(named.by_revision.begin()->second, "name") == name) {
      only_ = id;
      for (const uint64_t group : base_.places[id]) {
        if (!point.revisions.empty() && !point.revisions.contains(group)) {
          return Status(Code::kInvalidArgument, "--at has no revision for group " +
                                                    std::to_string(group) + ", where keys of '" +
                                                    name + "' are");
        }
      }
      return Status::success();
    }
  }
  return Status(Code::kNotFound, "there was no keyspace '" + name + "' then");
}

// ---- what is in it -----------------------------------------------------------------------------

bool Plan::is_wanted(uint64_t keyspace) const {
  const auto named = keyspaces_.find(keyspace);
  return named != keyspaces_.end() && named->second.exists &&
         (!only_.has_value() || *only_ == keyspace);
}

// Returns the keyspaces with the settings that they had at the restore point. If the archive has
// only later versions of a keyspace's settings, the oldest of those is used.
std::vector<json::object> Plan::keyspaces() const {
  std::vector<json::object> found;
  for (const auto& [id, named] : keyspaces_) {
    if (!is_wanted(id) || named.by_revision.empty()) {
      continue;
    }
    auto at = named.by_revision.upper_bound(named.revision);
    at = at == named.by_revision.begin() ? at : std::prev(at);
    found.push_back(at->second);
  }
  return found;
}

std::vector<Plan::IndexWish> Plan::indexes() const {
  std::vector<IndexWish> wishes;
  for (const auto& [place, index] : indexes_) {
    if (!is_wanted(place.first)) {
      continue;
    }
    IndexWish& wish = wishes.emplace_back(IndexWish{place.first, {}});
    for (const char* const name : {"index", "field", "unique"}) {
      if (const json::value* const value = index.if_contains(name)) {
        wish.body[name] = *value;
      }
    }
  }
  return wishes;
}

// ---- replay ------------------------------------------------------------------------------------

Status Plan::replay(const SeeEntry& see) const {
  RETURN_IF_ERROR(replay_base(see));
  Revisions done = base_.complete;
  for (const std::string& path : changes_) {
    RETURN_IF_ERROR(replay_changes(path, done, see));
  }
  return Status::success();
}

// If the key was touched after `revision`, returns the entry with the expiry time of that touch.
json::object Plan::with_end(uint64_t keyspace, json::object entry, uint64_t revision) const {
  const auto touched = touched_.find({keyspace, key_of(entry)});
  if (touched != touched_.end() && touched->second.revision > revision) {
    entry["expires_at_ms"] = touched->second.expires_at_ms;
  }
  return entry;
}

Status Plan::replay_base(const SeeEntry& see) const {
  Result<BackupReader> file = BackupReader::open(base_.path);
  RETURN_IF_ERROR(file);
  for (size_t number = 0;; ++number) {
    const Result<std::optional<Block>> block = file->next();
    RETURN_IF_ERROR(block);
    if (!block->has_value()) {
      return Status::success();
    }
    if ((*block)->kind != BlockKind::kPage) {
      continue;
    }
    const json::value body = parse_json((*block)->body);
    const auto begin = base_.begins.find(get_number(body.get_object(), "group"));
    if (begin == base_.begins.end() || number < begin->second) {
      continue;
    }
    for (const json::value& each : get_list(body.get_object(), "entries")) {
      const uint64_t keyspace = get_number(each.get_object(), "keyspace");
      if (is_wanted(keyspace) || is_row(each.get_object())) {
        RETURN_IF_ERROR(see(begin->first, keyspace, with_end(keyspace, each.get_object(), 0)));
      }
    }
  }
}

// Replays one file of changes. `done` has the last replayed revision of each group, so that
// duplicates are skipped. A damaged block is not an error here: make() has already checked that all
// required changes are readable.
Status Plan::replay_changes(const std::string& path, Revisions& done, const SeeEntry& see) const {
  const Status read = read_changes(path, [&](BlockKind kind, const json::object& body) {
    const Stretch stretch = stretch_of(body);
    const auto at = done.find(stretch.group);
    if (kind != BlockKind::kChanges || at == done.end() || stretch.after > at->second) {
      return Status::success();
    }
    for (const json::value& each : get_list(body, "changes")) {
      json::object change = each.get_object();
      const uint64_t revision = get_number(change, "revision");
      const uint64_t keyspace = get_number(change, "keyspace");
      const std::string type = get_bytes(change, "type");
      if (revision <= at->second || revision > through_.at(stretch.group)) {
        continue;
      }
      at->second = revision;
      // Rows (elements of collections) do not name their keyspace, so all of them are passed on.
      const bool is_of_key = type == "put" || type == "delete" || type == "expire";
      if (!is_row(change) && (!is_of_key || !is_wanted(keyspace))) {
        continue;
      }
      if (type != "put" && type != "row") {
        change["gone"] = true;
      }
      RETURN_IF_ERROR(
          see(stretch.group, keyspace, with_end(keyspace, std::move(change), revision)));
    }
    return Status::success();
  });
  return read.code() == Code::kCorrupted ? Status::success() : read;
}

}  // namespace quorate::cli
