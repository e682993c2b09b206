// SPDX-License-Identifier: Apache-2.0
#include "http/encoding.h"

#include <zlib.h>
#include <zstd.h>

#include <algorithm>
#include <climits>
#include <memory>

#include "base/assert.h"
#include "base/format.h"
#include "base/text.h"

namespace quorate::http {
namespace {

constexpr int kGzipWindowBits = 15 + 16;  // the largest window, with a gzip header
constexpr int kMemoryLevel = 8;           // zlib's default
constexpr size_t kPieceBytes = 64 * 1024;
constexpr size_t kPiecesPerStep = 16;
// The maximum number of gzip members or zstd frames in one body. An empty one takes only a few
// bytes but still costs work, so the size limit alone would not bound the work.
constexpr size_t kFramesMax = 1'000;

bool equals_ignoring_case(std::string_view text, std::string_view lower) {
  return std::equal(text.begin(), text.end(), lower.begin(), lower.end(), [](char a, char b) {
    return (a >= 'A' && a <= 'Z' ? static_cast<char>(a - 'A' + 'a') : a) == b;
  });
}

// Parses a weight such as "q=0.5", and returns it in thousandths. Returns 1,000 if the weight is
// missing or invalid.
int parse_quality(std::string_view parameters) {
  constexpr int kWeightMax = 1'000;
  std::string_view text = trim(parameters);
  if (!text.starts_with("q=") && !text.starts_with("Q=")) {
    return kWeightMax;
  }
  text.remove_prefix(2);
  int weight = text.starts_with("0") ? 0 : kWeightMax;
  int place_value = 100;
  for (size_t at = 2; weight < kWeightMax && at < text.size() && place_value > 0;
       ++at, place_value /= 10) {
    if (text[at] >= '0' && text[at] <= '9') {
      weight += (text[at] - '0') * place_value;
    }
  }
  return weight;
}

Bytef* as_zlib_bytes(const char* text) {
  // For historical reasons, zlib's input is not const; zlib does not write to it.
  return reinterpret_cast<Bytef*>(const_cast<char*>(text));
}

Status too_large_error(size_t bytes_max) {
  return Status(Code::kTooLarge,
                str_format("the body is over {} bytes after decompression", bytes_max));
}

Status too_many_frames_error() {
  return Status(
      Code::kTooLarge,
      str_format("the compressed body has more than {} parts (gzip members or zstd frames)",
                 kFramesMax));
}

// gzip() and zstd() compress into `compressed`, and use its size on entry as the limit. They return
// false if the result does not fit.
bool gzip(std::string_view body, std::string& compressed) {
  ASSERT(body.size() <= UINT_MAX);
  z_stream stream = {};
  const int error = deflateInit2(&stream, Z_BEST_SPEED, Z_DEFLATED, kGzipWindowBits, kMemoryLevel,
                                 Z_DEFAULT_STRATEGY);
  ASSERT(error == Z_OK, "out of memory");
  stream.next_in = as_zlib_bytes(body.data());
  stream.avail_in = static_cast<uInt>(body.size());
  stream.next_out = as_zlib_bytes(compressed.data());
  stream.avail_out = static_cast<uInt>(compressed.size());
  const bool fits = deflate(&stream, Z_FINISH) == Z_STREAM_END;
  compressed.resize(compressed.size() - stream.avail_out);
  deflateEnd(&stream);
  return fits;
}

// ---- zstd ---------------------------------------------------------------------------------------

constexpr int kZstdLevel = 1;
constexpr int kZstdWindowBitsMax = 23;  // the largest window that RFC 9659 allows

struct ZstdContextDeleter {
  void operator()(ZSTD_CCtx* context) const { ZSTD_freeCCtx(context); }
};

bool zstd(std::string_view body, std::string& compressed) {
  const std::unique_ptr<ZSTD_CCtx, ZstdContextDeleter> context(ZSTD_createCCtx());
  ASSERT(context != nullptr, "out of memory");
  // The only possible error is that the result does not fit.
  const size_t size = ZSTD_compressCCtx(context.get(), compressed.data(), compressed.size(),
                                        body.data(), body.size(), kZstdLevel);
  if (ZSTD_isError(size) != 0) {
    return false;
  }
  compressed.resize(size);
  return true;
}

}  // namespace

std::optional<ContentEncoding> parse_content_encoding(std::string_view content_encoding) {
  if (content_encoding.empty() || equals_ignoring_case(content_encoding, "identity")) {
    return ContentEncoding::kIdentity;
  }
  if (equals_ignoring_case(content_encoding, "gzip") ||
      equals_ignoring_case(content_encoding, "x-gzip")) {
    return ContentEncoding::kGzip;
  }
  if (!equals_ignoring_case(content_encoding, "zstd")) {
    return std::nullopt;
  }
  return ContentEncoding::kZstd;
}

std::string_view name_of(ContentEncoding encoding) {
  switch (encoding) {
    case ContentEncoding::kIdentity: break;
    case ContentEncoding::kGzip: return "gzip";
    case ContentEncoding::kZstd: return "zstd";
  }
  return "identity";
}

ContentEncoding negotiate_encoding(std::string_view accept_encoding) {
  constexpr int kUnspecified = -1;
  int gzip_weight = kUnspecified;
  int zstd_weight = kUnspecified;
  int wildcard_weight = 0;
  for (bool more = true; more;) {
    const size_t comma = accept_encoding.find(',');
    const std::string_view entry = accept_encoding.substr(0, comma);
    const size_t semicolon = entry.find(';');
    const std::string_view name = trim(entry.substr(0, semicolon));
    const int weight = semicolon == std::string_view::npos
                           ? parse_quality({})
                           : parse_quality(entry.substr(semicolon + 1));
    std::optional<ContentEncoding> encoding;
    if (!name.empty()) {
      encoding = parse_content_encoding(name);
    }
    if (encoding == ContentEncoding::kGzip) {
      gzip_weight = weight;
    } else if (encoding == ContentEncoding::kZstd) {
      zstd_weight = weight;
    } else if (name == "*") {
      wildcard_weight = weight;
    }
    more = comma != std::string_view::npos;
    accept_encoding.remove_prefix(more ? comma + 1 : 0);
  }
  if (gzip_weight == kUnspecified) {
    gzip_weight = wildcard_weight;
  }
  if (zstd_weight > 0 && zstd_weight >= gzip_weight) {
    return ContentEncoding::kZstd;
  }
  return gzip_weight > 0 ? ContentEncoding::kGzip : ContentEncoding::kIdentity;
}

bool compress_body(ContentEncoding encoding, std::string_view body, std::string& compressed,
                   size_t bytes_max) {
  if (encoding == ContentEncoding::kIdentity) {
    return false;
  }
  compressed.resize(std::min(body.size() - body.size() / 8, bytes_max));
  if (encoding == ContentEncoding::kGzip) {
    return gzip(body, compressed);
  }
  return zstd(body, compressed);
}

class Decompressor::Decoder {
 public:
  enum class DecodeStatus { kMore, kEndOfFrame, kEnd, kError };
  virtual ~Decoder() = default;
  // Writes at most `size` bytes, and sets `written`.
  virtual DecodeStatus next(char* out, size_t size, size_t& written) = 0;
};

class Decompressor::Inflater final : public Decoder {
 public:
  explicit Inflater(std::string_view compressed) {
    const int error = inflateInit2(&stream_, kGzipWindowBits);
    ASSERT(error == Z_OK, "out of memory");
    stream_.next_in = as_zlib_bytes(compressed.data());
    stream_.avail_in = static_cast<uInt>(compressed.size());
  }
  ~Inflater() override { inflateEnd(&stream_); }

