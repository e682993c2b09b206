// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/checkpoint/checkpointer.h"

#include <algorithm>
#include <utility>

#include "base/assert.h"

namespace quorate::stream {

Checkpointer::~Checkpointer() {
  if (pending_write_.valid()) {
    pending_write_.wait();  // the writer thread uses checkpoint_
  }
}

Result<std::optional<StoredCheckpoint>> Checkpointer::newest() {
  auto checkpoint = storage_->newest();
  if (checkpoint.ok() && checkpoint->has_value()) {
    number_ = (*checkpoint)->name.number;
  }
  next_due_at_ = Clock::now() + interval_;
  return checkpoint;
}

void Checkpointer::begin(StoredCheckpoint checkpoint, Serializer serialize,
                         Clock::time_point paused_at) {
  ASSERT(!pending_write_.valid(), "only one checkpoint is in flight");
  ASSERT(checkpoint.name.number == number_ + 1, "checkpoints are numbered without gaps");
  checkpoint_ = std::move(checkpoint);
  number_ = checkpoint_.name.number;
  next_due_at_ = paused_at + interval_;
  started_at_ = paused_at;
  pending_write_ =
      std::async(std::launch::async, [this, serialize = std::move(serialize)]() mutable {
        Status status = serialize(checkpoint_);
        // `serialize` holds the operators' snapshots. Free their memory before the slow write
        // begins.
        serialize = nullptr;
        if (status.ok()) {
          status = step_.run([this] { return storage_->commit(checkpoint_); });
        }
        bytes_ = checkpoint_.bytes.size();
        written_at_ = Clock::now();
        checkpoint_ = {};  // freeing a large state is slow, so do it on this thread
        return status;
      });
  ++costs_.count;
  const auto pause = Clock::now() - paused_at;
  costs_.pause += pause;
  costs_.pause_max = std::max<std::chrono::nanoseconds>(costs_.pause_max, pause);
}

Result<bool> Checkpointer::poll_completed(bool wait) {
  if (!pending_write_.valid() ||
      (!wait && pending_write_.wait_for(std::chrono::seconds(0)) != std::future_status::ready)) {
    return false;
  }
  RETURN_IF_ERROR(pending_write_.get());
  costs_.bytes += bytes_;
  costs_.bytes_max = std::max(costs_.bytes_max, bytes_);
  costs_.duration_last = written_at_ - started_at_;
  costs_.duration += costs_.duration_last;
  costs_.duration_max = std::max(costs_.duration_max, costs_.duration_last);
  return true;
}

}  // namespace quorate::stream
