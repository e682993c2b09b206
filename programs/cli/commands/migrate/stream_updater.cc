// SPDX-License-Identifier: Apache-2.0
// Errors only make verify_stream() and update_stream() return false. If one persists, the whole
// copy reports it.
#include "programs/cli/commands/migrate/stream_updater.h"

#include <algorithm>
#include <cstdlib>
#include <ranges>

#include "programs/cli/commands/migrate/key_copier.h"

namespace quorate::cli {
namespace {

using EntryPage = std::vector<Strings>;  // each entry is its ID, then its fields and values

// Runs {"XRANGE" or "XREVRANGE", key, from, to} page by page, while `visit` returns true.
Status for_each_entry_page(RedisEndpoint& peer, Strings command,
                           const std::function<bool(const EntryPage&)>& visit) {
  kv::ElementCursor parser{.type = redis::Type::kStream, .key = command[1], .limit = 500};
  command.insert(command.end(), {"COUNT", ""});
  for (;;) {
    command.back() = std::to_string(parser.limit);
    const Result<std::vector<ReplyTree>> replies = peer.run({command});
    RETURN_IF_ERROR(replies);
    if (replies->front().is_too_large() && parser.limit > 1) {
      parser.limit /= 2;
      continue;
    }
    if (replies->front().is_error()) {
      return Status(Code::kPreconditionFailed, replies->front().text);
    }
    const EntryPage page = parser.parse_page(replies->front());
    if (page.empty() || !visit(page) || page.size() < parser.limit ||
        page.back().front() == command[3]) {
      return Status::success();
    }
    command[2] = "(" + page.back().front();
  }
}

// Returns the entries of `page`, which is in ascending order, that the peer lacks.
Result<EntryPage> find_missing_entries(RedisEndpoint& peer, const std::string& key,
                                       const EntryPage& page) {
  EntryPage found;
  RETURN_IF_ERROR(for_each_entry_page(peer, {"XRANGE", key, page.front()[0], page.back()[0]},
                                      [&found](const EntryPage& entries) {
                                        found.append_range(entries);
                                        return true;
                                      }));
  if (found == page) {
    return EntryPage();
  }
  std::ranges::sort(found);
  EntryPage missing = page;
  std::erase_if(missing,
                [&](const Strings& entry) { return std::ranges::binary_search(found, entry); });
  return missing;
}

// Compares two commands of read_keys(). Some end with a time that was computed from a duration.
bool is_equivalent(const Strings& left, const Strings& right) {
  constexpr int64_t kTimeErrorMillis = 1'000;
  if (left[0] != "XCLAIM" && left[0] != "PEXPIREAT") {
    return left == right;
  }
  return std::equal(left.begin(), left.end() - 1, right.begin(), right.end() - 1) &&
         std::abs(std::atoll(left.back().c_str()) - std::atoll(right.back().c_str())) <
             kTimeErrorMillis;
}

// The commands that rebuild several streams, except for their entries. Servers list groups and
// consumers in the order of their names, so equal streams have their commands in the same order.
class OutlineRecorder final : public KeySink {
 public:
  OutlineRecorder() {
    skips_entries = [](auto&) { return true; };
  }
  Status add_command(const std::string& key, Strings command) override {
    commands[key].push_back(std::move(command));
    return Status::success();
  }

  std::map<std::string, std::vector<Strings>> commands;
};

// The commands that rebuild a stream, except for its entries.
class StreamOutline final : public KeySink {
 public:
  [[nodiscard]] bool read(RedisEndpoint& peer, const std::string& key) {
    skips_entries = [](auto&) { return true; };
    return read_keys(peer, std::span(&key, 1), *this).ok() && failures.empty() && length > 0;
  }

  Status add_command(const std::string& key, Strings command) override {
    const std::string name = command[0] == "XGROUP" ? command[1] : command[0];
    if (name == "CREATE") {
      add_part({"XGROUP", "DESTROY", key, command[3]}, command);
    } else if (name == "CREATECONSUMER") {
      add_part({"XGROUP", "DELCONSUMER", key, command[3], command[4]}, command);
    } else if (name == "XCLAIM") {
      add_part({"XACK", key, command[2], command[5]}, command);
    } else if (name == "XLEN") {
      length = std::atoll(command[2].c_str());
      first_id = command[3];
      counters.push_back({"PERSIST", key});
    } else if (length > 0) {  // the earlier XSETIDs only serve a whole copy
      counters.push_back(command);
    }
    return Status::success();
  }

  // True if this outline has the part that `removal` removes, in the state that `creation` gives
  // it.
  [[nodiscard]] bool has_part(const Strings& removal, const Strings& creation) const {
    const auto found = creations.find(removal);
    return found != creations.end() &&
           (creation[0] != "XCLAIM" || is_equivalent(found->second, creation));
  }
  [[nodiscard]] const std::string& last_id() const { return counters[1][2]; }
  [[nodiscard]] const std::string& max_deleted_id() const { return counters[1].back(); }

