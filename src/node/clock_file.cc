// SPDX-License-Identifier: Apache-2.0
#include "node/clock_file.h"

#include <memory>
#include <string>

#include "base/codec.h"
#include "base/crc.h"

namespace quorate::node {
namespace {

constexpr const char* kName = "clock";
constexpr uint32_t kClockMagic = 0x51434c4b;  // "KLCQ"
constexpr size_t kClockBytes = 24;
constexpr Duration kWorthWriting = Duration::millis(100);

std::string encode_clock(uint64_t boot, Duration offset) {
  std::string bytes;
  Writer writer(bytes);
  writer.u32(kClockMagic);
  writer.u64(boot);
  writer.u64(static_cast<uint64_t>(offset.nanos()));
  writer.u32(crc32c(bytes));
  return bytes;
}

}  // namespace

std::optional<Duration> ClockFile::load() {
  const Result<std::unique_ptr<env::File>> file = disk_.open(kName, env::OpenMode::kRead);
  std::string bytes(kClockBytes, '\0');
  if (boot_ == 0 || !file.ok() || !(*file)->read(0, bytes).ok()) {
    return std::nullopt;
  }
  Reader reader(bytes);
  reader.u32();
  const uint64_t boot = reader.u64();
  const Duration offset = Duration::nanos(static_cast<int64_t>(reader.u64()));
  if (boot != boot_ || bytes != encode_clock(boot, offset)) {
    return std::nullopt;
  }
  saved_ = offset;
  return saved_;
}

void ClockFile::save(Duration offset) {
  const Duration moved = saved_.has_value() ? offset - *saved_ : kWorthWriting;
  if (boot_ == 0 || (moved < kWorthWriting && moved > Duration() - kWorthWriting)) {
    return;
  }
  saved_ = offset;
  const Result<std::unique_ptr<env::File>> file = disk_.open(kName, env::OpenMode::kCreate);
  if (file.ok()) {
    (void)(*file)->write_now(0, encode_clock(boot_, offset));
  }
}

}  // namespace quorate::node
