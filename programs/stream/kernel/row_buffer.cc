// SPDX-License-Identifier: Apache-2.0
// An incremental snapshot of RowBuffer records the changes since the previous snapshot: first the
// remove() calls, then any new rows. Each remove() call is stored as the number of removed rows,
// followed by their delta-encoded indexes.
#include <algorithm>
#include <utility>

#include "base/codec.h"
#include "programs/stream/kernel/batch.h"
#include "programs/stream/kernel/guarded.h"
#include "programs/stream/kernel/program_body.h"
#include "programs/stream/kernel/row_serialization.h"
#include "programs/stream/kernel/state.h"

namespace quorate::stream::kernel {
namespace {

using duckdb::ColumnDataCollection;

constexpr uint64_t kRemovedPosition = UINT64_MAX;

// Returns a copy of the rows from index `first` on.
duckdb::unique_ptr<ColumnDataCollection> rows_from(const ColumnDataCollection& rows,
                                                   uint64_t first) {
  auto result =
      duckdb::make_uniq<ColumnDataCollection>(duckdb::Allocator::DefaultAllocator(), rows.Types());
  duckdb::DataChunk chunk;
  rows.InitializeScanChunk(chunk);
  duckdb::idx_t index = rows.ChunkCount();
  // Search backwards for the chunk that contains row `first`, because it is usually near the end.
  for (uint64_t begin = rows.Count(); begin > first;) {
    rows.FetchChunk(--index, chunk);
    begin -= chunk.size();
    if (begin < first) {
      Batch batch(chunk);
      slice(batch, first - begin, chunk.size(), [&](Batch& part) { result->Append(part.chunk()); });
      ++index;
      break;
    }
  }
  for (; index < rows.ChunkCount(); ++index) {
    rows.FetchChunk(index, chunk);
    result->Append(chunk);
  }
  return result;
}

void write_removals(const std::vector<std::vector<uint64_t>>& removals, Writer& writer) {
  writer.varint(removals.size());
  for (const std::vector<uint64_t>& positions : removals) {
    writer.varint(positions.size());
    uint64_t previous = 0;
    for (const uint64_t number : positions) {
      writer.varint(number - previous);
      previous = number;
    }
  }
}

// Replays one RowBuffer::remove() call from an incremental snapshot. `positions` lists the restored
// rows that still exist. Reads the positions of the removed rows, and erases them from `positions`.
void apply_removal(Reader& reader, std::vector<uint64_t>& positions) {
  uint64_t position = 0;
  for (uint64_t left = reader.count(1); left > 0; --left) {
    position += reader.varint();
    if (position >= positions.size()) {
      reader.fail();
      return;
    }
    positions[position] = kRemovedPosition;
  }
  std::erase(positions, kRemovedPosition);
}

}  // namespace

RowBuffer::RowBuffer(duckdb::ClientContext& context, std::unique_ptr<ColumnDataCollection> rows)
    : context_(&context), rows_(std::move(rows)) {}
RowBuffer::~RowBuffer() = default;
RowBuffer::RowBuffer(RowBuffer&&) noexcept = default;
RowBuffer& RowBuffer::operator=(RowBuffer&&) noexcept = default;

size_t RowBuffer::count() const { return rows_->Count(); }

size_t RowBuffer::bytes() const { return rows_->SizeInBytes(); }

Status RowBuffer::push(Batch& batch) {
  return catch_as_status([&] { rows_->Append(batch.chunk()); });
}

Status RowBuffer::for_each(const BatchVisitor& visit) const {
  Status result;
  const Status scan_status = catch_as_status([&] {
    duckdb::ColumnDataScanState state;
    rows_->InitializeScan(state);
    duckdb::DataChunk chunk;
    rows_->InitializeScanChunk(state, chunk);
    while (result.ok() && rows_->Scan(state, chunk)) {
      Batch batch(chunk);
      result = visit(batch);
    }
  });
  if (!result.ok()) {
    return result;
  }
  return scan_status;
}

void RowBuffer::clear() {
  rows_->Reset();
  needs_full_snapshot_ = true;
  saved_rows_ = 0;
  removals_.clear();
}

Status RowBuffer::remove(const RowSelector& selector, RowBuffer& removed) {
  auto rest = std::make_unique<ColumnDataCollection>(*context_, rows_->Types());
  // Snapshots are incremental, so the next one must record the removal of rows that were already
  // saved. These are the indexes of those rows.
  std::vector<uint64_t> saved_positions;
  uint64_t first = 0;
  RETURN_IF_ERROR(for_each([&](Batch& batch) {
    std::vector<uint32_t> rows = selector(batch);
    std::vector<uint32_t> remaining;
    auto next = rows.begin();
    for (uint32_t row = 0; row < batch.rows(); ++row) {
      if (next == rows.end() || *next != row) {
        remaining.push_back(row);
        continue;
      }
      ++next;
      if (first + row < saved_rows_) {
        saved_positions.push_back(first + row);
      }
    }
    first += batch.rows();
    Status status;
    kernel::select_rows(batch, std::move(rows),
                        [&](Batch& subset) { status = removed.push(subset); });
    kernel::select_rows(batch, std::move(remaining),
                        [&](Batch& subset) { rest->Append(subset.chunk()); });
    return status;
  }));
  rows_ = std::move(rest);
  saved_rows_ -= saved_positions.size();
  if (!saved_positions.empty()) {
    removals_.push_back(std::move(saved_positions));
  }
  return Status::success();
}

// Copies the rows that the snapshot must contain, so that another thread can serialize them later.
Result<SnapshotSerializer> RowBuffer::snapshot(SnapshotScope scope) {
  const bool is_full = scope == SnapshotScope::kAll || needs_full_snapshot_;
  const uint64_t first = is_full ? 0 : saved_rows_;
  std::shared_ptr<const ColumnDataCollection> rows;
  if (scope != SnapshotScope::kNothing && count() > first) {
    RETURN_IF_ERROR(catch_as_status([&] { rows.reset(rows_from(*rows_, first).release()); }));
  }
  auto removals = std::exchange(removals_, {});
  needs_full_snapshot_ = false;
  saved_rows_ = count();
  if (scope == SnapshotScope::kNothing) {
    return SnapshotSerializer([] { return Result<std::string>(std::string()); });
  }
  if (is_full) {
    removals.clear();
  }
  return SnapshotSerializer(
      [is_full, removals = std::move(removals), rows]() -> Result<std::string> {
        std::string bytes;
        Writer writer(bytes);
        writer.boolean(is_full);
        write_removals(removals, writer);
        RETURN_IF_ERROR(catch_as_status([&] {
          if (rows != nullptr) {
            write_rows({rows.get()}, bytes);
          }
        }));
        return bytes;
      });
}

Status RowBuffer::import(const SnapshotChain& chain, const RowConversion* conversion) {
  if (conversion != nullptr) {
    RowBuffer saved(*context_, std::make_unique<ColumnDataCollection>(
                                   *context_, conversion->saved_codec.body().types));
    RETURN_IF_ERROR(saved.import(chain));
    return saved.for_each([&](Batch& rows) {
      return conversion->chain.push(rows, [this](Batch& converted) { return push(converted); });
    });
  }
  return catch_as_status([&] {
    std::vector<duckdb::unique_ptr<ColumnDataCollection>> parts;
    std::vector<uint64_t> positions;  // the surviving rows, numbered across all parts
    uint64_t count = 0;
    for (const std::string_view snapshot_bytes : chain) {
      Reader reader(snapshot_bytes);
      if (reader.boolean()) {
        parts.clear();
        positions.clear();
        count = 0;
      }
      for (uint64_t left = reader.count(1); left > 0; --left) {
        apply_removal(reader, positions);
      }
      if (!reader.ok()) {
        throw duckdb::InvalidInputException("the state of a query is damaged");
      }
      if (reader.remaining() > 0) {
        parts.push_back(read_rows(reader.rest(), rows_->Types()));
        for (uint64_t left = parts.back()->Count(); left > 0; --left) {
          positions.push_back(count++);
        }
      }
    }
    auto next = positions.begin();
    uint64_t first = 0;
    for (const auto& part : parts) {
      for (duckdb::DataChunk& chunk : part->Chunks()) {
        std::vector<uint32_t> rows;
        for (; next != positions.end() && *next < first + chunk.size(); ++next) {
          rows.push_back(static_cast<uint32_t>(*next - first));
        }
        first += chunk.size();
        select_rows(Batch(chunk), std::move(rows),
                    [&](Batch& subset) { rows_->Append(subset.chunk()); });
      }
    }
  });
}

}  // namespace quorate::stream::kernel
