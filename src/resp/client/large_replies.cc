// SPDX-License-Identifier: Apache-2.0
#include "resp/client/large_replies.h"

#include <algorithm>
#include <utility>

#include "base/codec.h"
#include "base/prng.h"

namespace quorate::resp {
namespace {

// Only one piece of a reply is in flight, so Raft's messages on the same link never wait for long.
constexpr size_t kReplyChunkBytes = 1024 * 1024;

std::string encode_chunk_request(uint64_t id, uint64_t offset) {
  std::string request;
  Writer writer(request);
  writer.u64(id);
  writer.u64(offset);
  return request;
}

}  // namespace

LargeReplies::LargeReplies(const env::Clock& clock, env::Timer& timer, uint64_t seed,
                           ReadFromPeer read_from_peer)
    : clock_(clock),
      timer_(timer),
      read_from_peer_(std::move(read_from_peer)),
      budget_(std::make_shared<listener::ByteBudget>(listener::ByteBudget::kBytesMax)),
      last_id_(mix64(seed) >> 1) {}

void LargeReplies::share_budget(std::shared_ptr<listener::ByteBudget> budget,
                                UniqueFunction<void()> on_budget_exhausted) {
  budget_ = std::move(budget);
  on_budget_exhausted_ = std::move(on_budget_exhausted);
}

Status LargeReplies::out_of_memory_error() {
  return Status(Code::kResourceExhausted,
                "other clients' unread responses leave no memory for this one; try again",
                Reason::kOverloaded);
}

bool LargeReplies::reserve(uint64_t id, size_t bytes) {
  Reply& reply = replies_.try_emplace(id, Reply{listener::ByteReservation(budget_)}).first->second;
  if (bytes + kHeadroomBytes <= budget_->available() + reply.reserved_bytes &&
      reply.reservation.try_reserve(bytes)) {
    reply.reserved_bytes = bytes;
    return true;
  }
  erase(id);
  if (on_budget_exhausted_) {
    // The caller may be a state machine, which must not be entered again by a closing connection.
    timer_.defer(lifetime_.guard([this] { on_budget_exhausted_(); }));
  }
  return false;
}

void LargeReplies::put(uint64_t id, std::string bytes) {
  Reply& reply = replies_.at(id);
  reply.bytes = std::move(bytes);
  reply.used_at = clock_.now();
  erase_when_idle(id);
}

void LargeReplies::erase_when_idle(uint64_t id) {
  const auto found = replies_.find(id);
  if (found == replies_.end()) {
    return;
  }
  const Instant expires_at = found->second.used_at + kIdleTimeout;
  if (expires_at <= clock_.now()) {
    return erase(id);
  }
  timer_.start(expires_at, lifetime_.guard([this, id] { erase_when_idle(id); }));
}

std::string LargeReplies::extract(uint64_t id) {
  return std::move(replies_.extract(id).mapped().bytes);
}

void LargeReplies::fetch(const Location& location, FetchCallback done) {
  if (replies_.contains(location.id)) {
    return done(extract(location.id));
  }
  const uint64_t local_id = new_id();
  if (!reserve(local_id, location.bytes)) {
    // A request for the end of the reply frees it on the other node.
    read_from_peer_(location.node, encode_chunk_request(location.id, location.bytes),
                    [](std::string_view) {});
    return done(out_of_memory_error());
  }
  replies_.at(local_id).bytes.reserve(location.bytes);
  fetch_next_chunk(location, local_id, std::move(done));
}

void LargeReplies::fetch_next_chunk(const Location& location, uint64_t local_id,
                                    FetchCallback done) {
  const size_t offset = replies_.at(local_id).bytes.size();
  if (offset == location.bytes) {
    return done(extract(local_id));
  }
  auto on_chunk = [this, location, local_id, offset,
                   done = std::move(done)](std::string_view chunk) mutable {
    if (chunk.empty() || chunk.size() > location.bytes - offset) {
      erase(local_id);
      return done(Status(Code::kUnavailable, "cannot fetch the response from the leader"));
    }
    replies_.at(local_id).bytes.append(chunk);
    fetch_next_chunk(location, local_id, std::move(done));
  };
  read_from_peer_(location.node, encode_chunk_request(location.id, offset),
                  lifetime_.guard(std::move(on_chunk)));
}

std::string LargeReplies::read_chunk(std::string_view request) {
  Reader reader(request);
  const auto found = replies_.find(reader.u64());
  const uint64_t offset = reader.u64();
  if (!reader.done() || found == replies_.end() || offset > found->second.bytes.size()) {
    return {};
  }
  Reply& reply = found->second;
  reply.used_at = clock_.now();
  std::string chunk = reply.bytes.substr(offset, kReplyChunkBytes);
  if (offset + chunk.size() == reply.bytes.size()) {
    replies_.erase(found);
  }
  return chunk;
}

}  // namespace quorate::resp
