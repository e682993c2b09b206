// SPDX-License-Identifier: Apache-2.0
// OrderedIndex: entries in the order of their keys; a B+-tree that takes eight bytes per entry.
//
// The tree does not copy the entries' keys. For each key, a tree node stores a reference to the
// entry and a `head`: the four key bytes after the prefix that all keys of the node share. A search
// compares heads first, and reads the full key only if the heads are equal.
//
// A node's "fences" are the two separators in its ancestors that bound its keys from below and
// above. If both fences begin with the same prefix, so does every key between them, and a search
// can skip that prefix. The prefix changes only in a split or merge. The first and the last node of
// each level lack one fence ("open" nodes), and use the common prefix of their own keys instead. In
// an open node, a search must check the prefix first, and an insert may shorten the prefix.
//
//   inner   [ sep 1 | sep 2 | ... ]         separators are entries without a record, as short
//          /        |        \              as possible
//   leaf [k k k]<->[k k k]<->[k k k]
//
//   1. The keys of a node ascend strictly; child i holds keys k with sep(i) <= k < sep(i+1).
//   2. node.prefix is the length of the common prefix of the node's fences. In an open node, it
//      is at most the length of the common prefix of the node's own keys.
//   3. Every node has room for one more key when an insert begins.
//   4. An inner node stores the number of entries below each child, so rank() takes O(log n).
#pragma once

#include <algorithm>
#include <cstdint>
#include <span>
#include <string_view>

#include "state/slab.h"

namespace quorate::state {

class OrderedIndex {
  static constexpr size_t kSlots = 64;
  struct Node {
    uint32_t prefix_length = 0;
    uint16_t count = 0;
    bool is_leaf = true;
    // True for the first or last node of a level. Its key range is unbounded on at least one side.
    bool is_unbounded = true;
    uint32_t heads[kSlots];
    Ref refs[kSlots];
  };
  struct Leaf;

 public:
  // `entries` must outlive the index. The index also allocates its separator keys there.
  explicit OrderedIndex(SlabEntries& entries) : entries_(entries) {}
  OrderedIndex(const OrderedIndex&) = delete;
  OrderedIndex& operator=(const OrderedIndex&) = delete;
  ~OrderedIndex() { clear(); }

  // A position in the index. Any insert, erase or clear invalidates it.
  class Cursor {
   public:
    Cursor() = default;
    [[nodiscard]] bool valid() const { return leaf_ != nullptr; }
    [[nodiscard]] Ref ref() const { return leaf_->refs[at_]; }
    // For prefetching: returns the entry three positions ahead. If the leaf ends before that
    // position, returns the leaf's last entry.
    [[nodiscard]] Ref ref_ahead() const {
      return leaf_->refs[std::min<size_t>(at_ + 3, leaf_->count - 1u)];
    }
    void next();
    void previous();

   private:
    friend class OrderedIndex;
    Cursor(const Leaf* leaf, size_t at) : leaf_(leaf), at_(at) {}
    void skip_forward();
    const Leaf* leaf_ = nullptr;
    size_t at_ = 0;
  };

  // The result of a search. Passing it to insert() or erase() for the same key saves a second
  // search. They ignore a path that is empty, or older than the last change of the index.
  struct SearchPath {
    // The position in each node, as digits to the base kSlots; the root's last.
    uint64_t positions = 0;
    uint32_t version = 0;
    Ref found = Slab::kNone;
  };

  // REQUIRES: the key is not in the index.
  void insert(Ref ref, const SearchPath& path);
  void insert(Ref ref) { insert(ref, {}); }
  // REQUIRES: the entry is in the index, and has not been freed.
  void erase(Ref ref, const SearchPath& path);
  // Removes the key and returns its entry. REQUIRES: the same.
  Ref erase(std::string_view key);
  // These insert or remove many entries with one search for each leaf that they change. REQUIRES:
  // the keys ascend, and each is fit for insert() or erase().
  void insert_all(std::span<const Ref> refs);
  void erase_all(std::span<const Ref> refs);
  // These load memory into the CPU cache ahead of a search. prefetch() loads the header of the root
  // node. prefetch_leaf() reads that header, so call it a little later. If the root is a leaf, it
  // loads the rest of the node.
  void prefetch() const { prefetch_address(root_); }
  void prefetch_leaf() const {
    if (root_ != nullptr && root_->is_leaf) {
      prefetch_address(root_->heads, root_->count * sizeof(uint32_t));
      prefetch_address(root_->refs, root_->count * sizeof(Ref));
    }
  }
  // Call this a little after prefetch_leaf(). If the root is a leaf, it prefetches the root's first
  // key, which a search reads to check the common prefix.
  void prefetch_first() const {
    if (root_ != nullptr && root_->is_leaf && root_->count > 0) {
      entries_.prefetch(root_->refs[0]);
    }
  }
  // Updates the index after an entry has moved in memory from `from` to `to`. The tree's separator
  // keys are allocated among the entries, so they can move too; for those it returns false.
  // REQUIRES: neither block has been freed.
  bool replace(Ref from, Ref to);
  // Frees the nodes and separators, but not the indexed entries.
  void clear();

