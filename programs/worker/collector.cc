// SPDX-License-Identifier: Apache-2.0
#include "programs/worker/collector.h"

#include <algorithm>
#include <filesystem>
#include <fstream>

#include "programs/runner/glob.h"

namespace quorate::tasks {

Status Collector::fetch(const KeyedStream& worker) {
  std::string request = "made " + folder_;
  for (const std::string& glob : globs_) {
    request += "\n" + glob;
  }
  const Result<std::string> list = worker.ask(request);
  RETURN_IF_ERROR(list);
  const Result<Bundle> made = read_bundle(*list);
  RETURN_IF_ERROR(made);
  for (const BundleFile& file : made->files) {
    // A worker must not choose which files of this machine it replaces.
    const auto is_match = [&](const std::string& glob) {
      return runner::matches_glob(glob, std::string_view(file.path).substr(folder_.size() + 1));
    };
    if (!file.path.starts_with(folder_ + "/") || !file.link.empty() ||
        file.path.find('\0') != std::string::npos ||
        std::none_of(globs_.begin(), globs_.end(), is_match)) {
      return Status(Code::kInvalidArgument, "it offers a file that nobody wants: " + file.path);
    }
    RETURN_IF_ERROR(fetch_file(worker, file));
  }
  return Status::success();
}

Status Collector::fetch_file(const KeyedStream& worker, const BundleFile& file) {
  namespace fs = std::filesystem;
  const fs::path given = file.path;
  fs::path path = given;
  for (int number = 2; digests_.contains(path); ++number) {
    if (digests_[path] == file.digest) {
      return Status::success();
    }
    path.replace_filename(given.stem().string() + "." + std::to_string(number) +
                          given.extension().string());
  }
  std::error_code error;
  fs::create_directories(path.parent_path(), error);
  const std::string part = path.string() + ".quorate-part";
  std::ofstream out(part, std::ios::binary | std::ios::trunc);
  for (uint64_t offset = 0; offset < file.size && out;) {
    const Result<std::string> piece =
        worker.ask("read " + std::to_string(offset) + " " + file.path);
    if (!piece.ok() || piece->size() <= kPieceMark.size()) {
      break;
    }
    const uint64_t size = std::min<uint64_t>(piece->size() - kPieceMark.size(), file.size - offset);
    out << std::string_view(*piece).substr(kPieceMark.size(), size);
    offset += size;
  }
  out.close();
  const bool is_whole = out && digest_of_file(part) == file.digest;
  if (is_whole) {
    fs::rename(part, path, error);
  }
  if (!is_whole || error) {
    fs::remove(part, error);
    return Status(Code::kUnavailable, "cannot copy " + file.path);
  }
  digests_[path] = file.digest;
  return Status::success();
}

}  // namespace quorate::tasks
