// SPDX-License-Identifier: Apache-2.0
// Content codings: gzip and zstd, for bodies in both directions.
//
// A request body may be a decompression bomb. So it is decompressed only after the request is
// authorized, only up to the size limit of a body, and with a window of at most 8 MiB, whatever
// window size the compressed data asks for. Compressing a response blocks the event loop, so very
// large responses are sent uncompressed.
#pragma once

#include <cstddef>
#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <string_view>

#include "base/status.h"
#include "http/message.h"

namespace quorate::http {

enum class ContentEncoding { kIdentity, kGzip, kZstd };

// Parses Content-Encoding; returns nothing for an unknown coding.
[[nodiscard]] std::optional<ContentEncoding> parse_content_encoding(
    std::string_view content_encoding);
[[nodiscard]] std::string_view name_of(ContentEncoding encoding);
// The codings that requests may use, for the Accept-Encoding header of a response.
inline constexpr std::string_view kAcceptedEncodings = "gzip, zstd";

// Returns the coding with the highest weight in an Accept-Encoding header; zstd wins a tie. The
// wildcard '*' is read as gzip if the header does not exclude gzip, since every client supports it.
[[nodiscard]] ContentEncoding negotiate_encoding(std::string_view accept_encoding);

// Compresses `body` into `compressed`. Returns true if the result is at least an eighth smaller and
// has at most `bytes_max` bytes. After false, the contents of `compressed` are unspecified.
[[nodiscard]] bool compress_body(ContentEncoding encoding, std::string_view body,
                                 std::string& compressed, size_t bytes_max = SIZE_MAX);

// A response body that never changes. It is compressed once, not for each request.
class StaticBody {
 public:
  explicit StaticBody(std::string bytes);
  // Sets the body of `response`, in the coding that `request` prefers.
  void copy_to(Response& response, const Request& request) const;

 private:
  std::map<ContentEncoding, std::string> bodies_;  // without the codings that save nothing
};

// Decompresses a body, one megabyte per step, so that other requests can be served in between. The
// input may consist of several gzip members or zstd frames, whose contents are concatenated.
class Decompressor {
 public:
  // REQUIRES: `compressed` stays valid and unchanged until decompression has finished.
  Decompressor(ContentEncoding encoding, std::string_view compressed, size_t bytes_max);
  ~Decompressor();
  // Decompresses the next piece. Returns true when the body is complete, or an error has occurred.
  [[nodiscard]] bool step();
  [[nodiscard]] size_t size() const { return body_.size(); }
  // Call this after the last step. Returns kTooLarge if the body has more than `bytes_max` bytes,
  // and kInvalidArgument if `compressed` is incomplete or damaged.
  [[nodiscard]] Result<std::string> release_body();

 private:
  class Decoder;
  class Inflater;
  class ZstdDecoder;

  std::unique_ptr<Decoder> decoder_;
  const size_t bytes_max_;
  std::string body_;
  size_t frame_count_ = 0;
  Status failure_;
};

// Decompresses a whole body in one call.
[[nodiscard]] Result<std::string> decompress_body(ContentEncoding encoding,
                                                  std::string_view compressed, size_t bytes_max);

}  // namespace quorate::http
