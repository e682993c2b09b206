// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/kernel/batch.h"

#include <algorithm>
#include <functional>
#include <map>

#include "programs/stream/kernel/duckdb.h"

namespace quorate::stream::kernel {

size_t Batch::rows() const { return chunk_.size(); }

size_t Batch::columns() const { return chunk_.ColumnCount(); }

std::vector<Time> Batch::times(size_t column) const {
  duckdb::UnifiedVectorFormat format;
  chunk_.data[column].ToUnifiedFormat(format);
  const auto* values = duckdb::UnifiedVectorFormat::GetData<duckdb::timestamp_t>(format);
  std::vector<Time> times(chunk_.size());
  for (size_t row = 0; row < times.size(); ++row) {
    const auto index = format.sel->get_index(row);
    const bool is_time = format.validity.RowIsValid(index) && values[index].IsFinite();
    times[row] = is_time ? values[index].value : kBeginOfTime;
  }
  return times;
}

void Batch::split(size_t column, const std::function<void(Time, Batch&)>& visit) const {
  const std::vector<Time> times = this->times(column);
  if (std::adjacent_find(times.begin(), times.end(), std::not_equal_to<>()) == times.end()) {
    if (!times.empty()) {
      Batch whole(chunk_);
      visit(times.front(), whole);
    }
    return;
  }
  std::map<Time, std::vector<duckdb::sel_t>> rows_by_time;
  for (size_t row = 0; row < times.size(); ++row) {
    rows_by_time[times[row]].push_back(static_cast<duckdb::sel_t>(row));
  }
  for (auto& [time, rows] : rows_by_time) {
    duckdb::DataChunk part;
    part.InitializeEmpty(chunk_.GetTypes());
    part.Slice(chunk_, duckdb::SelectionVector(rows.data(), rows.size()), rows.size());
    Batch batch(part);
    visit(time, batch);
  }
}

void Batch::each_text(size_t column, const std::function<void(std::string_view)>& visit) const {
  duckdb::UnifiedVectorFormat format;
  chunk_.data[column].ToUnifiedFormat(format);
  const auto* values = duckdb::UnifiedVectorFormat::GetData<duckdb::string_t>(format);
  for (size_t row = 0; row < chunk_.size(); ++row) {
    const auto index = format.sel->get_index(row);
    if (format.validity.RowIsValid(index)) {
      visit({values[index].GetData(), values[index].GetSize()});
    } else {
      visit({});
    }
  }
}

}  // namespace quorate::stream::kernel