  DecodeStatus next(char* out, size_t size, size_t& written) override {
    stream_.next_out = as_zlib_bytes(out);
    stream_.avail_out = static_cast<uInt>(size);
    const int zlib_code = inflate(&stream_, Z_NO_FLUSH);
    written = size - stream_.avail_out;
    if (zlib_code == Z_STREAM_END) {
      if (stream_.avail_in == 0) {
        return DecodeStatus::kEnd;
      }
      if (inflateReset(&stream_) == Z_OK) {
        return DecodeStatus::kEndOfFrame;
      }
      return DecodeStatus::kError;
    }
    if (zlib_code == Z_OK && (stream_.avail_in > 0 || stream_.avail_out == 0)) {
      return DecodeStatus::kMore;
    }
    return DecodeStatus::kError;
  }

 private:
  z_stream stream_ = {};
};

class Decompressor::ZstdDecoder final : public Decoder {
 public:
  explicit ZstdDecoder(std::string_view compressed)
      : context_(ZSTD_createDCtx()), in_{compressed.data(), compressed.size(), 0} {
    ASSERT(context_ != nullptr, "out of memory");
    (void)ZSTD_DCtx_setParameter(context_, ZSTD_d_windowLogMax, kZstdWindowBitsMax);
  }
  ~ZstdDecoder() override { ZSTD_freeDCtx(context_); }