  int64_t length = 0;
  std::string first_id;
  // The groups, consumers and pending entries, by the command that removes each.
  std::map<Strings, Strings> creations;
  std::vector<Strings> removals;  // in the order of creation
  std::vector<Strings> counters;  // PERSIST, XSETID, and then the commands for groups and the TTL

 private:
  void add_part(const Strings& removal, const Strings& creation) {
    creations[removal] = creation;
    removals.push_back(removal);
  }
};

// Deletes the entries that XDEL has removed from the source. No command lists or counts them, so
// this searches backwards from the highest one, until the lengths are equal.
bool copy_deletions(RedisEndpoint& source, RedisEndpoint& target, const std::string& key,
                    const StreamOutline& wanted) {
  const Result<ReplyTree> info = target.run_one({"XINFO", "STREAM", key});
  int64_t surplus = info.ok() ? info->field("length").number - wanted.length : 0;
  bool is_ok = info.ok();
  const auto delete_surplus = [&](const EntryPage& page) {
    const Result<EntryPage> gone = find_missing_entries(source, key, {page.rbegin(), page.rend()});
    Strings command = {"XDEL", key};
    for (const Strings& entry : gone.ok() ? *gone : EntryPage()) {
      command.push_back(entry.front());
      --surplus;
    }
    is_ok = gone.ok() && (gone->empty() || target.run_one(command).ok());
    return is_ok && surplus > 0;
  };
  const Strings range = {"XREVRANGE", key, wanted.max_deleted_id(), "-"};
  return (surplus <= 0 || for_each_entry_page(target, range, delete_surplus).ok()) && is_ok;
}

}  // namespace

bool verify_stream(RedisEndpoint& source, RedisEndpoint& target, const std::string& key,
                   const std::string& after) {
  const Result<ReplyTree> info = target.run_one({"XINFO", "STREAM", key});
  bool is_verified = info.ok();
  const auto check_page = [&](const EntryPage& page) {
    const Result<EntryPage> missing = find_missing_entries(target, key, page);
    return is_verified = missing.ok() && missing->empty();
  };
  return is_verified &&
         for_each_entry_page(source,
                             {"XRANGE", key, "(" + after, info->field("last-generated-id").text},
                             check_page)
             .ok() &&
         is_verified;
}

Result<Strings> streams_with_other_outline(RedisEndpoint& source, RedisEndpoint& target,
                                           std::span<const std::string> keys) {
  OutlineRecorder wanted;
  OutlineRecorder present;
  RETURN_IF_ERROR(read_keys(source, keys, wanted));
  RETURN_IF_ERROR(read_keys(target, keys, present));
  Strings differing;
  for (const std::string& key : keys) {
    if (wanted.failures.contains(key) || present.failures.contains(key) ||
        !std::ranges::equal(wanted.commands[key], present.commands[key], is_equivalent)) {
      differing.push_back(key);
    }
  }
  return differing;
}

bool update_stream(RedisEndpoint& source, RedisEndpoint& target, const std::string& key,
                   const std::function<bool(uint64_t)>& may_be_replaced) {
  StreamOutline wanted;
  StreamOutline present;
  if (!wanted.read(source, key) || !present.read(target, key) ||
      kv::parse_entry_id(wanted.last_id()) < kv::parse_entry_id(present.last_id()) ||
      may_be_replaced(static_cast<uint64_t>(wanted.length))) {
    return false;
  }
  KeyWriter writer(target);
  bool is_ok = true;
  const auto write = [&](Strings command) {
    is_ok = is_ok && writer.add_command(key, std::move(command)).ok();
  };
  const auto flush = [&] { return is_ok && writer.finish().ok() && writer.failures.empty(); };
  const auto add_entries = [&](const EntryPage& page) {
    for (Strings entry : page) {
      entry.insert(entry.begin(), {"XADD", key});
      write(std::move(entry));
    }
    return is_ok;
  };
  const Strings range = {"XRANGE", key, "(" + present.last_id(), wanted.last_id()};
  if (!for_each_entry_page(source, range, add_entries).ok()) {
    return false;
  }
  // XCLAIM needs its entry, so the groups come before the deletions.
  for (const Strings& removal : wanted.removals) {
    if (!present.has_part(removal, wanted.creations.at(removal))) {
      write(wanted.creations.at(removal));
    }
  }
  for (const Strings& removal : std::views::reverse(present.removals)) {
    if (!wanted.creations.contains(removal)) {
      write(removal);
    }
  }
  write({"XTRIM", key, "MINID", wanted.first_id});
  if (!flush() || !copy_deletions(source, target, key, wanted)) {
    return false;
  }
  std::ranges::for_each(wanted.counters, write);
  return flush() && verify_stream(source, target, key, present.last_id());
}

}  // namespace quorate::cli
