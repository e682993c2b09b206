// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/connectors/lines.h"

#include <poll.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <utility>

#include "base/crc.h"

namespace quorate::stream {
namespace {

constexpr size_t kReadBytes = 64 << 10;
constexpr size_t kBufferBytes = 512 << 10;
constexpr size_t kLineBytesMax = 16 << 20;
constexpr std::string_view kByteOrderMark = "\xef\xbb\xbf";  // Excel begins its CSV files with it

}  // namespace

LineReader::LineReader(int descriptor, std::string name)
    : descriptor_(descriptor),
      name_(std::move(name)),
      first_(::lseek(descriptor, 0, SEEK_CUR)),
      end_(first_) {}

LineReader::~LineReader() { ::close(descriptor_); }

Result<std::vector<std::string_view>> LineReader::read(size_t max) {
  sum_ = end_ < 0 ? 0 : checksum();
  buffer_.erase(0, begin_);
  begin_ = scanned_ = 0;
  // All that is there is read before lines are handed out: the buffer may move. It only waits while
  // there is no whole line.
  while (!ended_ && !(has_line() && (buffer_.size() >= kBufferBytes || !has_more()))) {
    if (buffer_.size() > kLineBytesMax) {
      return Status(Code::kTooLarge, name_ + ": a line is longer than 16 MiB");
    }
    RETURN_IF_ERROR(fill());
  }
  std::vector<std::string_view> lines;
  split_lines(lines, max);
  return lines;
}

bool LineReader::has_line() {
  scanned_ = std::min(buffer_.find('\n', scanned_), buffer_.size());
  return scanned_ < buffer_.size();
}

bool LineReader::has_more(std::chrono::milliseconds wait) const {
  pollfd wanted{descriptor_, POLLIN, 0};
  return ::poll(&wanted, 1, static_cast<int>(wait.count())) > 0;
}

Status LineReader::fill() {
  const size_t size = buffer_.size();
  buffer_.resize(size + kReadBytes);
  ssize_t got = 0;
  do {
    got = ::read(descriptor_, buffer_.data() + size, kReadBytes);
  } while (got < 0 && errno == EINTR);
  buffer_.resize(size + static_cast<size_t>(got < 0 ? 0 : got));
  if (got < 0) {
    return Status(Code::kUnavailable, name_ + ": " + std::strerror(errno));
  }
  ended_ = got == 0;
  end_ += end_ < 0 ? 0 : got;
  return Status::success();
}

Result<uint64_t> LineReader::position() const {
  if (end_ < 0) {
    return Status(Code::kInvalidArgument,
                  name_ + " cannot be read again after a restart. Checkpoints need a file");
  }
  return static_cast<uint64_t>(end_) - (buffer_.size() - begin_);
}

Status LineReader::seek(uint64_t position, uint32_t checksum) {
  end_ = ::lseek(descriptor_, static_cast<off_t>(position), SEEK_SET);
  if (end_ < 0) {
    return Status(Code::kUnavailable, name_ + ": " + std::strerror(errno));
  }
  sum_ = checksum;
  is_at_begin_ = position == 0;
  buffer_.clear();
  begin_ = scanned_ = 0;
  ended_ = false;
  return Status::success();
}

uint32_t LineReader::checksum() const {
  return crc32c(std::string_view(buffer_).substr(0, begin_), sum_);
}

Result<uint32_t> LineReader::checksum_at(uint64_t position) const {
  std::string bytes(kBufferBytes, '\0');
  uint32_t sum = 0;
  for (auto at = static_cast<uint64_t>(std::max<int64_t>(first_, 0)); at < position;) {
    const size_t max = std::min<uint64_t>(bytes.size(), position - at);
    const ssize_t got = ::pread(descriptor_, bytes.data(), max, static_cast<off_t>(at));
    if (got < 0) {
      return Status(Code::kUnavailable, name_ + ": " + std::strerror(errno));
    }
    if (got == 0) {
      return Status(Code::kPreconditionFailed, name_ + " is shorter than what the job has read");
    }
    sum = crc32c({bytes.data(), static_cast<size_t>(got)}, sum);
    at += static_cast<uint64_t>(got);
  }
  return sum;
}

void LineReader::split_lines(std::vector<std::string_view>& lines, size_t max) {
  const std::string_view text(buffer_);
  while (lines.size() < max && begin_ < text.size()) {
    size_t end = text.find('\n', begin_);
    if (end == std::string_view::npos) {
      if (!ended_) {
        break;
      }
      end = text.size();  // the last line may lack its end
    }
    std::string_view line = text.substr(begin_, end - begin_);
    if (line.ends_with('\r')) {
      line.remove_suffix(1);
    }
    if (std::exchange(is_at_begin_, false) && line.starts_with(kByteOrderMark)) {
      line.remove_prefix(kByteOrderMark.size());
    }
    lines.push_back(line);
    begin_ = std::min(end + 1, text.size());
  }
}

}  // namespace quorate::stream
