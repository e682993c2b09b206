// SPDX-License-Identifier: Apache-2.0
#include "programs/worker/result_text.h"

#include <zlib.h>

#include <algorithm>

#include "base/format.h"

namespace quorate::worker {
namespace {

constexpr size_t kUncompressedBytesMax = 512;
constexpr size_t kUnpackedBytesMax = 16 * 1024 * 1024;
constexpr size_t kInflateChunkBytes = 64 * 1024;
constexpr int kGzipWindowBits = 15 + 16;
constexpr int kMemoryLevel = 8;  // zlib's default
constexpr std::string_view kGzipMagic = "\x1f\x8b";

Bytef* bytes_of(const char* text) {
  // zlib does not modify its input, but declares it non-const.
  return reinterpret_cast<Bytef*>(const_cast<char*>(text));
}

std::optional<std::string> compress(std::string_view text) {
  std::string packed(kPackedBytesMax, '\0');
  z_stream stream = {};
  if (deflateInit2(&stream, Z_BEST_SPEED, Z_DEFLATED, kGzipWindowBits, kMemoryLevel,
                   Z_DEFAULT_STRATEGY) != Z_OK) {
    return std::nullopt;
  }
  stream.next_in = bytes_of(text.data());
  stream.avail_in = static_cast<uInt>(text.size());
  stream.next_out = bytes_of(packed.data());
  stream.avail_out = static_cast<uInt>(packed.size());
  const bool fits = deflate(&stream, Z_FINISH) == Z_STREAM_END;
  packed.resize(stream.total_out);
  deflateEnd(&stream);
  if (!fits) {
    return std::nullopt;
  }
  return packed;
}

std::string truncate_middle(std::string_view text, size_t size) {
  const size_t head = size / 4;
  const size_t tail = size - head;
  return str_format("{}\n[... {} bytes left out ...]\n{}", text.substr(0, head), text.size() - size,
                    text.substr(text.size() - tail));
}

}  // namespace

std::optional<std::string> pack_untruncated(std::string_view text) {
  if (text.size() <= kUncompressedBytesMax && !text.starts_with(kGzipMagic)) {
    return std::string(text);
  }
  if (text.size() > kUnpackedBytesMax) {
    return std::nullopt;
  }
  return compress(text);
}

std::string pack(std::string_view text) {
  std::optional<std::string> packed = pack_untruncated(text);
  // Shorten the text until it fits. The loop terminates, because a text of half the size limit fits
  // even if it is incompressible.
  for (size_t size = std::min(text.size(), kUnpackedBytesMax); !packed;) {
    size = std::max(size / 2, kPackedBytesMax / 2);
    packed = compress(truncate_middle(text, size));
  }
  return *packed;
}

std::string unpack(std::string_view packed) {
  if (!packed.starts_with(kGzipMagic)) {
    return std::string(packed);
  }
  z_stream stream = {};
  if (inflateInit2(&stream, kGzipWindowBits) != Z_OK) {
    return "";
  }
  stream.next_in = bytes_of(packed.data());
  stream.avail_in = static_cast<uInt>(packed.size());
  std::string text;
  int zlib_code = Z_OK;
  while (zlib_code == Z_OK && text.size() < kUnpackedBytesMax) {
    const size_t before = text.size();
    text.resize(before + kInflateChunkBytes);
    stream.next_out = bytes_of(text.data() + before);
    stream.avail_out = kInflateChunkBytes;
    zlib_code = inflate(&stream, Z_NO_FLUSH);
    text.resize(text.size() - stream.avail_out);
  }
  inflateEnd(&stream);
  return text;
}

namespace {

bool is_digit(char c) { return c >= '0' && c <= '9'; }

// Returns true for a source location such as "file.cc:12".
bool is_source_location(std::string_view text) {
  const size_t colon = text.rfind(':');
  return colon != std::string_view::npos && colon > 0 && colon + 1 < text.size() &&
         std::all_of(text.begin() + static_cast<long>(colon) + 1, text.end(), is_digit) &&
         !text.contains(' ');
}

}  // namespace

std::string format_message(const runner::AttemptReport& report) {
  std::string first_line = report.message;
  std::replace(first_line.begin(), first_line.end(), '\n', ' ');
  std::string text = report.location + (report.location.empty() ? "" : ": ") + first_line;
  if (!report.detail.empty()) {
    text += "\n" + report.detail;
  }
  if (text.size() > kMessageBytesMax) {
    size_t size = kMessageBytesMax;
    while (size > 0 && (static_cast<unsigned char>(text[size]) & 0xC0U) == 0x80U) {
      --size;  // do not split a UTF-8 character
    }
    text.resize(size);
  }
  return text;
}

void parse_message(std::string_view text, runner::AttemptReport& report) {
  const size_t end = std::min(text.find('\n'), text.size());
  std::string_view first_line = text.substr(0, end);
  report.detail = text.substr(std::min(end + 1, text.size()));
  const size_t separator = first_line.find(": ");
  const std::string_view location =
      separator == std::string_view::npos ? first_line : first_line.substr(0, separator);
  if (is_source_location(location)) {
    report.location = location;
    first_line.remove_prefix(std::min(location.size() + 2, first_line.size()));
  }
  report.message = first_line;
}

}  // namespace quorate::worker
