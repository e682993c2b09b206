// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/worker/checkpoint_store.h"

#include <filesystem>

#include "programs/stream/checkpoint_file.h"

namespace quorate::stream {

CheckpointStore::CheckpointStore(const std::string& root)
    : bucket_(root.starts_with(s3::kScheme) ? std::make_unique<s3::Bucket>() : nullptr) {}

Status CheckpointStore::write(const std::string& place, std::string_view bytes) {
  if (bucket_ != nullptr) {
    return bucket_->put(place, framed_checkpoint(bytes));
  }
  std::error_code ignored;  // to write the file fails as well
  std::filesystem::create_directories(std::filesystem::path(place).parent_path(), ignored);
  return write_checkpoint_file(place, bytes);
}

Result<std::string> CheckpointStore::read(const std::string& place) {
  if (bucket_ == nullptr) {
    return read_checkpoint_file(place);
  }
  const auto bytes = bucket_->get(place);
  if (bytes.status().code() == Code::kNotFound) {
    return Status(Code::kUnavailable, place + ": " + bytes.status().message());
  }
  RETURN_IF_ERROR(bytes);
  return unframed_checkpoint(*bytes, place);
}

std::vector<std::string> CheckpointStore::list(const std::string& folder) {
  std::vector<std::string> names;
  if (bucket_ != nullptr) {
    const auto found = bucket_->list(folder + "/");
    for (size_t i = 0; found.ok() && i < found->size(); ++i) {
      names.push_back((*found)[i].substr(folder.size() + 1));
    }
    return names;
  }
  std::error_code ignored;
  for (const auto& entry : std::filesystem::directory_iterator(folder, ignored)) {
    names.push_back(entry.path().filename());
  }
  return names;
}

void CheckpointStore::remove(const std::string& place) {
  if (bucket_ != nullptr) {
    (void)bucket_->remove(place);
  } else {
    std::error_code ignored;
    std::filesystem::remove(place, ignored);
  }
}

}  // namespace quorate::stream
