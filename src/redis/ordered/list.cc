// SPDX-License-Identifier: Apache-2.0
#include "redis/ordered/list.h"

#include <algorithm>
#include <optional>
#include <utility>

#include "base/limits.h"
#include "redis/compact.h"

namespace quorate::redis::ordered {
namespace {

// The limits of a block of elements. The first and the last block are stored in the key's own
// value, which each push and pop rewrites, so blocks must be small.
constexpr size_t kBlockBytesMax = 512;
constexpr uint64_t kBlockCountMax = 128;
// The stored blocks of a list are ordered by a 96-bit sort key, their position. A new list starts
// in the middle of that range, so that it can grow in both directions. Positions advance by
// kPositionStride per element, which leaves room for insertions, and allows 2^63 pushes at either
// end.
constexpr List::Position kFirstPosition = List::Position{1} << 95;
constexpr List::Position kPositionStride = List::Position{1} << 32;

// Returns an upper bound on the encoded size of an element, including its length prefix. The bound
// only holds for elements that are small enough to share a block with others.
size_t size_in_block(std::string_view element) {
  return element.size() + (element.size() < 0x40 ? 1 : 2);
}

std::string row_name_of(List::Position position) {
  std::string name;
  append_big_endian(static_cast<uint64_t>(position / kPositionStride), name);
  append_big_endian(static_cast<uint32_t>(position), name, sizeof(uint32_t));
  return name;
}

List::Position position_of(const CollectionRows::Cursor& row) {
  return read_big_endian(row.name()) * kPositionStride +
         read_big_endian(row.name().substr(sizeof(uint64_t)), sizeof(uint32_t));
}

uint64_t count_of(const CollectionRows::Cursor& row) {
  return static_cast<uint8_t>(row.name().back());
}

std::string encode_block(std::span<const std::string_view> elements) {
  std::string bytes;
  bytes.reserve(kBlockBytesMax);
  for (const std::string_view element : elements) {
    compact::append(bytes, element);
  }
  return bytes;
}

void require_element_size(std::string_view element) {
  Call::require(element.size() <= limits::kValueBytesMax, "TOOLARGE an element has at most 8 MiB");
}

}  // namespace

// A cursor over the non-empty blocks of a list, in either direction. It hides where a block is
// stored: the first and the last block are in the key's own value, and each block between them is a
// separate table record (a row).
class List::BlockCursor {
 public:
  // Starts at the end `from` of the list, and moves towards the other end.
  BlockCursor(List& list, SequenceSide from) : list_(list), from_(from), end_(from) {
    if (count() == 0) {
      next();
    }
  }
  // Starts at the block in `row`, and moves towards the tail of the list.
  BlockCursor(List& list, CollectionRows::Cursor row) : list_(list), row_(std::move(row)) {}
  // Visits only the list's last block.
  explicit BlockCursor(List& list) : list_(list), end_(SequenceSide::kLast) {}

  [[nodiscard]] bool valid() const { return end_.has_value() || row_.has_value(); }
  // For a valid cursor, exactly one of these is set: end() at the list's first or last block, and
  // row() at any block between them.
  [[nodiscard]] const std::optional<SequenceSide>& end() const { return end_; }
  [[nodiscard]] const std::optional<CollectionRows::Cursor>& row() const { return row_; }

  [[nodiscard]] uint64_t count() const {
    if (end_.has_value()) {
      return list_.block_at(*end_).count;
    }
    return count_of(*row_);
  }
  // Returns views of the current block's elements. They are valid until the list changes or another
  // block is decoded.
  [[nodiscard]] Elements elements() const {
    ASSERT(valid(), "the list's length must equal the number of elements in its blocks");
    list_.call().maybe_yield(1 + count() / 2);
    if (end_.has_value()) {
      return list_.decode_block(list_.block_at(*end_).bytes, count());
    }
    if (count() == 1) {
      return Elements{row_->value()};
    }
    return list_.decode_block(row_->value(), count());
  }

  void next() {
    const bool was_last = end_ == opposite(from_);
    if (row_.has_value()) {
      advance_cursor(*row_, from_);
    } else if (!was_last && list_.inner_element_count() > 0) {
      row_ = cursor_at_side(list_.rows_, from_);
    }
    end_.reset();
    if (!row_.has_value() || !row_->valid()) {
      row_.reset();
      if (!was_last && list_.block_at(opposite(from_)).count > 0) {
        end_ = opposite(from_);
      }
    }
  }

