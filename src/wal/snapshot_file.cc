// SPDX-License-Identifier: Apache-2.0
#include "wal/snapshot_file.h"

#include <algorithm>
#include <cstring>
#include <utility>

#include "base/codec.h"
#include "base/crc.h"
#include "base/limits.h"
#include "base/mutant.h"

namespace quorate::wal {
namespace {

constexpr std::string_view kSnapshotMagic = "qSh\x01";
constexpr std::string_view kFootMagic = "qSf\x01";
constexpr uint32_t kSnapshotVersion = 1;
// How many blocks one read of the file takes.
constexpr uint64_t kBlocksAtOnce = 16;

Status damaged(const char* what) {
  return {Code::kCorrupted, std::string("a snapshot's ") + what + " cannot be read"};
}

// With its number in the checksum, an intact block is still refused at the wrong place.
uint32_t block_seed(uint64_t block, uint32_t seed) {
  char bytes[8];
  std::memcpy(bytes, &block, sizeof(bytes));
  return crc32c(std::string_view(bytes, sizeof(bytes)), seed);
}

// Exactly this many bytes, or an error. What the disk says of itself is passed on: that bytes could
// not be read now does not tell that they are damaged.
Status read_exactly(env::File& file, uint64_t at, std::span<char> out, const char* what) {
  const auto got = file.read(at, out);
  RETURN_IF_ERROR(got);
  return *got == out.size() ? Status::success() : damaged(what);
}

Result<uint32_t> read_foot(env::File& file, SnapshotInfo& info) {
  const auto size = file.size();
  RETURN_IF_ERROR(size);
  std::string bytes(kSnapshotFootBytes, '\0');
  if (*size < kSnapshotHeadBytes + kSnapshotFootBytes) {
    return damaged("foot");
  }
  RETURN_IF_ERROR(read_exactly(file, *size - kSnapshotFootBytes, bytes, "foot"));
  Reader in(std::string_view(bytes).substr(4));
  const uint32_t crc = in.u32();
  info.bytes = in.u64();
  const uint32_t body_crc = in.u32();
  const SnapshotLayout layout{info.header.size()};
  // `info.bytes` is compared with the size first, so that foot_at() cannot overflow.
  if (bytes.substr(0, 4) != kFootMagic ||
      crc != crc32c(std::string_view(bytes).substr(8), seed_of(info)) || info.bytes > *size ||
      layout.foot_at(info.bytes) + kSnapshotFootBytes != *size) {
    return damaged("foot");
  }
  return body_crc;
}

// Small syncs on the way keep the last one short, so that it does not delay those of the log.
constexpr uint64_t kSyncEachBytes = 512 * 1024;
constexpr size_t kFileBlockBytes = env::File::kBlockBytes;

}  // namespace

uint32_t seed_of(const SnapshotInfo& info) {
  std::string bytes;
  Writer out(bytes);
  out.u32(info.group.value());
  out.u64(info.index.value());
  out.u64(info.term.value());
  return crc32c(bytes);
}

std::string encode_snapshot_head(const SnapshotInfo& info) {
  std::string bytes(kSnapshotMagic);
  Writer out(bytes);
  out.u32(0);
  out.u32(kSnapshotVersion);
  out.u32(static_cast<uint32_t>(info.header.size()));
  out.u32(info.group.value());
  out.u32(0);
  out.u64(info.index.value());
  out.u64(info.term.value());
  out.raw(info.header);
  const uint32_t crc = crc32c(std::string_view(bytes).substr(8));
  std::memcpy(bytes.data() + 4, &crc, sizeof(crc));
  return bytes;
}

void encode_block(std::string_view body, uint64_t block, uint32_t seed, std::string& out) {
  Writer writer(out);
  writer.u32(crc32c(body, block_seed(block, seed)));
  writer.raw(body);
}

bool block_good(std::string_view framed, uint64_t block, uint32_t seed) {
  Reader in(framed);
  const uint32_t crc = in.u32();
  return in.ok() && crc == crc32c(in.rest(), block_seed(block, seed));
}

std::string encode_snapshot_foot(const SnapshotInfo& info, uint32_t body_crc) {
  std::string bytes(kFootMagic);
  Writer out(bytes);
  out.u32(0);
  out.u64(info.bytes);
  out.u32(body_crc);
  out.u32(0);
  out.u64(info.index.value());
  const uint32_t crc = crc32c(std::string_view(bytes).substr(8), seed_of(info));
  std::memcpy(bytes.data() + 4, &crc, sizeof(crc));
  return bytes;
}

Result<SnapshotInfo> read_snapshot_head(env::File& file) {
  std::string bytes(kSnapshotHeadBytes, '\0');
  RETURN_IF_ERROR(read_exactly(file, 0, bytes, "head"));
  Reader in(std::string_view(bytes).substr(4));
  const uint32_t crc = in.u32();
  const uint32_t version = in.u32();
  const uint32_t header_bytes = in.u32();
  SnapshotInfo info;
  info.group = GroupId(in.u32());
  (void)in.u32();
  info.index = Index(in.u64());
  info.term = Term(in.u64());
  // The checksum covers the header, so this length must be bounded before it can be verified.
  if (bytes.substr(0, 4) != kSnapshotMagic || header_bytes > limits::kSnapshotHeaderBytesMax) {
    return damaged("head");
  }
  info.header.resize(header_bytes);
  RETURN_IF_ERROR(read_exactly(file, kSnapshotHeadBytes, info.header, "head"));
  const uint32_t first = crc32c(std::string_view(bytes).substr(8));
  if (crc != crc32c(info.header, first)) {
    return damaged("head");
  }
  // This comes after the checksum, so that damage is not reported as an unknown version.
  if (version != kSnapshotVersion) {
    return Status{Code::kPreconditionFailed,
                  "a snapshot has version " + std::to_string(version) +
                      ", which this release does not know: start the release that wrote it"};
  }
  return info;
}

Result<GoodPart> read_good_part(env::File& file, const SnapshotInfo& info) {
  const auto size = file.size();
  RETURN_IF_ERROR(size);
  const SnapshotLayout layout{info.header.size()};
  const uint32_t seed = seed_of(info);
  GoodPart good;
  std::string framed(kBlockHeadBytes + kBlockBytes, '\0');
  // Only full blocks count: a shorter one may be the last, or may have been cut by the crash.
  for (uint64_t block = 0; layout.block_at(block + 1) <= *size; ++block) {
    const Status status = read_exactly(file, layout.block_at(block), framed, "block");
    if (!status.ok() || !block_good(framed, block, seed)) {
      break;
    }
    good.crc = crc32c(std::string_view(framed).substr(kBlockHeadBytes), good.crc);
    good.bytes += kBlockBytes;
  }
  return good;
}

Result<SnapshotInfo> verify_snapshot(env::File& file) {
  auto info = read_snapshot_head(file);
  RETURN_IF_ERROR(info);
  const auto body_crc = read_foot(file, *info);
  RETURN_IF_ERROR(body_crc);
  uint32_t crc = 0;
  for (uint64_t at = 0; at < info->bytes; at += kBlocksAtOnce * kBlockBytes) {
    const auto piece = read_body(file, *info, at, kBlocksAtOnce * kBlockBytes);
    RETURN_IF_ERROR(piece);
    crc = crc32c(*piece, crc);
  }
  if (crc != *body_crc) {
    return damaged("body");
  }
  info->crc = crc;
  return info;
}

Result<std::string> read_body(env::File& file, const SnapshotInfo& info, uint64_t offset,
                              size_t bytes_max) {
  if (offset >= info.bytes || bytes_max == 0) {
    return std::string();
  }
  const SnapshotLayout layout{info.header.size()};
  const uint32_t seed = seed_of(info);
  const uint64_t end = offset + std::min<uint64_t>(bytes_max, info.bytes - offset);
  std::string out;
  out.reserve(end - offset);
  uint64_t block = offset / kBlockBytes;
  const uint64_t block_end = SnapshotLayout::blocks_of(end);
  while (block < block_end) {
    const uint64_t last = std::min(block + kBlocksAtOnce, block_end);
    const uint64_t body_end = std::min(last * kBlockBytes, info.bytes);
    const uint64_t at = layout.block_at(block);
    std::string framed(layout.foot_at(body_end) - at, '\0');
    RETURN_IF_ERROR(read_exactly(file, at, framed, "body"));
    for (; block < last; ++block) {
      const std::string_view whole = std::string_view(framed).substr(layout.block_at(block) - at,
                                                                     kBlockHeadBytes + kBlockBytes);
      if (!block_good(whole, block, seed)) {
        return damaged("body");
      }
      // A block is verified as a whole, but the caller may want only a part of the first and the
      // last.
      const uint64_t begin = std::max(offset, block * kBlockBytes) - block * kBlockBytes;
      const uint64_t stop = std::min(end - block * kBlockBytes, uint64_t{kBlockBytes});
      out.append(whole.substr(kBlockHeadBytes + begin, stop - begin));
    }
  }
  return out;
}

// ---- writing ------------------------------------------------------------------------------------

Status GrowingSnapshot::resume(const GoodPart& good) {
  bytes_ = good.bytes;
  crc_ = good.crc;
  block_ = good.bytes / kBlockBytes;
  unsynced_ = good.bytes;
  const uint64_t end = SnapshotLayout{info_.header.size()}.block_at(block_);
  RETURN_IF_ERROR(file_->truncate(end));
  // write_aside() takes only whole blocks of the disk. So the bytes of the last, partial one are
  // read back, and written again with those that follow.
  at_ = end - end % kFileBlockBytes;
  pending_.assign(end - at_, '\0');
  const Result<size_t> read = file_->read(at_, pending_);
  RETURN_IF_ERROR(read);
  return *read == pending_.size() ? Status::success()
                                  : Status(Code::kCorrupted, "a part of a snapshot was cut off");
}

void GrowingSnapshot::frame(std::string_view body) {
  crc_ = crc32c(body, crc_);
  bytes_ += body.size();
  while (filling_.size() + body.size() >= kBlockBytes) {
    const size_t take = kBlockBytes - filling_.size();
    filling_.append(body.substr(0, take));
    body.remove_prefix(take);
    end_block();
  }
  filling_.append(body);
}

void GrowingSnapshot::end_block() {
  encode_block(filling_, block_++, seed_, pending_);
  filling_.clear();
}

void GrowingSnapshot::add(std::string_view body, Done done) {
  frame(body);
  // Whole blocks of the disk are written now, and the rest stays pending.
  std::string blocks = std::move(pending_);
  pending_ = blocks.substr(blocks.size() - blocks.size() % kFileBlockBytes);
  blocks.resize(blocks.size() - pending_.size());
  if (rest_ == Rest::kInFile && failed_.ok()) {
    failed_ = file_->write_now(at_ + blocks.size(), pending_);
  }
  unsynced_ += blocks.size();
  const bool syncs = unsynced_ >= kSyncEachBytes;
  unsynced_ = syncs ? 0 : unsynced_;
  write_aside(std::move(blocks), syncs ? env::Sync::kData : env::Sync::kNone, std::move(done));
}

void GrowingSnapshot::finish(Done done) {
  if (!filling_.empty()) {
    end_block();
  }
  info_.bytes = bytes_;
  info_.crc = crc_;
  // The end of the file is no whole block of the disk, so write_aside() only syncs it.
  pending_.append(encode_snapshot_foot(info_, crc_));
  if (failed_.ok()) {
    failed_ = file_->write_now(at_, pending_);
  }
  write_aside({}, MUTANT(snapshot_counts_before_sync) ? env::Sync::kNone : env::Sync::kData,
              std::move(done));
}

void GrowingSnapshot::write_aside(std::string blocks, env::Sync sync, Done done) {
  const uint64_t at = std::exchange(at_, at_ + blocks.size());
  file_->write_aside(at, std::move(blocks), sync,
                     [this, done = std::move(done)](Status status) mutable {
                       if (failed_.ok()) {
                         failed_ = std::move(status);
                       }
                       Done heard = std::move(done);
                       heard(Status(failed_));  // may destroy this
                     });
}

}  // namespace quorate::wal
