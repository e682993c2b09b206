// SPDX-License-Identifier: Apache-2.0
// ColdRecords: the records that a Table has moved out of memory, into a SpillStore.
//
// The table keeps the key of such a record, and a stub. The stub has all that is needed to measure,
// replace or erase the record without reading it. It also has the record's first bytes (the
// "head"), in which a state machine keeps what it reads most often, such as an expiry time.
//
//   stub = address u64, the record's share of the table's digest u64, CRC32C u32, length u32, head
//
// Stubs never leave the process, so this format may change freely.
#pragma once

#include <cstdint>
#include <cstring>
#include <map>
#include <string_view>

#include "state/spill.h"
#include "state/spill_disk.h"

namespace quorate::state {

// The fields of a stub before its head.
struct ColdStub {
  [[nodiscard]] static ColdStub of(std::string_view stub) {
    ColdStub fields;
    std::memcpy(&fields, stub.data(), sizeof(fields));
    return fields;
  }
  [[nodiscard]] std::string_view view() const {
    return {reinterpret_cast<const char*>(this), sizeof(*this)};
  }
  [[nodiscard]] SpillHandle item() const { return {address, record_bytes, checksum}; }

  uint64_t address;
  uint64_t digest;
  uint32_t checksum;
  uint32_t record_bytes;
};

class ColdRecords {
 public:
  // `disk` must outlive this object.
  explicit ColdRecords(SpillDisk& disk);

  // Stores a record, and invalidates all views.
  [[nodiscard]] ColdStub add(std::string_view record, uint64_t digest);
  // Keeps a record readable after its removal, until release().
  void retain(const ColdStub& stub) { store_.retain(stub.item()); }
  void release(const ColdStub& stub) { store_.remove(stub.item()); }
  // Views of the record stay valid until collect_garbage().
  void remove(const ColdStub& stub) {
    record_bytes_ -= stub.record_bytes;
    release(stub);
  }
  // Undoes remove(). REQUIRES: collect_garbage() was not called in between.
  void undo_remove(const ColdStub& stub) {
    record_bytes_ += stub.record_bytes;
    retain(stub);
  }
  // Frees the memory and the disk space of removed records, and invalidates all views.
  void collect_garbage();

  // Returns the verified record. This call may block. If the record is damaged, the process ends,
  // and its next start rebuilds the table from the snapshot and the log. A large record is verified
  // only once until the next collect_garbage().
  [[nodiscard]] std::string_view read(const ColdStub& stub) const;
  // Starts to read a record. Returns false if that is not needed.
  bool prefetch(const ColdStub& stub) const { return store_.prefetch(stub.item()); }
  // Waits until a record is in the page cache.
  void load(const ColdStub& stub) const { store_.load(stub.item()); }

  // The number of reads on this node that have waited for the disk.
  [[nodiscard]] uint64_t blocking_reads() const { return budget_.blocking_reads; }
  [[nodiscard]] bool has_garbage() const { return store_.has_garbage() || !verified_.empty(); }
  [[nodiscard]] size_t memory_bytes() const { return store_.memory_bytes(); }
  [[nodiscard]] uint64_t file_bytes() const { return store_.file_bytes(); }
  // The size of all records that were not removed, whether they are in a file yet or not.
  [[nodiscard]] uint64_t record_bytes() const { return record_bytes_; }
  // All records that are added from now on have at least this address.
  [[nodiscard]] uint64_t end_address() const { return end_address_; }
  void check_invariants() const { store_.check_invariants(); }

 private:
  SpillDisk& disk_;
  SpillBudget& budget_;
  SpillStore store_;  // always pinned, except inside collect_garbage()
  uint64_t end_address_ = 0;
  uint64_t record_bytes_ = 0;
  mutable std::map<uint64_t, std::string_view> verified_;  // large records, by their address
};

}  // namespace quorate::state
