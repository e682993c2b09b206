// SPDX-License-Identifier: Apache-2.0
#include "listener/poller.h"

#include <sys/epoll.h>
#include <boost/asio/posix/stream_descriptor.hpp>
#include <boost/asio/post.hpp>

#include <algorithm>
#include <cerrno>
#include <cstring>

#include "base/assert.h"
#include "listener/stream.h"

namespace quorate::listener {

namespace asio = boost::asio;

struct Poller::Reactor {
  Reactor(asio::io_context& loop, int epoll_fd) : descriptor(loop, epoll_fd) {}
  asio::posix::stream_descriptor descriptor;
};

Poller::Poller(asio::io_context& loop, int descriptor)
    : loop_(loop), reactor_(std::make_unique<Reactor>(loop, descriptor)) {}

Poller::~Poller() = default;

Result<std::shared_ptr<Poller>> Poller::open(asio::io_context& loop) {
  const int descriptor = ::epoll_create1(EPOLL_CLOEXEC);
  if (descriptor < 0) {
    return Status(Code::kUnavailable,
                  std::string("cannot create an epoll instance: ") + std::strerror(errno));
  }
  std::shared_ptr<Poller> poller(new Poller(loop, descriptor));
  poller->await_events();
  return poller;
}

Poller::Token Poller::add(int descriptor, Pollable& pollable) {
  if (free_slots_.empty()) {
    free_slots_.push_back(static_cast<uint32_t>(slots_.size()));
    slots_.emplace_back();
  }
  const uint32_t slot_index = free_slots_.back();
  PollSlot& slot = slots_[slot_index];
  const Token token = Token{slot.generation} << 32 | slot_index;
  epoll_event event{};
  event.events = EPOLLIN | EPOLLOUT | EPOLLRDHUP | EPOLLET;
  event.data.u64 = token;
  if (::epoll_ctl(reactor_->descriptor.native_handle(), EPOLL_CTL_ADD, descriptor, &event) != 0) {
    return kNone;
  }
  free_slots_.pop_back();
  slot.pollable = &pollable;
  return token;
}

void Poller::remove(Token token, int descriptor) {
  ASSERT(find(token) != nullptr, "the descriptor is not registered with the poller");
  (void)::epoll_ctl(reactor_->descriptor.native_handle(), EPOLL_CTL_DEL, descriptor, nullptr);
  const auto slot_index = static_cast<uint32_t>(token);
  slots_[slot_index].pollable = nullptr;
  ++slots_[slot_index].generation;
  free_slots_.push_back(slot_index);
}

Poller::Pollable* Poller::find(Token token) const {
  const auto slot_index = static_cast<uint32_t>(token);
  if (slot_index >= slots_.size() ||
      slots_[slot_index].generation != static_cast<uint32_t>(token >> 32)) {
    return nullptr;
  }
  return slots_[slot_index].pollable;
}

void Poller::await_events() {
  reactor_->descriptor.async_wait(asio::posix::stream_descriptor::wait_read,
                                  [weak = weak_from_this()](const IoError& error) {
                                    const std::shared_ptr<Poller> self = weak.lock();
                                    if (!error && self != nullptr) {
                                      self->poll_events();
                                    }
                                  });
}

void Poller::poll_events() {
  const int count =
      ::epoll_wait(reactor_->descriptor.native_handle(), events_.data(), kEventsMax, 0);
  events_count_ = static_cast<size_t>(std::max(count, 0));
  next_event_ = 0;
  dispatch_events();
}

void Poller::dispatch_events() {
  const size_t end = std::min(next_event_ + kClientsPerHandler, events_count_);
  while (next_event_ < end) {
    const epoll_event& event = events_[next_event_++];
    // A callback for an earlier event may have closed this event's connection.
    if (Pollable* const pollable = find(event.data.u64)) {
      pollable->on_ready(event.events);
    }
  }
  if (next_event_ == events_count_) {
    await_events();
    return;
  }
  asio::post(loop_, [weak = weak_from_this()] {
    if (const std::shared_ptr<Poller> self = weak.lock()) {
      self->dispatch_events();
    }
  });
}

void Poller::schedule_ready(Token token) { current_batch().ready_tokens.push_back(token); }

void Poller::schedule_slow_call(Token token) {
  if (slow_calls_.empty()) {
    post_slow_call();
  }
  slow_calls_.push_back(token);
}

void Poller::post_slow_call() {
  asio::post(loop_, [self = shared_from_this()] {
    if (Pollable* const pollable = self->find(self->slow_calls_.front())) {
      pollable->on_slow_call();
    }
    self->slow_calls_.pop_front();
    if (!self->slow_calls_.empty()) {
      self->post_slow_call();
    }
  });
}

void Poller::post_completion(Stream::Done done, const IoError& error, size_t size) {
  current_batch().completions.push_back({std::move(done), error, size});
}

Poller::DeferredCallbacks& Poller::current_batch() {
  if (batch_ == nullptr) {
    auto new_batch = std::make_unique<DeferredCallbacks>();
    batch_ = new_batch.get();
    post(std::move(new_batch));
  }
  return *batch_;
}

void Poller::post(std::unique_ptr<DeferredCallbacks> batch) {
  asio::post(loop_, [self = shared_from_this(), batch = std::move(batch)]() mutable {
    self->run(std::move(batch));
  });
}

void Poller::run(std::unique_ptr<DeferredCallbacks> batch) {
  if (batch_ == batch.get()) {
    batch_ = nullptr;  // completions that are added from now on go into the next batch
  }
  size_t left = kClientsPerHandler;
  for (; batch->next_completion < batch->completions.size() && left > 0; --left) {
    Completion& completion = batch->completions[batch->next_completion++];
    completion.done(completion.error, completion.size);
  }
  for (; batch->next_ready_token < batch->ready_tokens.size() && left > 0; --left) {
    if (Pollable* const pollable = find(batch->ready_tokens[batch->next_ready_token++])) {
      pollable->on_ready(0);
    }
  }
  if (batch->next_completion < batch->completions.size() ||
      batch->next_ready_token < batch->ready_tokens.size()) {
    post(std::move(batch));
  }
}

}  // namespace quorate::listener