  DecodeStatus next(char* out, size_t size, size_t& written) override {
    ZSTD_outBuffer output{out, size, 0};
    const size_t remaining_hint = ZSTD_decompressStream(context_, &output, &in_);
    written = output.pos;
    if (remaining_hint == 0) {
      return in_.pos == in_.size ? DecodeStatus::kEnd : DecodeStatus::kEndOfFrame;
    }
    // The frame is truncated if all input is used, there was room for more output, and the frame
    // has not ended.
    const bool is_truncated = in_.pos == in_.size && output.pos < output.size;
    return ZSTD_isError(remaining_hint) != 0 || is_truncated ? DecodeStatus::kError
                                                             : DecodeStatus::kMore;
  }

 private:
  ZSTD_DCtx* const context_;
  ZSTD_inBuffer in_;
};

Decompressor::Decompressor(ContentEncoding encoding, std::string_view compressed, size_t bytes_max)
    : bytes_max_(bytes_max) {
  ASSERT(compressed.size() <= UINT_MAX && bytes_max < UINT_MAX);
  if (encoding == ContentEncoding::kGzip) {
    decoder_ = std::make_unique<Inflater>(compressed);
  } else if (encoding == ContentEncoding::kZstd) {
    decoder_ = std::make_unique<ZstdDecoder>(compressed);
  } else {
    body_ = compressed;
  }
}

Decompressor::~Decompressor() = default;

bool Decompressor::step() {
  for (size_t piece = 0; decoder_ != nullptr && piece < kPiecesPerStep; ++piece) {
    const size_t old_size = body_.size();
    // Allow one byte more than the limit, to detect a body that exceeds it.
    body_.resize(std::min(old_size + kPieceBytes, bytes_max_ + 1));
    size_t written = 0;
    const Decoder::DecodeStatus decode_status =
        decoder_->next(body_.data() + old_size, body_.size() - old_size, written);
    body_.resize(old_size + written);
    if (decode_status == Decoder::DecodeStatus::kEndOfFrame) {
      ++frame_count_;
    }
    if (body_.size() > bytes_max_) {
      failure_ = too_large_error(bytes_max_);
    } else if (frame_count_ > kFramesMax) {
      failure_ = too_many_frames_error();
    } else if (decode_status == Decoder::DecodeStatus::kError) {
      failure_ = Status(Code::kInvalidArgument,
                        "the body is truncated or does not match its Content-Encoding");
    }
    if (!failure_.ok() || decode_status == Decoder::DecodeStatus::kEnd) {
      decoder_ = nullptr;
    }
  }
  return decoder_ == nullptr;
}

Result<std::string> Decompressor::release_body() {
  ASSERT(decoder_ == nullptr);
  if (!failure_.ok()) {
    return failure_;
  }
  return std::move(body_);
}

Result<std::string> decompress_body(ContentEncoding encoding, std::string_view compressed,
                                    size_t bytes_max) {
  Decompressor decompressor(encoding, compressed, bytes_max);
  while (!decompressor.step()) {
  }
  return decompressor.release_body();
}

StaticBody::StaticBody(std::string bytes) {
  for (const ContentEncoding encoding : {ContentEncoding::kGzip, ContentEncoding::kZstd}) {
    std::string compressed;
    if (compress_body(encoding, bytes, compressed)) {
      bodies_[encoding] = std::move(compressed);
    }
  }
  bodies_[ContentEncoding::kIdentity] = std::move(bytes);
}

void StaticBody::copy_to(Response& response, const Request& request) const {
  auto body = bodies_.find(negotiate_encoding(request.header("Accept-Encoding").value_or("")));
  if (body == bodies_.end()) {
    body = bodies_.find(ContentEncoding::kIdentity);
  }
  if (body->first != ContentEncoding::kIdentity) {
    response.headers.emplace_back("Content-Encoding", name_of(body->first));
  }
  response.is_encoded = true;
  response.body = body->second;
}

}  // namespace quorate::http
