// SPDX-License-Identifier: Apache-2.0
#include "programs/system/files.h"

#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cerrno>
#include <cstdlib>
#include <cstring>
#include <filesystem>

#include "base/format.h"
#include "programs/system/descriptor.h"

namespace quorate::system {
namespace {

constexpr size_t kReadChunkBytes = 64 * 1024;

bool is_environment_error(int error) {
  return error == ENOSPC || error == EDQUOT || error == EIO || error == EMFILE || error == ENFILE;
}

Status read_error(const std::string& path) {
  const std::string display_name = path == "-" ? "standard input" : path;
  return Status(is_environment_error(errno) ? Code::kUnavailable : Code::kNotFound,
                str_format("cannot read {}: {}", display_name, std::strerror(errno)));
}

bool is_directory(const std::string& path) {
  struct stat file_stat{};
  return ::stat(path.c_str(), &file_stat) == 0 && S_ISDIR(file_stat.st_mode);
}

}  // namespace

Result<std::string> read_file(const std::string& path) {
  const File opened(path == "-" ? nullptr : std::fopen(path.c_str(), "rb"));
  if (opened == nullptr && path != "-") {
    return read_error(path);
  }
  std::FILE* const file = opened == nullptr ? stdin : opened.get();
  std::string bytes;
  for (size_t read = kReadChunkBytes; read == kReadChunkBytes;) {
    const size_t before = bytes.size();
    bytes.resize(before + kReadChunkBytes);
    read = std::fread(bytes.data() + before, 1, kReadChunkBytes, file);
    bytes.resize(before + read);
  }
  if (std::ferror(file) != 0) {
    return read_error(path);
  }
  return bytes;
}

Status check_readable(const std::string& path) {
  errno = is_directory(path) ? EISDIR : 0;
  if (errno != 0 || ::access(path.c_str(), R_OK) != 0) {
    return read_error(path);
  }
  return Status::success();
}

Result<LineReader> LineReader::open(const std::string& path) {
  File file(path == "-" ? nullptr : std::fopen(path.c_str(), "rb"));
  if (file == nullptr && path != "-") {
    return read_error(path);
  }
  return LineReader(std::move(file), path);
}

Result<bool> LineReader::next(std::string& line) {
  std::FILE* const file = file_ == nullptr ? stdin : file_.get();
  char* text = nullptr;
  size_t capacity = 0;
  const ssize_t length = ::getline(&text, &capacity, file);
  const std::unique_ptr<char, decltype(&std::free)> line_buffer(text, &std::free);
  if (length < 0) {
    if (std::ferror(file) != 0) {
      return read_error(path_);
    }
    return false;
  }
  line.assign(text, static_cast<size_t>(length));
  if (line.ends_with('\n')) {
    line.pop_back();
  }
  return true;
}

Result<File> create_file(const std::string& path) {
  File file(std::fopen(path.c_str(), "wb"));
  if (file == nullptr) {
    return write_error(path);
  }
  return file;
}

Status write_file(std::FILE* file, std::string_view bytes, const std::string& path) {
  if (std::fwrite(bytes.data(), 1, bytes.size(), file) != bytes.size()) {
    return write_error(path);
  }
  return Status::success();
}

Result<AtomicFileWriter> AtomicFileWriter::open(const std::string& path,
                                                const ReplaceOptions& options) {
  struct stat file_stat{};
  AtomicFileWriter writer;
  writer.path_ = path;
  writer.is_durable_ = options.is_durable;
  if (::stat(path.c_str(), &file_stat) != 0 || S_ISREG(file_stat.st_mode)) {
    writer.temp_path_ = path + std::string(options.temp_suffix);
    (void)::unlink(writer.temp_path_.c_str());  // a leftover would keep its own permissions
  }
  const std::string& name = writer.temp_path_.empty() ? path : writer.temp_path_;
  const int fd = ::open(name.c_str(), O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, options.mode);
  writer.file_.reset(fd < 0 ? nullptr : ::fdopen(fd, "wb"));
  if (writer.file_ == nullptr) {
    return write_error(name);
  }
  return writer;
}

AtomicFileWriter::~AtomicFileWriter() {
  if (file_ != nullptr && !temp_path_.empty()) {
    (void)std::remove(temp_path_.c_str());
  }
}

Status AtomicFileWriter::finish() {
  const bool must_sync = is_durable_ && !temp_path_.empty();
  if (std::fflush(get()) != 0 || (must_sync && ::fsync(::fileno(get())) != 0)) {
    return write_error(path_);
  }
  if (!temp_path_.empty()) {
    RETURN_IF_ERROR(publish_file(temp_path_, path_));
  }
  file_.reset();
  if (must_sync) {
    return sync_path(std::filesystem::path(path_).parent_path());
  }
  return Status::success();
}

Status replace_file(const std::string& path, std::string_view bytes,
                    const ReplaceOptions& options) {
  Result<AtomicFileWriter> file = AtomicFileWriter::open(path, options);
  RETURN_IF_ERROR(file);
  RETURN_IF_ERROR(file->write(bytes));
  return file->finish();
}

Status publish_file(const std::string& source, const std::string& target) {
  if (std::rename(source.c_str(), target.c_str()) != 0) {
    return write_error(target);
  }
  return Status::success();
}

Status sync_path(const std::string& path) {
  const Descriptor file(::open(path.empty() ? "." : path.c_str(), O_RDONLY | O_CLOEXEC));
  if (!file.is_open() || ::fsync(file.get()) != 0) {
    return write_error(path);
  }
  return Status::success();
}

Status write_error(const std::string& path) {
  return Status(is_environment_error(errno) ? Code::kUnavailable : Code::kInvalidArgument,
                str_format("cannot write {}: {}", path, std::strerror(errno)));
}

std::string state_folder() {
  if (const char* const state = std::getenv("XDG_STATE_HOME"); state != nullptr && *state == '/') {
    return std::string(state) + "/quorate";
  }
  const char* const home = std::getenv("HOME");
  return std::string(home == nullptr ? "/tmp" : home) + "/.local/state/quorate";
}

}  // namespace quorate::system
