// SPDX-License-Identifier: Apache-2.0
// Transactions: writes each part of an output into a Kafka topic exactly once, even if processes
// die meanwhile.
//
// The parts of an output follow each other, and each is one transaction. It also commits the end of
// the part, counted in records, as the offset of a consumer group that has no other use. So after a
// crash, the next process can check whether the same part is already there:
//
//   begin | records of the part | offset of group `id` = end of the part | commit
//
// A prepared transaction that librdkafka has lost cannot be resumed. It need not be, because the
// records are in the checkpoint. Nor can a time-out lose any.
#pragma once

#include <atomic>
#include <cstdint>
#include <memory>
#include <string>
#include <string_view>

#include "programs/stream/kafka/client.h"

namespace quorate::stream::kafka {

// Records as a sink holds them: each has a key and a value, and before both stands a mark, unless
// they are NULL.
struct Part {
  std::string_view records;
  uint64_t end = 0;  // the number of records up to here, those of earlier parts included
};

class Transactions {
 public:
  // `id` names the output. The table must outlive it.
  Transactions(const kernel::Table& table, std::string id) : table_(table), id_(std::move(id)) {}

  // REQUIRES: the parts before this one are there. Waits until the transaction is committed,
  // whatever happens to the brokers meanwhile; kUnavailable: whether it is there is not known.
  [[nodiscard]] Status put(const Part& part);

  // May be called by another thread: put() then returns soon, even if no broker responds.
  void give_up() { is_given_up_ = true; }

  [[nodiscard]] const std::string& id() const { return id_; }

 private:
  [[nodiscard]] Status try_to_put(const Part& part);
  // Ends what others do under the same id: their transactions cannot be committed any more.
  [[nodiscard]] Status open();
  [[nodiscard]] Result<uint64_t> committed() const;
  [[nodiscard]] Status commit(const Part& part);
  template <class Call>
  [[nodiscard]] Status repeat(const Call& call) const;

  const kernel::Table& table_;
  const std::string id_;
  Client producer_;  // none: it must be opened
  Topic topic_;
  std::atomic<bool> is_given_up_ = false;
};

}  // namespace quorate::stream::kafka
