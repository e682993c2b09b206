// SPDX-License-Identifier: Apache-2.0
#include "programs/quorate/backup/collections.h"

#include <algorithm>
#include <set>

#include "base/limits.h"
#include "cli/requests.h"
#include "cli/table.h"
#include "kv/api/cli_copy.h"
#include "kv/api/cli_upload.h"
#include "programs/quorate/backup/plan.h"
#include "redis/call.h"

namespace quorate::cli {
namespace {

// Each element has at least one row, unless it is in the head.
bool has_all_rows(const state::Table& rows, std::string_view stored) {
  redis::Head head;
  if (!redis::parse_head(stored, head)) {
    return false;
  }
  const uint64_t found =
      rows.rank(redis::rows_prefix(head.id + 1)) - rows.rank(redis::rows_prefix(head.id));
  return head.id == 0 || found >= head.count;
}

}  // namespace

// The collections that one keyspace had in one group.
class Collections::Image final : public redis::View, public Peer {
 public:
  Image(Group& group, uint64_t keyspace)
      : rows_(group.rows), heads_(group.heads[keyspace]), keyspace_(keyspace) {}

  Result<std::vector<ReplyTree>> run(const std::vector<Strings>& commands) override {
    const redis::Access access;
    redis::Session session{.view = *this, .access = access, .now = now};
    std::vector<ReplyTree> replies;
    for (const Strings& command : commands) {
      std::string bytes;
      redis::Reply reply(bytes, 2);
      (void)redis::execute(session, std::vector<std::string_view>(command.begin(), command.end()),
                           reply);
      std::string_view rest = bytes;
      if (!kv::take_reply(rest, replies.emplace_back())) {
        return Status(Code::kInternal, command.front() + " cannot read a backup");
      }
    }
    return replies;
  }

  [[nodiscard]] redis::Key find(redis::Address at, bool) const override {
    const auto found = heads_.find(at.key);
    if (found == heads_.end() || found->second.expires <= now) {
      return {};
    }
    return {true, found->second.type, found->second.head, found->second.expires};
  }
  [[nodiscard]] const state::Table& table() const override { return rows_; }
  [[nodiscard]] std::string keys_prefix(redis::Db) const override { return "none"; }
  [[nodiscard]] uint32_t keyspace() const override { return static_cast<uint32_t>(keyspace_); }
  [[nodiscard]] uint64_t revision() const override { return 0; }
  [[nodiscard]] bool has_listeners() const override { return false; }

  const Stamp now = Stamp::from_millis(static_cast<int64_t>(now_millis()));

 private:
  const state::Table& rows_;
  const std::map<std::string, Stored, std::less<>>& heads_;
  const uint64_t keyspace_;
};

void Collections::add_entry(uint64_t group, uint64_t keyspace, const boost::json::object& entry) {
  Group& into = groups_[group];
  if (is_row(entry)) {
    const std::string row = get_bytes(entry, "row").substr(0, state::Table::kKeyBytesMax);
    entry.contains("gone") ? (void)into.rows.erase(row)
                           : into.rows.put(row, get_bytes(entry, "value"));
    return;
  }
  const std::optional<redis::Type> type = kv::type_named(get_bytes(entry, "key_type"));
  if (!type.has_value()) {
    into.heads[keyspace].erase(get_bytes(entry, "key"));
    return;
  }
  Stored stored{*type, get_bytes(entry, "head"), Stamp::never()};
  if (uint64_t end = get_number(entry, "expires_at_ms"); end != 0) {
    if (then_.has_value()) {
      end = end <= *then_ ? 1
                          : now_millis() + std::min<uint64_t>(end - *then_, limits::kTtlMillisMax);
    }
    stored.expires = Stamp::from_millis(static_cast<int64_t>(end));
  }
  into.heads[keyspace][get_bytes(entry, "key")] = std::move(stored);
}

Status Collections::restore_keys(Session& session, uint64_t keyspace, const std::string& name,
                                 const Wishes& wishes, Count& count) {
  KeyspacePeer target(session, name);
  for (auto& [number, group] : groups_) {
    Image image(group, keyspace);
    Strings keys;
    for (const auto& [key, stored] : group.heads[keyspace]) {
      if (key.starts_with(wishes.prefix)) {
        stored.expires <= image.now ? (void)++count.ended : keys.push_back(key);
        if (stored.expires > image.now && !has_all_rows(group.rows, stored.head)) {
          return Status(Code::kCorrupted, "the backup lacks elements of the key " + shown(key));
        }
      }
    }
    const Result<Strings> kept = existing_keys(target, wishes.keeps_existing ? keys : Strings());
    RETURN_IF_ERROR(kept);
    count.kept += std::erase_if(keys, [&](const std::string& key) {
      return std::binary_search(kept->begin(), kept->end(), key);
    });
    KeyWriter writer(target);
    RETURN_IF_ERROR(read_keys(image, keys, writer));
    RETURN_IF_ERROR(writer.finish());
    count.keys += keys.size() - writer.failures.size();
    if (const auto first = writer.failures.begin(); count.failed == 0 && !writer.failures.empty()) {
      count.first_failure = shown(first->first) + " in " + name + ": " + first->second;
    }
    count.failed += writer.failures.size();
  }
  return Status::success();
}

// Each group of the keyspace has all shelves. Scripts that only EVAL has cached are left out:
// SCRIPT LOAD would keep them for ever.
Status Collections::restore_meta_rows(Session& session, uint64_t keyspace,
                                      const std::string& name) {
  const std::string meta_prefix = redis::meta_rows_prefix(static_cast<uint32_t>(keyspace));
  const std::string settings = meta_prefix + static_cast<char>(redis::MetaRows::kSettings);
  const std::string scripts = meta_prefix + static_cast<char>(redis::MetaRows::kScripts) + 's';
  const std::string no_age(sizeof(uint64_t), '\0');  // see redis/scripts.cc
  std::set<Strings> commands;
  for (auto& [number, group] : groups_) {
    for (auto at = group.rows.at_or_after(meta_prefix);
         at.valid() && at.key().starts_with(meta_prefix); at.next()) {
      if (at.key().starts_with(settings)) {
        commands.insert({"CONFIG", "SET", std::string(at.key().substr(settings.size())),
                         std::string(at.record())});
      } else if (at.key().starts_with(scripts) && at.record().starts_with(no_age)) {
        commands.insert({"SCRIPT", "LOAD", std::string(at.record().substr(no_age.size()))});
      }
    }
    Image image(group, keyspace);
    const auto libraries = libraries_of(image);
    RETURN_IF_ERROR(libraries);
    for (const auto& [library, code] : *libraries) {
      commands.insert({"FUNCTION", "LOAD", "REPLACE", code});
    }
  }
  KeyspacePeer target(session, name);
  for (const Strings& command : commands) {
    RETURN_IF_ERROR(target.ask(command));
  }
  return Status::success();
}

}  // namespace quorate::cli
