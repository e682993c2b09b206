// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/connectors/table_sink.h"

#include <algorithm>
#include <chrono>
#include <set>
#include <string>
#include <tuple>
#include <utility>

#include "base/format.h"
#include "programs/stream/connectors/names.h"

namespace quorate::stream {
namespace {

using Clock = std::chrono::steady_clock;

constexpr auto kPreviewIntervalMin = std::chrono::milliseconds(200);
// A preview redraws the rows that may still change. This is the pause between two previews, as a
// multiple of the time that the last one took to compute. Previews thus use at most a fifth of the
// job's time.
constexpr int kPreviewPauseFactor = 4;
constexpr size_t kPreviewRowsMax = 20;
constexpr size_t kCellBytesMax = 40;

using Row = std::vector<std::string>;

// Compares cells by their count of leading digits first, so that "9" sorts before "10".
struct NaturalCellOrder {
  bool operator()(const Row& row, const Row& other) const {
    return std::lexicographical_compare(
        row.begin(), row.end(), other.begin(), other.end(),
        [](const auto& left, const auto& right) {
          return std::tuple(integer_digits(left), std::string_view(left)) <
                 std::tuple(integer_digits(right), std::string_view(right));
        });
  }
  static size_t integer_digits(const std::string& text) {
    return std::min(text.find_first_not_of("0123456789"), text.size());
  }
};

class TextTableSink final : public Sink {
 public:
  TextTableSink(kernel::FilterProjectChain formatter, Row names, WriteTextCallback write,
                bool is_updating)
      : formatter_(std::move(formatter)),
        column_names_(std::move(names)),
        write_(std::move(write)),
        is_updating_(is_updating) {
    widen_columns(column_names_);
  }

  Status push(size_t, Batch& batch) override {
    return formatter_.push(batch, [this](Batch& rows) {
      add(rows);
      return Status::success();
    });
  }

  Status finish() override {
    if (is_updating_) {
      final_rows_.assign(current_rows_.begin(), current_rows_.end());
      preview_.clear();
      has_new_preview_ = true;
      has_changed_ = false;
    }
    return flush();
  }

  Status flush() override {
    if (std::exchange(has_changed_, false)) {
      const auto shown = static_cast<ptrdiff_t>(std::min(current_rows_.size(), kPreviewRowsMax));
      preview_.assign(current_rows_.begin(), std::next(current_rows_.begin(), shown));
      has_new_preview_ = true;
    }
    if (final_rows_.empty() && !has_new_preview_) {
      return Status::success();
    }
    std::string text;
    if (preview_lines_ > 0) {  // move the cursor up and erase the last preview
      text += "\x1b[" + std::to_string(preview_lines_) + "A\x1b[J";
    }
    if (!final_rows_.empty() && !has_header_) {
      text += format_line(column_names_);
      has_header_ = true;
    }
    for (const Row& row : final_rows_) {
      text += format_line(row);
    }
    preview_lines_ = preview_.empty() ? 0 : preview_.size() + 1;
    if (preview_lines_ > 0) {
      text += format_line(column_names_);
    }
    for (const Row& row : preview_) {
      text += format_line(row);
    }
    final_rows_.clear();
    has_new_preview_ = false;
    return write_(text);
  }

  bool wants_preview() override { return Clock::now() >= next_preview_; }

  void begin_preview() override {
    preview_started_at_ = Clock::now();
    preview_.clear();
    in_preview_ = true;
  }

  void end_preview() override {
    const auto end = Clock::now();
    in_preview_ = false;
    has_new_preview_ = true;
    next_preview_ =
        end + std::max<Clock::duration>(kPreviewIntervalMin,
                                        kPreviewPauseFactor * (end - preview_started_at_));
  }

 private:
  void add(Batch& texts) {
    std::vector<Row> rows(texts.rows(), Row(column_names_.size()));
    for (size_t column = 0; column < column_names_.size(); ++column) {
      size_t row = 0;
      texts.for_each_text(column, [&](std::string_view text) {
        rows[row++][column] = text.substr(0, kCellBytesMax);
      });
    }
    if (is_updating_) {
      return apply_changes(rows, kernel::bool_column_values(texts, column_names_.size()));
    }
    for (Row& row : rows) {
      if (in_preview_ && preview_.size() == kPreviewRowsMax) {
        return;
      }
      widen_columns(row);
      (in_preview_ ? preview_ : final_rows_).push_back(std::move(row));
    }
    if (!in_preview_) {
      preview_.clear();  // final rows replace the preview
    }
  }

  void apply_changes(std::vector<Row>& rows, const std::vector<bool>& retractions) {
    for (size_t row = 0; row < rows.size(); ++row) {
      widen_columns(rows[row]);
      if (!retractions[row]) {
        current_rows_.insert(std::move(rows[row]));
      } else if (const auto found = current_rows_.find(rows[row]); found != current_rows_.end()) {
        current_rows_.erase(found);
      }
    }
    has_changed_ = true;
  }

  void widen_columns(const Row& row) {
    widths_.resize(column_names_.size());
    for (size_t column = 0; column < row.size(); ++column) {
      widths_[column] = std::max(widths_[column], row[column].size());
    }
  }

  [[nodiscard]] std::string format_line(const Row& row) const {
    std::string text;
    for (size_t column = 0; column < row.size(); ++column) {
      text += row[column] + std::string(widths_[column] - row[column].size() + 2, ' ');
    }
    text.erase(text.find_last_not_of(' ') + 1);
    return text + "\n";
  }

  const kernel::FilterProjectChain formatter_;
  const Row column_names_;
  const WriteTextCallback write_;
  const bool is_updating_;
  // The rows of an updating result, shown as a preview.
  std::multiset<Row, NaturalCellOrder> current_rows_;
  bool has_changed_ = false;
  std::vector<size_t> widths_;
  std::vector<Row> final_rows_;  // not written yet
  std::vector<Row> preview_;
  size_t preview_lines_ = 0;  // lines of the preview on the terminal
  bool has_header_ = false;
  bool in_preview_ = false;
  bool has_new_preview_ = false;
  Clock::time_point preview_started_at_;
  Clock::time_point next_preview_ = Clock::now() + kPreviewIntervalMin;
};

}  // namespace

Result<std::unique_ptr<Sink>> make_table_sink(kernel::Engine& engine,
                                              const std::vector<kernel::ColumnSpec>& columns,
                                              WriteTextCallback write) {
  // Rename the columns to c0, c1 and so on, because two columns of a query may have the same name.
  std::vector<kernel::ColumnSpec> numbered;
  Row names;
  std::string list;
  for (const kernel::ColumnSpec& column : columns) {
    numbered.push_back({"c" + std::to_string(names.size()), column.type});
    if (column.is_retraction_flag) {
      list += ", " + numbered.back().name;
      break;
    }
    names.push_back(column.name);
    if (!list.empty()) {
      list += ", ";
    }
    list += numbered.back().name + "::VARCHAR";
  }
  auto formatter = engine.compile(numbered, str_format("SELECT {} FROM edge", list));
  RETURN_IF_ERROR(formatter);
  return std::unique_ptr<Sink>(std::make_unique<TextTableSink>(std::move(*formatter),
                                                               std::move(names), std::move(write),
                                                               columns.back().is_retraction_flag));
}

}  // namespace quorate::stream
