// SPDX-License-Identifier: Apache-2.0
// List: a Redis list, stored as a sequence of blocks with a few elements each. The first and the
// last block are in the key's own value (the head), and each other block is a table record (a row).
// So a push or pop rarely touches a row, and a short list has no rows at all.
//
// The rows are sorted by a number, their position. Normally the distance from one row's position to
// the next is kPositionStride times the number of elements in the row. Such a list is "regular": a
// position can be computed from a list index, so any element is found with one seek. Inserting into
// or removing from a row makes the list "irregular" until it has no rows left. An index is then
// found by adding up the element counts of the rows.
//
//   in the head   (element count of the first block * 2, plus 1 if irregular) varint,
//                 the first block with a length prefix,
//                 element count of the last block varint, the last block
//   row name      `p`, position u96, element count u8
//   row value     the block
//
// The elements of a block are encoded as in redis/compact.h, so a small integer takes few bytes. A
// row with a single element stores it without that encoding. A block with several elements has at
// most kBlockCountMax elements and kBlockBytesMax bytes. A larger element gets a row of its own.
#pragma once

#include <array>
#include <cstdint>
#include <functional>
#include <string>
#include <string_view>
#include <vector>

#include "redis/ordered/sequence.h"

namespace quorate::redis::ordered {

class List final : public Collection {
 public:
  // A callback that receives each element. It must not change the store.
  using Visit = std::function<void(std::string_view element)>;
  using Position = unsigned __int128;  // the sort key of a stored block (a row)

  List(Call& call, std::string_view key, OpenMode mode = kKeepExisting);

  void push(SequenceSide end, std::string_view element);
  // Removes up to `max` elements from one end, and passes each to `visit` first.
  void pop(SequenceSide end, uint64_t max, const Visit& visit);
  // Like pop(), but erases whole blocks without decoding them. REQUIRES: remove_count < count.
  void trim(SequenceSide end, uint64_t remove_count);
  // REQUIRES: index < count.
  void set(uint64_t index, std::string_view element);
  // Inserts the element at position `index`. REQUIRES: index <= count.
  void insert(uint64_t index, std::string_view element);
  // Removes up to `max` occurrences of `element`. `from` says at which end of the list the search
  // starts. Returns the number of removed elements.
  uint64_t erase(SequenceSide from, uint64_t max, std::string_view element);

  // REQUIRES: the span is within the list.
  void for_each(ElementRange span, const Visit& visit);
  // Visits the elements from one end until `should_stop` returns true. That callback must not
  // change the store.
  void search(SequenceSide from, const std::function<bool(std::string_view element)>& should_stop);

 private:
  class BlockCursor;
  using Elements = std::vector<std::string_view>;
  struct EndBlock {
    uint64_t count = 0;
    std::string bytes;
  };

  void encode_header_payload() override;
  [[nodiscard]] EndBlock& block_at(SequenceSide end) {
    return end_blocks_[static_cast<size_t>(end)];
  }
  [[nodiscard]] uint64_t inner_element_count() const {
    return count - end_blocks_[0].count - end_blocks_[1].count;
  }
  // Returns a cursor at the block that contains element `index` of the list, and changes `index` to
  // the element's position within that block.
  [[nodiscard]] BlockCursor seek(uint64_t& index);
  // Decodes a block into its elements. The returned views are valid until `bytes` changes, or until
  // the next call.
  [[nodiscard]] Elements decode_block(std::string_view bytes, uint64_t element_count);
  void pop_from_end_block(EndBlock& block, SequenceSide end, const Visit& visit);

  // These helpers rearrange blocks but do not update `count`; their callers must do that.
  void append(SequenceSide end, std::string_view element);
  void append_row(SequenceSide end, uint64_t element_count, std::string_view value);
  void write_row(Position position, const Elements& elements);
  void replace(const BlockCursor& block, const Elements& elements);
  [[nodiscard]] Position allocate_position_after(Position position);

  const CollectionRows rows_ = rows("p");
  std::array<EndBlock, 2> end_blocks_;
  bool is_evenly_spaced_ = true;
  std::string digits_;  // the text of the integers in the block that was decoded last
};

}  // namespace quorate::redis::ordered
