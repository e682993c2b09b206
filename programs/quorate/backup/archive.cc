// SPDX-License-Identifier: Apache-2.0
#include "programs/quorate/backup/archive.h"

#include <algorithm>
#include <array>
#include <boost/json/serialize.hpp>
#include <charconv>
#include <cstdio>
#include <filesystem>

#include "cli/requests.h"
#include "programs/quorate/backup/cluster_copy.h"

namespace quorate::cli {

namespace fs = std::filesystem;
namespace json = boost::json;

namespace {

constexpr std::string_view kBaseName = "base-";
constexpr std::string_view kBaseEnd = ".qb";
constexpr std::string_view kChangeName = "changes-";
constexpr std::string_view kChangeEnd = ".ql";
// This name sorts before all other files of an archive. A tool that copies a growing archive in
// name order therefore copies it first, and the copy has every change that this file lists.
constexpr char kArchivedName[] = "/archived";

std::optional<uint64_t> number_of(std::string_view name, std::string_view begin,
                                  std::string_view end) {
  if (!name.starts_with(begin) || !name.ends_with(end)) {
    return std::nullopt;
  }
  name.remove_prefix(begin.size());
  name.remove_suffix(end.size());
  uint64_t number = 0;
  const auto [rest, error] = std::from_chars(name.data(), name.data() + name.size(), number);
  return error == std::errc() && rest == name.data() + name.size() ? std::optional(number)
                                                                   : std::nullopt;
}

std::string path_of(const std::string& directory, std::string_view begin, uint64_t number,
                    std::string_view end) {
  std::array<char, 24> digits{};
  (void)std::snprintf(digits.data(), digits.size(), "%08llu",
                      static_cast<unsigned long long>(number));
  return directory + "/" + std::string(begin) + digits.data() + std::string(end);
}

// Parses the JSON body of a block. Returns nullopt if a field does not have the type that readers
// assume. The checksum only rules out corruption; it does not prove that the writer was correct.
std::optional<json::object> checked_body(const Block& block) {
  json::value parsed = parse_json(block.body);
  if (!parsed.is_object()) {
    return std::nullopt;
  }
  json::object& body = parsed.get_object();
  for (const char* const name : {"entries", "changes", "messages", "ids", "groups"}) {
    if (!std::ranges::all_of(get_list(body, name), &json::value::is_object)) {
      return std::nullopt;
    }
  }
  // Blocks with settings need no further check here: the cluster validates them during the restore.
  constexpr BlockKind kSettings[] = {BlockKind::kKeyspace, BlockKind::kIndex, BlockKind::kQueue,
                                     BlockKind::kAccess,   BlockKind::kCache, BlockKind::kJob};
  if (std::ranges::count(kSettings, block.kind) != 0) {
    return std::move(body);
  }
  for (const char* const name : {"group", "revision", "after", "through", "at_ms", "to_ms"}) {
    const json::value* const number = body.if_contains(name);
    if (number != nullptr && *number != json::value(get_number(body, name))) {
      return std::nullopt;
    }
  }
  return std::move(body);
}

void take_block(const Block& block, size_t number, const json::object& body, Contents& contents) {
  const uint64_t group = get_number(body, "group");
  switch (block.kind) {
    case BlockKind::kHeader:
      contents.cluster = get_bytes(body, "cluster");
      contents.groups = get_number(body, "groups");
      break;
    case BlockKind::kKeyspace: contents.keyspaces.push_back(body); break;
    case BlockKind::kIndex: contents.indexes.push_back(body); break;
    case BlockKind::kGroup:
      contents.begins[group] = number;
      contents.complete.erase(group);
      break;
    case BlockKind::kPage:
      for (const json::value& each : get_list(body, "entries")) {
        if (each.get_object().contains("keyspace")) {  // an element of a collection has none
          contents.places[get_number(each.get_object(), "keyspace")].insert(group);
        }
        ++contents.entries;
      }
      break;
    case BlockKind::kComplete:
      contents.complete[group] = get_number(body, "revision");
      contents.times[group] = get_number(body, "at_ms");
      break;
    case BlockKind::kQueue: ++contents.queues; break;
    case BlockKind::kMessages: contents.messages += get_list(body, "messages").size(); break;
    case BlockKind::kAccess:
    case BlockKind::kCache:
    case BlockKind::kJob: contents.settings.add(block.kind); break;
    case BlockKind::kEnd: contents.end_ms = get_number(body, "at_ms"); break;
    case BlockKind::kChanges:
    case BlockKind::kTimes: break;
  }
}

Result<Revisions> read_archived(const std::string& path) {
  if (std::error_code error; !fs::exists(path, error)) {
    return Status(Code::kCorrupted, path + " is missing");
  }
  std::optional<Revisions> revisions;
  RETURN_IF_ERROR(read_changes(path, [&revisions](BlockKind, const json::object& body) {
    revisions = revisions_of(body);
    return Status::success();
  }));
  if (!revisions.has_value()) {
    return Status(Code::kCorrupted, path + " is truncated");
  }
  return *revisions;
}

}  // namespace

Result<Contents> read_contents(const std::string& path) {
  Result<BackupReader> file = BackupReader::open(path);
  RETURN_IF_ERROR(file);
  Contents contents;
  contents.path = path;
  bool ended = false;
  for (size_t number = 0;; ++number) {
    const Result<std::optional<Block>> block = file->next();
    RETURN_IF_ERROR(block);
    if (!block->has_value()) {
      break;
    }
    const std::optional<json::object> body = checked_body(**block);
    if (!body.has_value() || ended) {
      return Status(Code::kCorrupted, path + " is damaged");
    }
    ended = (*block)->kind == BlockKind::kEnd;
    take_block(**block, number, *body, contents);
  }
  if (!ended || file->is_of_changes() || contents.complete.size() != contents.begins.size()) {
    return Status(Code::kCorrupted, path + " is incomplete: its end is missing");
  }
  return contents;
}

Result<Archive> Archive::open(const std::string& directory) {
  std::error_code error;
  Archive archive;
  archive.directory_ = directory;
  // An archiver may be writing to the directory. Read `archived` before listing the files, so that
  // the listed files contain every revision that `archived` names.
  archive.archived_ = read_archived(directory + kArchivedName);
  for (fs::directory_iterator at(directory, error), end; !error && at != end; at.increment(error)) {
    const std::string name = at->path().filename().string();
    if (const auto base = number_of(name, kBaseName, kBaseEnd)) {
      archive.bases_.push_back({*base, at->path().string()});
      archive.last_number_ = std::max(archive.last_number_, *base);
    } else if (const auto change = number_of(name, kChangeName, kChangeEnd)) {
      archive.changes_.push_back({*change, at->path().string()});
      archive.last_number_ = std::max(archive.last_number_, *change);
    }
  }
  if (error) {
    return Status(Code::kNotFound, "cannot read " + directory + ": " + error.message());
  }
  const auto by_number = [](const auto& left, const auto& right) {
    return left.number < right.number;
  };
  std::sort(archive.bases_.begin(), archive.bases_.end(), by_number);
  std::sort(archive.changes_.begin(), archive.changes_.end(), by_number);
  // Fail if the newest files have an unknown format. Readers skip files that they cannot read, so
  // they would otherwise treat the files of a newer release as damaged and restore an older state.
  const auto check_newest = [](const auto& files) {
    const Status opened =
        files.empty() ? Status::success() : BackupReader::open(files.back().path).status();
    return opened.code() == Code::kPreconditionFailed ? opened : Status::success();
  };
  RETURN_IF_ERROR(check_newest(archive.bases_));
  RETURN_IF_ERROR(check_newest(archive.changes_));
  return archive;
}

Status Archive::note_archived(const Revisions& revisions) {
  Revisions raised = archived_.ok() ? *archived_ : Revisions();
  for (const auto& [group, revision] : revisions) {
    raised[group] = std::max(raised[group], revision);
  }
  if (archived_.ok() && raised == *archived_) {
    return Status::success();
  }
  json::array groups;
  for (const auto& [group, revision] : raised) {
    groups.push_back({{"group", group}, {"revision", revision}});
  }
  Result<BackupWriter> file = BackupWriter::open(directory_ + kArchivedName);
  RETURN_IF_ERROR(file);
  const json::object header = {{"format", kBackupFormat}, {"groups", std::move(groups)}};
  RETURN_IF_ERROR(file->write(BlockKind::kHeader, json::serialize(header)));
  RETURN_IF_ERROR(file->finish());
  archived_ = std::move(raised);
  return Status::success();
}

std::string Archive::base_path(uint64_t number) const {
  return path_of(directory_, kBaseName, number, kBaseEnd);
}

std::string Archive::change_path(uint64_t number) const {
  return path_of(directory_, kChangeName, number, kChangeEnd);
}

// The header of a file has the revision at which each group stood when the file was started. This
// finds the newest file that starts at or before `known` in every group.
size_t Archive::first_after(const Revisions& known) const {
  for (size_t number = changes_.size(); number > 0; --number) {
    const std::optional<json::object> header = read_header(changes_[number - 1].path);
    if (!header.has_value()) {
      continue;
    }
    const Revisions begins = revisions_of(*header);
    const bool is_before = std::all_of(known.begin(), known.end(), [&begins](const auto& each) {
      const auto begin = begins.find(each.first);
      return begin != begins.end() && begin->second <= each.second;
    });
    if (is_before) {
      return number - 1;
    }
  }
  return 0;
}

// Only the newest file with a readable header is needed: the header has the revisions that all
// earlier files reach, and the blocks of the file advance them.
Result<Archive::End> Archive::end() const {
  End end;
  for (size_t number = changes_.size(); number > 0; --number) {
    const std::optional<json::object> header = read_header(changes_[number - 1].path);
    if (!header.has_value()) {
      continue;
    }
    end.cluster = get_bytes(*header, "cluster");
    end.revisions = revisions_of(*header);
    const auto grow = [&end](const Stretch& stretch) {
      // The header lacks a group that the archiver began to follow after it had started this file.
      const auto known = end.revisions.try_emplace(stretch.group, stretch.after).first;
      known->second = std::max(known->second, stretch.through);
      uint64_t& time = end.times[stretch.group];
      time = std::max(time, stretch.to_ms);
    };
    // Reading stops at a damaged block. The error is ignored, because the archiver resumes from
    // there and requests the remaining changes from the cluster again.
    (void)read_changes(changes_[number - 1].path, [&](BlockKind kind, const json::object& body) {
      if (kind == BlockKind::kChanges) {
        grow(stretch_of(body));
      } else if (kind == BlockKind::kHeader || kind == BlockKind::kTimes) {
        const std::vector<Stretch> stretches = stretches_of(body);
        std::for_each(stretches.begin(), stretches.end(), grow);
      }
      return Status::success();
    });
    return end;
  }
  return end;
}

void Archive::End::step_back(const End& known) {
  const auto lower = [](std::map<uint64_t, uint64_t>& ends,
                        const std::map<uint64_t, uint64_t>& to) {
    std::erase_if(ends, [&to](const auto& end) { return !to.contains(end.first); });
    for (auto& [group, end] : ends) {
      end = std::min(end, to.at(group));
    }
  };
  lower(revisions, known.revisions);
  lower(times, known.times);
}

std::optional<json::object> read_header(const std::string& path) {
  Result<BackupReader> file = BackupReader::open(path);
  if (!file.ok() || !file->is_of_changes()) {
    return std::nullopt;
  }
  const Result<std::optional<Block>> block = file->next();
  if (!block.ok() || !block->has_value() || (*block)->kind != BlockKind::kHeader) {
    return std::nullopt;
  }
  return checked_body(**block);
}

Revisions revisions_of(const json::object& header) {
  Revisions revisions;
  for (const json::value& each : get_list(header, "groups")) {
    revisions[get_number(each.get_object(), "group")] = get_number(each.get_object(), "revision");
  }
  return revisions;
}

Status read_changes(const std::string& path, const SeeBlock& see) {
  Result<BackupReader> file = BackupReader::open(path);
  RETURN_IF_ERROR(file);
  for (;;) {
    const Result<std::optional<Block>> block = file->next();
    RETURN_IF_ERROR(block);
    if (!block->has_value()) {
      return Status::success();
    }
    const std::optional<json::object> body = checked_body(**block);
    if (!body.has_value()) {
      return Status(Code::kCorrupted, path + " has a block in an unknown format");
    }
    RETURN_IF_ERROR(see((*block)->kind, *body));
  }
}

Stretch stretch_of(const json::object& body) {
  return {get_number(body, "group"), get_number(body, "after"), get_number(body, "through"),
          get_number(body, "to_ms")};
}

std::vector<Stretch> stretches_of(const json::object& body) {
  std::vector<Stretch> stretches;
  for (const json::value& each : get_list(body, "groups")) {
    const json::object& group = each.get_object();
    const uint64_t revision = get_number(group, "revision");
    stretches.push_back(
        {get_number(group, "group"), revision, revision, get_number(group, "to_ms")});
  }
  return stretches;
}

}  // namespace quorate::cli