  [[nodiscard]] SearchPath find(std::string_view key) const;
  [[nodiscard]] Cursor first() const;
  [[nodiscard]] Cursor last() const;
  // The first entry whose key is not less than `key`.
  [[nodiscard]] Cursor at_or_after(std::string_view key) const;
  // The last entry whose key is less than `key`.
  [[nodiscard]] Cursor before(std::string_view key) const;

  // The number of entries whose key is less than `key`.
  [[nodiscard]] size_t rank(std::string_view key) const;
  // The entry with this zero-based rank; invalid if rank >= size().
  [[nodiscard]] Cursor at_rank(size_t rank) const;

  [[nodiscard]] size_t size() const { return size_; }
  [[nodiscard]] size_t memory_bytes() const;
  void check_invariants() const;

 private:
  // A node with fewer than kMergeThreshold keys is merged with a neighbour if both together have at
  // most kMergedKeysMax keys.
  static constexpr size_t kMergeThreshold = kSlots / 4;
  static constexpr size_t kMergedKeysMax = kSlots * 3 / 4;
  // A SearchPath has room for this many levels, which only about 32^10 inserts could exceed.
  static constexpr size_t kLevelsMax = 10;

  struct Leaf : Node {
    Leaf* previous = nullptr;
    Leaf* next = nullptr;
  };
  struct Inner : Node {
    Node* children[kSlots + 1];
    uint32_t subtree_sizes[kSlots + 1];
  };
  // The two separator keys that bound a node: low <= key < high. At the edge of the tree, the
  // missing bound is kNone. The bounds are references and not strings, because only splits and
  // merges need to read these keys.
  struct FenceKeys {
    Ref low = Slab::kNone;
    Ref high = Slab::kNone;
  };
  struct Split {
    Ref separator = Slab::kNone;  // kNone: the node was not split
    Node* right = nullptr;
  };

  // The position of the first key of a node that is not less than a given key.
  struct LowerBound {
    size_t at;
    bool is_equal;
  };

  static uint32_t head_of(std::string_view key, size_t prefix_length);
  static bool is_unbounded(const FenceKeys& fences);
  static Leaf* leaf(Node* node) { return static_cast<Leaf*>(node); }
  static Inner* inner(Node* node) { return static_cast<Inner*>(node); }
  static const Inner* inner(const Node* node) { return static_cast<const Inner*>(node); }

  [[nodiscard]] LowerBound lower_bound(const Node& node, std::string_view key) const;
  [[nodiscard]] size_t child_of(const Inner& node, std::string_view key) const;
  [[nodiscard]] static FenceKeys fences_of(const Inner& node, size_t child,
                                           const FenceKeys& fences);
  [[nodiscard]] const Leaf* leaf_of(std::string_view key) const;
  [[nodiscard]] static uint32_t size_of(const Node& node);

  static void insert_slot(Node& node, size_t at, uint32_t head, Ref ref);
  static void erase_slots(Node& node, size_t at, size_t count);
  void set_prefix(Node& node, size_t prefix_length);
  [[nodiscard]] size_t keys_prefix_length(const Node& node) const;
  [[nodiscard]] size_t prefix_length_of(const Node& node, const FenceKeys& fences) const;
  // Recomputes the node's common prefix after its bounding separators have changed. REQUIRES:
  // `node.heads` were computed for the node's current prefix.
  void recompute_prefix(Node& node, const FenceKeys& fences);
  // Before `key` is inserted into the first or last node of a level, shortens the node's common
  // prefix if `key` does not share it.
  void shorten_prefix_for(Node& node, std::string_view key);

  // Returns the slots of a current path to `key`, and makes all existing paths outdated.
  [[nodiscard]] uint64_t begin_change(std::string_view key, const SearchPath& path);
  void add_separator(Inner& node, size_t at, Ref separator);
  // These change only the leaf that `positions` leads to. They remove the entries that they have
  // handled, at least one, from the front of `refs`.
  void insert_leaf_batch(std::span<const Ref>& refs, uint64_t positions);
  void erase_leaf_batch(std::span<const Ref>& refs, uint64_t positions);

  Split insert_into(Node& node, std::span<const Ref>& refs, uint64_t positions,
                    const FenceKeys& fences);
  Split insert_into_leaf(Leaf& node, std::span<const Ref>& refs, size_t at,
                         const FenceKeys& fences);
  Split split_leaf(Leaf& left, bool at_end, const FenceKeys& fences);
  Split split_inner(Inner& left, bool at_end, const FenceKeys& fences);
  Ref make_separator(std::string_view left, std::string_view right);

  void erase_from(Node& node, std::span<const Ref>& refs, uint64_t positions,
                  const FenceKeys& fences);
  void erase_from_leaf(Node& node, std::span<const Ref>& refs, size_t at);
  void merge_child(Inner& parent, size_t child, const FenceKeys& fences);
  void merge_leaves(Leaf& left, Leaf& right);
  void merge_inners(Inner& left, Inner& right, Ref separator);

  void free_node(Node* node);
  size_t check_node(const Node& node, const FenceKeys& fences, size_t depth) const;

  SlabEntries& entries_;
  Node* root_ = nullptr;
  uint32_t version_ = 1;  // always odd, so it never matches an empty SearchPath
  size_t size_ = 0;
  size_t leaf_count_ = 0;
  size_t inner_count_ = 0;
};

}  // namespace quorate::state