 private:
  static SequenceSide opposite(SequenceSide end) {
    return end == SequenceSide::kFirst ? SequenceSide::kLast : SequenceSide::kFirst;
  }

  List& list_;
  SequenceSide from_ = SequenceSide::kFirst;
  std::optional<SequenceSide> end_;
  std::optional<CollectionRows::Cursor> row_;
};

List::List(Call& call, std::string_view key, OpenMode mode)
    : Collection(call, key, Type::kList, mode) {
  if (found()) {
    Reader reader(header_payload);
    const uint64_t first = reader.varint();
    is_evenly_spaced_ = first % 2 == 0;
    end_blocks_[0] = {first / 2, std::string(reader.bytes())};
    end_blocks_[1] = {reader.varint(), std::string(reader.rest())};
  }
}

void List::encode_header_payload() {
  is_evenly_spaced_ = is_evenly_spaced_ || inner_element_count() == 0;
  header_payload.clear();
  Writer writer(header_payload);
  writer.varint(end_blocks_[0].count * 2 + (is_evenly_spaced_ ? 0 : 1));
  writer.bytes(end_blocks_[0].bytes);
  writer.varint(end_blocks_[1].count);
  writer.raw(end_blocks_[1].bytes);
}

List::Elements List::decode_block(std::string_view bytes, uint64_t element_count) {
  constexpr size_t kDigitsMax = 20;
  Elements decoded(std::min(element_count, kBlockCountMax));
  digits_.clear();
  compact::MemberIterator at(bytes, 0);
  for (std::string_view& element : decoded) {
    element = at.next() ? at.member() : std::string_view();
    if (at.is_integer()) {
      digits_.reserve(decoded.size() * kDigitsMax);  // so that earlier views stay valid
      const size_t offset = digits_.size();
      element = std::string_view(digits_.append(element)).substr(offset);
    }
  }
  return decoded;
}

// ---- the ends -----------------------------------------------------------------------------------

void List::push(SequenceSide end, std::string_view element) {
  require_element_size(element);
  append(end, element);
  ++count;
}

void List::append(SequenceSide end, std::string_view element) {
  call().maybe_yield(2);
  EndBlock& block = block_at(end);
  const size_t size = size_in_block(element);
  if (block.count == kBlockCountMax ||
      (block.count > 0 && block.bytes.size() + size > kBlockBytesMax)) {
    std::string_view value = block.bytes;
    if (block.count == 1) {
      value = decode_block(block.bytes, 1).front();
    }
    append_row(end, block.count, value);
    block.count = 0;
    block.bytes.clear();
  }
  if (size > kBlockBytesMax) {
    return append_row(end, 1, element);
  }
  if (end == SequenceSide::kFirst) {
    std::string bytes;
    bytes.reserve(size + block.bytes.size());
    compact::append(bytes, element);
    block.bytes = std::move(bytes.append(block.bytes));
  } else {
    compact::append(block.bytes, element);
  }
  ++block.count;
}

void List::append_row(SequenceSide end, uint64_t element_count, std::string_view value) {
  const CollectionRows::Cursor end_row = cursor_at_side(rows_, end);
  Position position = kFirstPosition;
  if (end_row.valid() && end == SequenceSide::kFirst) {
    position = position_of(end_row) - kPositionStride * element_count;
  } else if (end_row.valid()) {
    position = position_of(end_row) + kPositionStride * count_of(end_row);
  }
  rows_.put(row_name_of(position) + static_cast<char>(element_count), value);
}

void List::write_row(Position position, const Elements& elements) {
  const std::string name = row_name_of(position) + static_cast<char>(elements.size());
  if (elements.size() == 1) {
    rows_.put(name, elements.front());
  } else {
    rows_.put(name, encode_block(elements));
  }
}

// Pops up to `max` elements. If the pop reaches an inner block, which has its own table record (a
// row), it erases the row and makes the leftover elements the list's first or last block. Shrinking
// the row in place would break the regular spacing of rows, which lets LINDEX find an element with
// one seek (see list.h).
void List::pop(SequenceSide end, uint64_t max, const Visit& visit) {
  while (max > 0 && count > 0) {
    const BlockCursor block(*this, end);
    if (max == 1 && block.end().has_value()) {
      return pop_from_end_block(block_at(*block.end()), end, visit);
    }
    const Elements elements = block.elements();
    const size_t popped = std::min<size_t>(max, elements.size());
    for (size_t i = 0; i < popped; ++i) {
      visit(elements[end == SequenceSide::kFirst ? i : elements.size() - 1 - i]);
    }
    const auto rest = std::span(elements).subspan(end == SequenceSide::kFirst ? popped : 0,
                                                  elements.size() - popped);
    block_at(block.end().value_or(end)) = {rest.size(), encode_block(rest)};
    if (block.row().has_value()) {
      rows_.erase(block.row()->name());
    }
    count -= popped;
    max -= popped;
  }
}

void List::trim(SequenceSide end, uint64_t remove_count) {
  ASSERT(remove_count < count);
  const uint64_t kept = count - remove_count;
  if (remove_count > block_at(end).count + kBlockCountMax) {
    count -= std::exchange(block_at(end), {}).count;
    std::string first_row;
    if (end == SequenceSide::kLast && kept > end_blocks_[0].count) {
      uint64_t last_kept = kept - 1;
      first_row = row_name_of(position_of(*seek(last_kept).row()) + 1);
    }
    rows_.erase_filtered(first_row, [&](std::string_view name, std::string_view) {
      const auto elements = static_cast<uint8_t>(name.back());
      if (count - elements < kept) {
        return CollectionRows::FilterDecision::kStop;
      }
      count -= elements;
      return CollectionRows::FilterDecision::kErase;
    });
  }
  pop(end, count - kept, [](std::string_view) {});
}

// Pops one element from the first or last block by editing its encoded bytes in place. This is the
// fast path for the usual pop of a job queue.
void List::pop_from_end_block(EndBlock& block, SequenceSide end, const Visit& visit) {
  call().maybe_yield(1 + block.count / 2);
  compact::MemberIterator at(block.bytes, 0);
  for (uint64_t steps = end == SequenceSide::kLast ? block.count : 1; steps > 0; --steps) {
    (void)at.next();
  }
  visit(at.member());
  block.bytes.erase(at.offset(), at.size());
  --block.count;
  --count;
}

// ---- reading ------------------------------------------------------------------------------------

List::BlockCursor List::seek(uint64_t& index) {
  if (index < end_blocks_[0].count) {
    return {*this, SequenceSide::kFirst};
  }
  index -= end_blocks_[0].count;
  const uint64_t total = inner_element_count();
  if (index >= total) {
    index -= total;
    return BlockCursor(*this);
  }
  if (is_evenly_spaced_) {
    const Position position = position_of(rows_.first()) + kPositionStride * index;
    CollectionRows::Cursor row = rows_.before(row_name_of(position + 1));
    index = static_cast<uint64_t>((position - position_of(row)) / kPositionStride);
    return {*this, std::move(row)};
  }
  const SequenceSide from = index < total / 2 ? SequenceSide::kFirst : SequenceSide::kLast;
  uint64_t distance = from == SequenceSide::kFirst ? index : total - 1 - index;
  CollectionRows::Cursor row = cursor_at_side(rows_, from);
  for (; distance >= count_of(row); advance_cursor(row, from)) {
    distance -= count_of(row);
  }
  index = from == SequenceSide::kFirst ? distance : count_of(row) - 1 - distance;
  return {*this, std::move(row)};
}

void List::for_each(ElementRange span, const Visit& visit) {
  if (span.count == 0) {
    return;
  }
  ASSERT(span.skip + span.count <= count);
  for (BlockCursor block = seek(span.skip);; block.next()) {
    const Elements elements = block.elements();
    for (size_t at = std::exchange(span.skip, 0); at < elements.size(); ++at) {
      visit(elements[at]);
      if (--span.count == 0) {
        return;
      }
    }
  }
}

void List::search(SequenceSide from, const std::function<bool(std::string_view)>& should_stop) {
  for (BlockCursor block(*this, from); block.valid(); block.next()) {
    const Elements elements = block.elements();
    if (from == SequenceSide::kFirst
            ? std::ranges::any_of(elements, std::cref(should_stop))
            : std::any_of(elements.rbegin(), elements.rend(), std::cref(should_stop))) {
      return;
    }
  }
}

// ---- changes in the middle ----------------------------------------------------------------------

void List::set(uint64_t index, std::string_view element) {
  ASSERT(index < count);
  require_element_size(element);
  const BlockCursor block = seek(index);
  Elements elements = block.elements();
  elements[index] = element;
  replace(block, elements);
}

void List::insert(uint64_t index, std::string_view element) {
  ASSERT(index <= count);
  if (index == count) {
    return push(SequenceSide::kLast, element);
  }
  require_element_size(element);
  const BlockCursor block = seek(index);
  Elements elements = block.elements();
  elements.insert(elements.begin() + static_cast<ptrdiff_t>(index), element);
  replace(block, elements);
  ++count;
}

uint64_t List::erase(SequenceSide from, uint64_t max, std::string_view element) {
  uint64_t erased = 0;
  for (BlockCursor block(*this, from); block.valid() && erased < max; block.next()) {
    Elements elements = block.elements();
    const size_t size = elements.size();
    if (from == SequenceSide::kLast) {
      std::ranges::reverse(elements);
    }
    Elements kept;
    for (const std::string_view candidate : elements) {
      if (erased < max && candidate == element) {
        ++erased;
      } else {
        kept.push_back(candidate);
      }
    }
    if (kept.size() < size) {
      if (from == SequenceSide::kLast) {
        std::ranges::reverse(kept);
      }
      replace(block, kept);
      count -= size - kept.size();
    }
  }
  return erased;
}

// Replaces the elements of a block. If they no longer fit, the block is split.
void List::replace(const BlockCursor& block, const Elements& elements) {
  // Copy the elements first, because they may point into the block that is about to be changed.
  const std::vector<std::string> copies(elements.begin(), elements.end());
  if (const std::optional<SequenceSide> end = block.end()) {
    block_at(*end) = {};
    for (size_t i = 0; i < copies.size(); ++i) {
      append(*end, copies[end == SequenceSide::kLast ? i : copies.size() - 1 - i]);
    }
    return;
  }
  size_t bytes = 0;
  for (const std::string& element : copies) {
    bytes += size_in_block(element);
  }
  call().maybe_yield(copies.size() + bytes / 256);
  const bool fits =
      copies.size() <= 1 || (bytes <= kBlockBytesMax && copies.size() <= kBlockCountMax);
  is_evenly_spaced_ = is_evenly_spaced_ && fits && copies.size() == block.count();
  Position position = position_of(*block.row());
  rows_.erase(block.row()->name());
  // In a split, each new block gets at most two thirds of the elements' bytes. That leaves room, so
  // that the next insertion does not cause another split.
  const size_t part_bytes_max = fits ? SIZE_MAX : std::min(bytes * 2 / 3, kBlockBytesMax);
  Elements part;
  size_t part_bytes = 0;
  for (const std::string& element : copies) {
    part_bytes += size_in_block(element);
    if (!part.empty() && (part_bytes > part_bytes_max || part.size() == kBlockCountMax)) {
      write_row(position, std::exchange(part, {}));
      position = allocate_position_after(position);
      part_bytes = size_in_block(element);
    }
    part.push_back(element);
  }
  if (!part.empty()) {
    write_row(position, part);
  }
}

// The inner blocks of a list are stored as rows, sorted by a numeric position. To insert a block,
// this function returns an unused position between `position` and the next row. If no position is
// free there, the next n rows are moved apart evenly, where n is the smallest count that yields
// gaps larger than n. This choice keeps the amortized cost low (Dietz and Sleator, "Two algorithms
// for maintaining order in a list").
List::Position List::allocate_position_after(Position position) {
  std::vector<std::pair<std::string, std::string>> rows_to_move;
  Position gap = kPositionStride;  // used if the loop reaches the end of the list
  for (CollectionRows::Cursor row = rows_.at_or_after(row_name_of(position + 1)); row.valid();
       row.next()) {
    const Position even_gap = (position_of(row) - position) / (rows_to_move.size() + 2);
    if (even_gap > rows_to_move.size()) {
      gap = even_gap;
      break;
    }
    call().charge_memory(row.value().size() + 64);
    rows_to_move.emplace_back(row.name(), row.value());
  }
  for (const auto& [name, value] : rows_to_move) {
    rows_.erase(name);
  }
  Position next = position + gap;
  for (const auto& [name, value] : rows_to_move) {
    rows_.put(row_name_of(next += gap) + name.back(), value);
  }
  return position + gap;
}

}  // namespace quorate::redis::ordered
