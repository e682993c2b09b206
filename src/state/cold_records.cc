// SPDX-License-Identifier: Apache-2.0
#include "state/cold_records.h"

#include "base/assert.h"

namespace quorate::state {
namespace {

// A transaction may access a few bytes of one record thousands of times. From this size on,
// verifying the record each time would cost far more than the transaction is charged.
constexpr uint32_t kVerifiedOnceBytesMin = 32 * 1024;

}  // namespace

ColdRecords::ColdRecords(SpillDisk& disk)
    : disk_(disk), budget_(disk.table_budget().blocks), store_(disk.table_budget().block_bytes) {
  store_.attach_disk(disk, budget_);
  store_.pin();
}

ColdStub ColdRecords::add(std::string_view record, uint64_t digest) {
  verified_.clear();
  const SpillHandle item = store_.assign_address(record, end_address_);
  store_.put(item, record);
  record_bytes_ += item.bytes;
  return {item.address, digest, item.checksum, static_cast<uint32_t>(item.bytes)};
}

void ColdRecords::collect_garbage() {
  verified_.clear();
  store_.end_reads();
  store_.unpin();
  store_.pin();
}

std::string_view ColdRecords::read(const ColdStub& stub) const {
  if (const auto found = verified_.find(stub.address); found != verified_.end()) {
    return found->second;
  }
  const std::string_view record = store_.read(stub.item());
  if (record.empty()) {
    disk_.exit_on_damage();
  }
  ASSERT(!record.empty(), "the process must end if a spilled record is damaged");
  if (stub.record_bytes >= kVerifiedOnceBytesMin) {
    verified_.emplace(stub.address, record);
  }
  return record;
}

}  // namespace quorate::state
