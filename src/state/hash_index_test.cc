// SPDX-License-Identifier: Apache-2.0
#include "state/hash_index.h"

#include <gtest/gtest.h>

namespace quorate::state {
namespace {

// A hash whose tag is `tag`.
constexpr uint64_t tagged(uint8_t tag) { return uint64_t{tag} << 56; }

// An erased entry's reference stays in its slot, so no tag may match that slot.
TEST(HashIndex, a_freed_slot_is_never_read) {
  for (int tag = 0; tag < 256; ++tag) {
    SlabEntries entries;
    HashIndex index(entries);
    const uint64_t hash = tagged(static_cast<uint8_t>(tag));
    const Ref stays = entries.make("stays", {"", ""});
    const Ref goes = entries.make("goes", {"", ""});
    index.insert(hash, stays);
    index.insert(hash, goes);
    index.erase(hash, goes);
    EXPECT_EQ(index.find(hash, "goes"), Slab::kNone) << "tag " << tag;
    EXPECT_EQ(index.find(hash, "stays"), stays) << "tag " << tag;
  }
}

// A bucket's slots are compared eight at a time. A match must not spill into a neighbouring slot.
TEST(HashIndex, only_slots_with_a_matching_tag_are_compared) {
  SlabEntries entries;
  HashIndex index(entries);
  std::vector<Ref> refs;
  for (int i = 0; i < 8; ++i) {
    refs.push_back(entries.make("key", {"", ""}));
    index.insert(tagged(i % 2 == 0 ? 2 : 3), refs.back());
  }
  EXPECT_EQ(index.find(tagged(3), "key"), refs[1]);
  EXPECT_EQ(index.find(tagged(2), "key"), refs[0]);
  EXPECT_EQ(index.find(tagged(4), "key"), Slab::kNone);
}

}  // namespace
}  // namespace quorate::state
