// SPDX-License-Identifier: Apache-2.0
#include "state/ordered_index.h"

#include <algorithm>
#include <bit>
#include <cstring>
#include <numeric>

#include "base/assert.h"

namespace quorate::state {
namespace {

uint64_t word_at(std::string_view key, size_t at) {
  uint64_t word = 0;
  std::memcpy(&word, key.data() + at, sizeof(word));
  return word;
}

size_t common_prefix_length(std::string_view a, std::string_view b) {
  const size_t size = std::min(a.size(), b.size());
  size_t at = 0;
  for (; at + sizeof(uint64_t) <= size; at += sizeof(uint64_t)) {
    const uint64_t differing = word_at(a, at) ^ word_at(b, at);
    if (differing != 0) {
      // On a little-endian machine, the lowest bits of a word belong to its first byte.
      return at + static_cast<size_t>(std::countr_zero(differing)) / 8;
    }
  }
  while (at < size && a[at] == b[at]) {
    ++at;
  }
  return at;
}

// Counts the sorted numbers that are less than `limit`. Each step of a binary search would wait for
// the previous one. This search has two rounds of independent comparisons, and no branch to
// mispredict. A position beyond the end reads the last number. REQUIRES: count < 64.
size_t count_below(const uint32_t* numbers, size_t count, uint64_t limit) {
  constexpr size_t kSearchFanout = 8;
  if (count == 0) {
    return 0;
  }
  const auto probe = [=](size_t first, size_t stride) {
    size_t below = 0;
#pragma GCC unroll 8
    for (size_t way = 1; way < kSearchFanout; ++way) {
      below += size_t{numbers[std::min(first + way * stride, count) - 1] < limit};
    }
    return first + below * stride;
  };
  return std::min(probe(probe(0, kSearchFanout), 1), count);
}

}  // namespace

// Returns the "head" of a key: the four bytes after the prefix that all keys of its tree node
// share, as a number, padded with zeros. If two heads differ, they give the order of their keys. If
// they are equal, the full keys must be compared.
uint32_t OrderedIndex::head_of(std::string_view key, size_t prefix_length) {
  uint32_t word = 0;
  if (key.size() >= prefix_length + sizeof(word)) {
    std::memcpy(&word, key.data() + prefix_length, sizeof(word));
  } else if (key.size() > prefix_length) {
    std::memcpy(&word, key.data() + prefix_length, key.size() - prefix_length);
  }
  // In big-endian order, numbers compare as their bytes do.
  return std::byteswap(word);
}

bool OrderedIndex::is_unbounded(const FenceKeys& fences) {
  return fences.low == Slab::kNone || fences.high == Slab::kNone;
}

// The keys are sorted, so the common prefix of the first and the last is shared by all.
size_t OrderedIndex::keys_prefix_length(const Node& node) const {
  if (node.count == 0) {
    return 0;
  }
  return common_prefix_length(entries_.key(node.refs[0]), entries_.key(node.refs[node.count - 1]));
}

size_t OrderedIndex::prefix_length_of(const Node& node, const FenceKeys& fences) const {
  if (is_unbounded(fences)) {
    return keys_prefix_length(node);
  }
  return common_prefix_length(entries_.key(fences.low), entries_.key(fences.high));
}

void OrderedIndex::recompute_prefix(Node& node, const FenceKeys& fences) {
  node.is_unbounded = is_unbounded(fences);
  if (const size_t prefix_length = prefix_length_of(node, fences);
      prefix_length != node.prefix_length) {
    set_prefix(node, prefix_length);
  }
}

void OrderedIndex::shorten_prefix_for(Node& node, std::string_view key) {
  if (!node.is_unbounded) {
    return;
  }
  if (node.count == 0) {
    node.prefix_length = static_cast<uint32_t>(key.size());
    return;
  }
  const size_t prefix_length = common_prefix_length(entries_.key(node.refs[0]), key);
  if (prefix_length < node.prefix_length) {
    set_prefix(node, prefix_length);
  }
}

OrderedIndex::LowerBound OrderedIndex::lower_bound(const Node& node, std::string_view key) const {
  // Usually the search can skip the node's common prefix, because the separators on both sides of
  // the node guarantee that `key` shares it. The first and last node of a level (`is_unbounded`)
  // are unbounded on one side, so there the prefix must be compared.
  if (node.is_unbounded && node.prefix_length > 0 && node.count > 0) {
    const std::string_view common = entries_.key(node.refs[0]).substr(0, node.prefix_length);
    if (const int order = key.substr(0, node.prefix_length).compare(common); order != 0) {
      return {order < 0 ? 0u : node.count, false};
    }
  }
  const uint32_t head = head_of(key, node.prefix_length);
  // `heads` caches four bytes of each key, so these searches read no full keys.
  static_assert(kSlots <= 64, "count_below() searches at most 63 keys");
  size_t low = count_below(node.heads, node.count, head);
  if (low == node.count || node.heads[low] != head) {
    return {low, false};
  }
  size_t high = low + 1;
  if (high < node.count && node.heads[high] == head) {
    high = count_below(node.heads, node.count, uint64_t{head} + 1);
  }
  // The keys in [low, high) have the same four cached bytes as `key`. Only these are compared in
  // full, because reading a full key may be a CPU cache miss.
  while (low < high) {
    const size_t middle = (low + high) / 2;
    const int order = entries_.key(node.refs[middle]).compare(key);
    if (order == 0) {
      return {middle, true};
    }
    if (order < 0) {
      low = middle + 1;
    } else {
      high = middle;
    }
  }
  return {low, false};
}

// Returns the index of the child that may hold `key`. A key equal to a separator belongs to the
// child on the separator's right.
size_t OrderedIndex::child_of(const Inner& node, std::string_view key) const {
  const auto [at, is_equal] = lower_bound(node, key);
  return is_equal ? at + 1 : at;
}

OrderedIndex::FenceKeys OrderedIndex::fences_of(const Inner& node, size_t child,
                                                const FenceKeys& fences) {
  return {child > 0 ? node.refs[child - 1] : fences.low,
          child < node.count ? node.refs[child] : fences.high};
}

const OrderedIndex::Leaf* OrderedIndex::leaf_of(std::string_view key) const {
  const Node* node = root_;
  while (node != nullptr && !node->is_leaf) {
    node = inner(node)->children[child_of(*inner(node), key)];
    prefetch_object(
        *node);  // otherwise each step of the binary search would wait for its cache line
  }
  return static_cast<const Leaf*>(node);
}

void OrderedIndex::insert_slot(Node& node, size_t at, uint32_t head, Ref ref) {
  ASSERT(node.count < kSlots && at <= node.count);
  const size_t slots_after = node.count - at;
  std::memmove(node.heads + at + 1, node.heads + at, slots_after * sizeof(uint32_t));
  std::memmove(node.refs + at + 1, node.refs + at, slots_after * sizeof(Ref));
  node.heads[at] = head;
  node.refs[at] = ref;
  ++node.count;
}

void OrderedIndex::erase_slots(Node& node, size_t at, size_t count) {
  ASSERT(at + count <= node.count);
  const size_t slots_after = node.count - at - count;
  std::memmove(node.heads + at, node.heads + at + count, slots_after * sizeof(uint32_t));
  std::memmove(node.refs + at, node.refs + at + count, slots_after * sizeof(Ref));
  node.count = static_cast<uint16_t>(node.count - count);
}

// Sets the length of the node's common prefix and recomputes `heads`, the four bytes of each key
// after that prefix. The keys are prefetched first, so that their cache misses overlap.
void OrderedIndex::set_prefix(Node& node, size_t prefix_length) {
  node.prefix_length = static_cast<uint32_t>(prefix_length);
  for (size_t at = 0; at < node.count; ++at) {
    entries_.prefetch(node.refs[at]);
  }
  for (size_t at = 0; at < node.count; ++at) {
    node.heads[at] = head_of(entries_.key(node.refs[at]), prefix_length);
  }
}

uint64_t OrderedIndex::begin_change(std::string_view key, const SearchPath& path) {
  const uint64_t positions = path.version == version_ ? path.positions : find(key).positions;
  version_ += 2;
  return positions;
}

void OrderedIndex::insert(Ref ref, const SearchPath& path) {
  std::span<const Ref> refs(&ref, 1);
  insert_leaf_batch(refs, begin_change(entries_.key(ref), path));
}

void OrderedIndex::insert_all(std::span<const Ref> refs) {
  while (!refs.empty()) {
    const std::string_view key = entries_.key(refs.front());
    const SearchPath path = find(key);
    ASSERT(path.found == Slab::kNone, "the key to insert is already in the index");
    insert_leaf_batch(refs, begin_change(key, path));
  }
}

void OrderedIndex::insert_leaf_batch(std::span<const Ref>& refs, uint64_t positions) {
  if (root_ == nullptr) {
    root_ = new Leaf;
    ++leaf_count_;
  }
  const Split split = insert_into(*root_, refs, positions, FenceKeys{});
  if (split.separator != Slab::kNone) {
    auto* const new_root = new Inner;
    ++inner_count_;
    new_root->is_leaf = false;
    new_root->children[0] = root_;
    new_root->children[1] = split.right;
    new_root->subtree_sizes[0] = size_of(*root_);
    new_root->subtree_sizes[1] = size_of(*split.right);
    add_separator(*new_root, 0, split.separator);
    root_ = new_root;
  }
}

OrderedIndex::Split OrderedIndex::insert_into_leaf(Leaf& node, std::span<const Ref>& refs,
                                                   size_t at, const FenceKeys& fences) {
  const Ref bound = at < node.count ? node.refs[at] : fences.high;
  do {
    const std::string_view key = entries_.key(refs.front());
    shorten_prefix_for(node, key);
    insert_slot(node, at++, head_of(key, node.prefix_length), refs.front());
    refs = refs.subspan(1);
    ++size_;
    if (node.count == kSlots) {
      return split_leaf(node, at == kSlots && node.next == nullptr, fences);
    }
  } while (!refs.empty() &&
           (bound == Slab::kNone || entries_.key(refs.front()) < entries_.key(bound)));
  return {};
}

OrderedIndex::Split OrderedIndex::insert_into(Node& node, std::span<const Ref>& refs,
                                              uint64_t positions, const FenceKeys& fences) {
  if (node.is_leaf) {
    return insert_into_leaf(*leaf(&node), refs, positions, fences);
  }
  Inner& current = *inner(&node);
  const size_t child = positions % kSlots;
  const size_t size_before = size_;
  const Split child_split = insert_into(*current.children[child], refs, positions / kSlots,
                                        fences_of(current, child, fences));
  current.subtree_sizes[child] += static_cast<uint32_t>(size_ - size_before);
  if (child_split.separator == Slab::kNone) {
    return {};
  }
  std::memmove(current.children + child + 2, current.children + child + 1,
               (current.count - child) * sizeof(Node*));
  std::memmove(current.subtree_sizes + child + 2, current.subtree_sizes + child + 1,
               (current.count - child) * sizeof(uint32_t));
  current.children[child + 1] = child_split.right;
  current.subtree_sizes[child + 1] = size_of(*child_split.right);
  current.subtree_sizes[child] -= current.subtree_sizes[child + 1];
  add_separator(current, child, child_split.separator);
  if (current.count < kSlots) {
    return {};
  }
  return split_inner(current, child + 1 == current.count && fences.high == Slab::kNone, fences);
}

void OrderedIndex::add_separator(Inner& node, size_t at, Ref separator) {
  const std::string_view key = entries_.key(separator);
  shorten_prefix_for(node, key);
  insert_slot(node, at, head_of(key, node.prefix_length), separator);
}

// Creates the shortest key that is greater than `left` and at most `right`. For "apple" and "axe"
// it is "ax".
Ref OrderedIndex::make_separator(std::string_view left, std::string_view right) {
  const std::string_view shortest = right.substr(0, common_prefix_length(left, right) + 1);
  ASSERT(left < shortest && shortest <= right);
  return entries_.make(shortest, {});
}

// Splits a full leaf, normally in half. After an insert at the end of the last leaf (`at_end`),
// only the new key moves to the new leaf. So inserts in ascending order produce nearly full leaves.
OrderedIndex::Split OrderedIndex::split_leaf(Leaf& left, bool at_end, const FenceKeys& fences) {
  const size_t middle = at_end ? kSlots - 1 : kSlots / 2;
  auto* const right = new Leaf;
  ++leaf_count_;
  right->count = static_cast<uint16_t>(kSlots - middle);
  std::memcpy(right->refs, left.refs + middle, right->count * sizeof(Ref));
  std::memcpy(right->heads, left.heads + middle, right->count * sizeof(uint32_t));
  right->prefix_length = left.prefix_length;
  left.count = static_cast<uint16_t>(middle);
  right->next = left.next;
  right->previous = &left;
  if (right->next != nullptr) {
    right->next->previous = right;
  }
  left.next = right;
  const Ref separator =
      make_separator(entries_.key(left.refs[middle - 1]), entries_.key(right->refs[0]));
  recompute_prefix(left, {fences.low, separator});
  recompute_prefix(*right, {separator, fences.high});
  return {separator, right};
}

OrderedIndex::Split OrderedIndex::split_inner(Inner& left, bool at_end, const FenceKeys& fences) {
  // The separator at `middle` moves up to the parent, and the right node keeps at least one key.
  const size_t middle = at_end ? kSlots - 2 : kSlots / 2;
  auto* const right = new Inner;
  ++inner_count_;
  right->is_leaf = false;
  right->count = static_cast<uint16_t>(kSlots - middle - 1);
  std::memcpy(right->refs, left.refs + middle + 1, right->count * sizeof(Ref));
  std::memcpy(right->children, left.children + middle + 1, (right->count + 1u) * sizeof(Node*));
  std::memcpy(right->subtree_sizes, left.subtree_sizes + middle + 1,
              (right->count + 1u) * sizeof(uint32_t));
  std::memcpy(right->heads, left.heads + middle + 1, right->count * sizeof(uint32_t));
  right->prefix_length = left.prefix_length;
  left.count = static_cast<uint16_t>(middle);
  const Ref separator = left.refs[middle];
  recompute_prefix(left, {fences.low, separator});
  recompute_prefix(*right, {separator, fences.high});
  return {separator, right};
}

void OrderedIndex::erase(Ref ref, const SearchPath& path) {
  std::span<const Ref> refs(&ref, 1);
  erase_leaf_batch(refs, begin_change(entries_.key(ref), path));
}

Ref OrderedIndex::erase(std::string_view key) {
  const SearchPath path = find(key);
  ASSERT(path.found != Slab::kNone, "the key to erase is not in the index");
  erase(path.found, path);
  return path.found;
}

[[gnu::noinline]] void OrderedIndex::erase_all(std::span<const Ref> refs) {
  while (!refs.empty()) {
    erase_leaf_batch(refs, begin_change(entries_.key(refs.front()), {}));
  }
}

void OrderedIndex::erase_leaf_batch(std::span<const Ref>& refs, uint64_t positions) {
  ASSERT(root_ != nullptr && size_ > 0);
  erase_from(*root_, refs, positions, FenceKeys{});
  // Merges may have left the root with no keys and a single child. That child becomes the root.
  while (!root_->is_leaf && root_->count == 0) {
    Inner* const old_root = inner(root_);
    root_ = old_root->children[0];
    delete old_root;
    --inner_count_;
  }
}

void OrderedIndex::erase_from_leaf(Node& node, std::span<const Ref>& refs, size_t at) {
  ASSERT(at < node.count && node.refs[at] == refs.front(), "the key to erase is not in the index");
  size_t kept = at;
  for (; at < node.count && !refs.empty(); ++at) {
    if (node.refs[at] == refs.front()) {
      refs = refs.subspan(1);
    } else {
      node.heads[kept] = node.heads[at];
      node.refs[kept++] = node.refs[at];
    }
  }
  erase_slots(node, kept, at - kept);
  size_ -= at - kept;
}

void OrderedIndex::erase_from(Node& node, std::span<const Ref>& refs, uint64_t positions,
                              const FenceKeys& fences) {
  if (node.is_leaf) {
    return erase_from_leaf(node, refs, positions);
  }
  Inner& current = *inner(&node);
  const size_t child = positions % kSlots;
  const size_t size_before = size_;
  erase_from(*current.children[child], refs, positions / kSlots, fences_of(current, child, fences));
  current.subtree_sizes[child] -= static_cast<uint32_t>(size_before - size_);
  if (current.children[child]->count < kMergeThreshold && current.count > 0) {
    merge_child(current, child, fences);
  }
}

// Merges a small child with a neighbour, if the merged node would still have room for inserts.
void OrderedIndex::merge_child(Inner& parent, size_t child, const FenceKeys& fences) {
  const size_t first = child == parent.count ? child - 1 : child;
  Node* const left = parent.children[first];
  Node* const right = parent.children[first + 1];
  // Merging inner nodes also moves their separator down from the parent, hence one more key.
  const size_t merged_count = left->count + right->count + (left->is_leaf ? 0u : 1u);
  const bool has_empty = left->count == 0 || right->count == 0;
  // If the two nodes are too large to merge, leave them alone. This tree does not rebalance keys
  // between neighbours, so a node may stay small, or even empty.
  if (merged_count > kMergedKeysMax && !(has_empty && merged_count < kSlots)) {
    return;
  }
  const Ref separator = parent.refs[first];
  if (left->is_leaf) {
    merge_leaves(*leaf(left), *leaf(right));
    entries_.free(separator);
  } else {
    merge_inners(*inner(left), *inner(right), separator);
  }
  erase_slots(parent, first, 1);
  std::memmove(parent.children + first + 1, parent.children + first + 2,
               (parent.count - first) * sizeof(Node*));
  parent.subtree_sizes[first] += parent.subtree_sizes[first + 1];
  std::memmove(parent.subtree_sizes + first + 1, parent.subtree_sizes + first + 2,
               (parent.count - first) * sizeof(uint32_t));
  // The merged node covers a wider key range, so its common prefix may be shorter. set_prefix()
  // also rebuilds `heads` (four cached bytes per key). That is always necessary, because the right
  // node's `heads` were not copied.
  const FenceKeys outer_fences = fences_of(parent, first, fences);
  left->is_unbounded = is_unbounded(outer_fences);
  set_prefix(*left, prefix_length_of(*left, outer_fences));
}

void OrderedIndex::merge_leaves(Leaf& left, Leaf& right) {
  std::memcpy(left.refs + left.count, right.refs, right.count * sizeof(Ref));
  left.count = static_cast<uint16_t>(left.count + right.count);
  left.next = right.next;
  if (left.next != nullptr) {
    left.next->previous = &left;
  }
  delete &right;
  --leaf_count_;
}

void OrderedIndex::merge_inners(Inner& left, Inner& right, Ref separator) {
  left.refs[left.count] = separator;
  std::memcpy(left.refs + left.count + 1, right.refs, right.count * sizeof(Ref));
  std::memcpy(left.children + left.count + 1, right.children, (right.count + 1u) * sizeof(Node*));
  std::memcpy(left.subtree_sizes + left.count + 1, right.subtree_sizes,
              (right.count + 1u) * sizeof(uint32_t));
  left.count = static_cast<uint16_t>(left.count + right.count + 1);
  delete &right;
  --inner_count_;
}

bool OrderedIndex::replace(Ref from, Ref to) {
  const std::string_view key = entries_.key(to);
  ASSERT(root_ != nullptr);
  Node* node = root_;
  while (!node->is_leaf) {
    const auto [at, is_equal] = lower_bound(*node, key);
    if (at < node->count && node->refs[at] == from) {
      node->refs[at] = to;
      return false;
    }
    node = inner(node)->children[is_equal ? at + 1 : at];
    prefetch_object(*node);
  }
  // Searching for the reference reads no keys, each of which could miss the CPU cache.
  Ref* const found = std::find(node->refs, node->refs + node->count, from);
  ASSERT(found != node->refs + node->count, "the entry to replace is not in the index");
  *found = to;
  return true;
}

void OrderedIndex::clear() {
  if (root_ != nullptr) {
    free_node(root_);
  }
  root_ = nullptr;
  version_ += 2;
  size_ = 0;
  leaf_count_ = 0;
  inner_count_ = 0;
}

void OrderedIndex::free_node(Node* node) {
  if (node->is_leaf) {
    delete leaf(node);
    return;
  }
  Inner* const current = inner(node);
  for (size_t child = 0; child <= current->count; ++child) {
    free_node(current->children[child]);
  }
  for (size_t at = 0; at < current->count; ++at) {
    entries_.free(current->refs[at]);
  }
  delete current;
}

// If the cursor is past the end of its leaf, moves it to the next entry. Leaves may be empty, so
// several may have to be skipped.
void OrderedIndex::Cursor::skip_forward() {
  while (leaf_ != nullptr && at_ >= leaf_->count) {
    leaf_ = leaf_->next;
    at_ = 0;
  }
}

void OrderedIndex::Cursor::next() {
  ASSERT(valid());
  ++at_;
  skip_forward();
}

void OrderedIndex::Cursor::previous() {
  ASSERT(valid());
  while (leaf_ != nullptr && at_ == 0) {
    leaf_ = leaf_->previous;
    at_ = leaf_ == nullptr ? 0 : leaf_->count;
  }
  if (leaf_ != nullptr) {
    --at_;
  }
}

OrderedIndex::SearchPath OrderedIndex::find(std::string_view key) const {
  SearchPath path{.version = version_};
  uint64_t digit_weight = 1;
  const Node* node = root_;
  for (size_t levels = 1; node != nullptr && !node->is_leaf; ++levels, digit_weight *= kSlots) {
    ASSERT(levels < kLevelsMax);
    const size_t child = child_of(*inner(node), key);
    path.positions += child * digit_weight;
    node = inner(node)->children[child];
    prefetch_object(*node);
  }
  if (node != nullptr) {
    const auto [at, is_equal] = lower_bound(*node, key);
    path.positions += at * digit_weight;
    path.found = is_equal ? node->refs[at] : Slab::kNone;
  }
  return path;
}

OrderedIndex::Cursor OrderedIndex::first() const {
  const Node* node = root_;
  while (node != nullptr && !node->is_leaf) {
    node = inner(node)->children[0];
  }
  Cursor cursor(static_cast<const Leaf*>(node), 0);
  cursor.skip_forward();
  return cursor;
}

OrderedIndex::Cursor OrderedIndex::last() const {
  const Node* node = root_;
  while (node != nullptr && !node->is_leaf) {
    node = inner(node)->children[node->count];
  }
  if (node == nullptr) {
    return {};
  }
  Cursor cursor(static_cast<const Leaf*>(node), node->count);
  cursor.previous();
  return cursor;
}

OrderedIndex::Cursor OrderedIndex::at_or_after(std::string_view key) const {
  const Leaf* const current = leaf_of(key);
  if (current == nullptr) {
    return {};
  }
  Cursor cursor(current, lower_bound(*current, key).at);
  cursor.skip_forward();
  return cursor;
}

OrderedIndex::Cursor OrderedIndex::before(std::string_view key) const {
  const Leaf* const current = leaf_of(key);
  if (current == nullptr) {
    return {};
  }
  Cursor cursor(current, lower_bound(*current, key).at);
  cursor.previous();
  return cursor;
}

uint32_t OrderedIndex::size_of(const Node& node) {
  if (node.is_leaf) {
    return node.count;
  }
  return std::accumulate(inner(&node)->subtree_sizes, inner(&node)->subtree_sizes + node.count + 1,
                         0u);
}

size_t OrderedIndex::rank(std::string_view key) const {
  size_t rank = 0;
  const Node* node = root_;
  while (node != nullptr && !node->is_leaf) {
    const Inner& parent = *inner(node);
    const size_t child = child_of(parent, key);
    rank = std::accumulate(parent.subtree_sizes, parent.subtree_sizes + child, rank);
    node = parent.children[child];
  }
  if (node == nullptr) {
    return 0;
  }
  return rank + lower_bound(*node, key).at;
}

OrderedIndex::Cursor OrderedIndex::at_rank(size_t rank) const {
  if (rank >= size_) {
    return {};
  }
  const Node* node = root_;
  while (!node->is_leaf) {
    size_t child = 0;
    for (; rank >= inner(node)->subtree_sizes[child]; ++child) {
      rank -= inner(node)->subtree_sizes[child];
    }
    node = inner(node)->children[child];
  }
  return {static_cast<const Leaf*>(node), rank};
}

size_t OrderedIndex::memory_bytes() const {
  return leaf_count_ * sizeof(Leaf) + inner_count_ * sizeof(Inner);
}

size_t OrderedIndex::check_node(const Node& node, const FenceKeys& fences, size_t depth) const {
  ASSERT(depth < kLevelsMax && node.count < kSlots);
  ASSERT(node.is_unbounded == is_unbounded(fences));
  ASSERT(node.is_unbounded ? node.count == 0 || node.prefix_length <= keys_prefix_length(node)
                           : node.prefix_length == prefix_length_of(node, fences));
  for (size_t at = 0; at < node.count; ++at) {
    const std::string_view key = entries_.key(node.refs[at]);
    ASSERT(node.heads[at] == head_of(key, node.prefix_length));
    ASSERT(at == 0 || entries_.key(node.refs[at - 1]) < key);
    ASSERT(fences.low == Slab::kNone || entries_.key(fences.low) <= key);
    ASSERT(fences.high == Slab::kNone || key < entries_.key(fences.high));
  }
  if (node.is_leaf) {
    return node.count;
  }
  size_t sum = 0;
  const Inner& current = *inner(&node);
  for (size_t child = 0; child <= current.count; ++child) {
    const FenceKeys child_fences = fences_of(current, child, fences);
    ASSERT(check_node(*current.children[child], child_fences, depth + 1) ==
           current.subtree_sizes[child]);
    sum += current.subtree_sizes[child];
  }
  return sum;
}

void OrderedIndex::check_invariants() const {
  const size_t found = root_ == nullptr ? 0 : check_node(*root_, FenceKeys{}, 0);
  ASSERT(found == size_);
  size_t leaf_entry_count = 0;
  for (Cursor cursor = first(); cursor.valid(); cursor.next()) {
    ++leaf_entry_count;
  }
  ASSERT(leaf_entry_count == size_, "the linked list of leaves must reach every entry");
}

}  // namespace quorate::state
