// SPDX-License-Identifier: Apache-2.0
#include "state/write_buffer.h"

#include "base/assert.h"

namespace quorate::state {

size_t Backlog::bytes_of(const Writes::value_type& entry) {
  constexpr size_t kOverheadBytes = 128;
  return kOverheadBytes + entry.first.size() + entry.second.value.size();
}

void Backlog::add(std::string_view key, Write write, Index index, Stamp at) {
  if (pending_.empty()) {
    pending_from_ = index;
    pending_since_ = at;
  }
  const auto [entry, is_new] = pending_.try_emplace(std::string(key));
  if (!is_new) {
    bytes_ -= bytes_of(*entry);
  }
  entry->second = std::move(write);
  bytes_ += bytes_of(*entry);
}

void Backlog::begin_batch() {
  ASSERT(saving_.empty());
  saving_.swap(pending_);
  saving_from_ = pending_from_;
}

void Backlog::end_save(const std::string& key, bool is_saved) {
  const auto entry = saving_.find(key);
  if (!is_saved) {
    pending_from_ = saving_from_;
    pending_since_ = Stamp();
  }
  if (is_saved || pending_.contains(key)) {
    bytes_ -= bytes_of(*entry);
    saving_.erase(entry);
  } else {
    pending_.insert(saving_.extract(entry));
  }
}

const Backlog::Write* Backlog::find(std::string_view key) const {
  for (const Writes* const writes : {&pending_, &saving_}) {
    if (const auto found = writes->find(key); found != writes->end()) {
      return &found->second;
    }
  }
  return nullptr;
}

Status WriteBuffer::save_error() const {
  for (const auto& [keyspace, backlog] : backlogs) {
    if (backlog.size() != 0 && backlog.is_delayed && delegate != nullptr) {
      RETURN_IF_ERROR(backlog.failure);
      // Ask whether a write could be saved right now.
      RETURN_IF_ERROR(delegate->check_backing(keyspace, /*is_delayed=*/false));
    }
  }
  return Status::success();
}

size_t WriteBuffer::unsaved_count() const {
  size_t count = 0;
  for (const auto& [keyspace, backlog] : backlogs) {
    count += backlog.size();
  }
  return count;
}

size_t WriteBuffer::bytes() const {
  size_t sum = 0;
  for (const auto& [keyspace, backlog] : backlogs) {
    sum += backlog.bytes();
  }
  return sum;
}

bool is_too_much_for_a_stop(const std::vector<std::shared_ptr<WriteBuffer>>& buffers) {
  size_t count = 0;
  size_t bytes = 0;
  for (const auto& buffer : buffers) {
    count += buffer->unsaved_count();
    bytes += buffer->bytes();
  }
  return count >= Backlog::kWritesMax || bytes >= Backlog::kBytesMax;
}

}  // namespace quorate::state
