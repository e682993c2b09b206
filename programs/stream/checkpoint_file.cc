// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/checkpoint_file.h"

#include <fcntl.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <filesystem>
#include <fstream>
#include <sstream>

#include "base/codec.h"
#include "base/crc.h"

namespace quorate::stream {
namespace {

Status failed(const std::string& path) {
  return Status(Code::kUnavailable, path + ": " + std::strerror(errno));
}

Status write_all(int descriptor, const std::string& path, std::string_view bytes) {
  while (!bytes.empty()) {
    const ssize_t done = ::write(descriptor, bytes.data(), bytes.size());
    if (done < 0 && errno != EINTR) {
      return failed(path);
    }
    bytes.remove_prefix(static_cast<size_t>(std::max<ssize_t>(done, 0)));
  }
  return Status::success();
}

std::string sum_of(std::string_view bytes) {
  std::string sum;
  Writer(sum).u32(crc32c(bytes));
  return sum;
}

// Writes both parts, syncs the descriptor, and closes it.
Status write_and_close(int descriptor, const std::string& path, std::string_view begin,
                       std::string_view rest) {
  Status status = write_all(descriptor, path, begin);
  status = status.ok() ? write_all(descriptor, path, rest) : status;
  if (status.ok() && ::fsync(descriptor) != 0) {
    status = failed(path);
  }
  ::close(descriptor);
  return status;
}

}  // namespace

std::string framed_checkpoint(std::string_view bytes) {
  std::string framed = sum_of(bytes);
  framed.reserve(framed.size() + bytes.size());
  framed.append(bytes);
  return framed;
}

Result<std::string> unframed_checkpoint(std::string_view framed, const std::string& name) {
  Reader reader(framed);
  const uint32_t sum = reader.u32();
  const std::string_view rest = reader.rest();
  if (!reader.ok() || sum != crc32c(rest)) {
    return Status(Code::kCorrupted, name + " is damaged");
  }
  return std::string(rest);
}

Status write_checkpoint_file(const std::string& path, std::string_view bytes) {
  const std::string draft = path + std::string(kDraft);
  const int file = ::open(draft.c_str(), O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0666);
  if (file < 0) {
    return failed(draft);
  }
  RETURN_IF_ERROR(write_and_close(file, draft, sum_of(bytes), bytes));
  if (::rename(draft.c_str(), path.c_str()) != 0) {
    return failed(path);
  }
  const std::string folder = std::filesystem::path(path).parent_path();
  const int directory = ::open(folder.c_str(), O_RDONLY | O_DIRECTORY | O_CLOEXEC);
  return directory < 0 ? failed(folder) : write_and_close(directory, folder, {}, {});
}

Result<std::string> read_checkpoint_file(const std::string& path) {
  std::ifstream file(path, std::ios::binary);
  if (!file) {
    return failed(path);
  }
  std::stringstream text;
  text << file.rdbuf();
  return unframed_checkpoint(text.view(), path);
}

}  // namespace quorate::stream
