// SPDX-License-Identifier: Apache-2.0
#include "programs/backup/archive.h"

#include <algorithm>
#include <boost/json/serialize.hpp>
#include <filesystem>

#include "base/format.h"
#include "base/text.h"
#include "programs/cli/requests.h"

namespace quorate::cli {
namespace {

constexpr char kStatusFileName[] = "/archived";

std::string numbered_file_name(std::string_view prefix, uint64_t number, std::string_view suffix) {
  const std::string digits = std::to_string(number);
  return std::string(prefix) + std::string(8 - std::min<size_t>(digits.size(), 8), '0') + digits +
         std::string(suffix);
}

// Extracts the sequence number from a file name such as "log-00000003.ql". Returns zero if the name
// does not match `prefix` and `suffix`.
uint64_t parse_file_number(std::string_view name, std::string_view prefix,
                           std::string_view suffix) {
  uint64_t number = 0;
  const bool matches =
      name.starts_with(prefix) && name.ends_with(suffix) &&
      parse_whole_number(name.substr(prefix.size(), name.size() - prefix.size() - suffix.size()),
                         number);
  return matches ? number : 0;
}

// Reads the archive's status file, named `archived`. Returns nullopt if the file is missing or
// damaged, and an error if its format version is unsupported.
Result<std::optional<ArchiveStatus>> read_archive_status(const std::string& path) {
  Result<BlockReader> file = BlockReader::open(path);
  if (file.status().code() == Code::kPreconditionFailed) {
    return file.status();
  }
  if (!file.ok()) {
    return std::optional<ArchiveStatus>();
  }
  const auto block = file->next(BlockReader::BodyReadMode::kDecompress);
  if (!block.ok() || !block->has_value()) {
    return std::optional<ArchiveStatus>();
  }
  const FileHeader& header = file->header();
  const boost::json::object body = parse_object((*block)->body);
  ArchiveStatus archived{header.cluster,  get_bytes(body, "name"),
                         header.timeline, get_number(body, "gap_ms"),
                         header.position, ClusterLogPosition::from_json(body).indexes};
  archived.entry_timestamps.resize(archived.position.indexes.size());
  return std::optional(std::move(archived));
}

}  // namespace

Result<Archive> Archive::open(const std::string& directory) {
  Result<std::optional<ArchiveStatus>> archived = read_archive_status(directory + kStatusFileName);
  RETURN_IF_ERROR(archived);
  Archive archive{directory, std::move(*archived)};
  std::error_code error;
  for (std::filesystem::directory_iterator at(directory, error), end; !error && at != end;
       at.increment(error)) {
    const std::string name = at->path().filename().string();
    const uint64_t base = parse_file_number(name, "base-", ".qb");
    const uint64_t log = parse_file_number(name, "log-", ".ql");
    if (base + log != 0) {
      (base != 0 ? archive.base_paths : archive.log_paths)[base + log] = at->path().string();
    }
    archive.last_number = std::max(archive.last_number, base + log);
  }
  if (error) {
    return Status(Code::kNotFound, str_format("cannot read {}: {}", directory, error.message()));
  }
  return archive;
}

std::string Archive::new_base_path() {
  return directory + numbered_file_name("/base-", ++last_number, ".qb");
}

std::string Archive::new_log_path() {
  return directory + numbered_file_name("/log-", ++last_number, ".ql");
}

Status Archive::save(const ArchiveStatus& new_status) {
  Result<BlockWriter> file =
      BlockWriter::create(directory + kStatusFileName, BlockWriter::Mode::kPublishOnFinish);
  RETURN_IF_ERROR(file);
  boost::json::object body = ClusterLogPosition{.indexes = new_status.entry_timestamps}.to_json();
  body["name"] = new_status.name;
  body["gap_ms"] = new_status.last_gap_at_ms;
  RETURN_IF_ERROR(file->write_header({.cluster = new_status.cluster,
                                      .timeline = new_status.timeline,
                                      .position = new_status.position}));
  RETURN_IF_ERROR(
      file->write({.kind = BlockKind::kPositionMark, .body = boost::json::serialize(body)}));
  RETURN_IF_ERROR(file->finish());
  saved_status = new_status;
  return Status::success();
}

}  // namespace quorate::cli
