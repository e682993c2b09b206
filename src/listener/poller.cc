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
  Reactor(asio::io_context& loop, int set) : descriptor(loop, set) {}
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
  poller->listen();
  return poller;
}

Poller::Token Poller::add(int descriptor, Pollable& watched) {
  if (free_.empty()) {
    free_.push_back(static_cast<uint32_t>(places_.size()));
    places_.emplace_back();
  }
  const uint32_t number = free_.back();
  PollSlot& slot = places_[number];
  const Token token = Token{slot.uses} << 32 | number;
  epoll_event event{};
  event.events = EPOLLIN | EPOLLOUT | EPOLLRDHUP | EPOLLET;
  event.data.u64 = token;
  if (::epoll_ctl(reactor_->descriptor.native_handle(), EPOLL_CTL_ADD, descriptor, &event) != 0) {
    return kNone;
  }
  free_.pop_back();
  slot.watched = &watched;
  return token;
}

void Poller::remove(Token token, int descriptor) {
  ASSERT(find(token) != nullptr, "the descriptor is not registered with the poller");
  (void)::epoll_ctl(reactor_->descriptor.native_handle(), EPOLL_CTL_DEL, descriptor, nullptr);
  const auto number = static_cast<uint32_t>(token);
  places_[number].watched = nullptr;
  ++places_[number].uses;
  free_.push_back(number);
}

Poller::Pollable* Poller::find(Token token) const {
  const auto number = static_cast<uint32_t>(token);
  if (number >= places_.size() || places_[number].uses != static_cast<uint32_t>(token >> 32)) {
    return nullptr;
  }
  return places_[number].watched;
}

void Poller::listen() {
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
  events_done_ = 0;
  serve();
}

void Poller::serve() {
  const size_t end = std::min(events_done_ + kClientsAtOnce, events_count_);
  while (events_done_ < end) {
    const epoll_event& event = events_[events_done_++];
    // A callback for an earlier event may have closed this event's connection.
    if (Pollable* const watched = find(event.data.u64)) {
      watched->on_ready(event.events);
    }
  }
  if (events_done_ == events_count_) {
    listen();
    return;
  }
  asio::post(loop_, [weak = weak_from_this()] {
    if (const std::shared_ptr<Poller> self = weak.lock()) {
      self->serve();
    }
  });
}

void Poller::again(Token token) { batch().again.push_back(token); }

void Poller::again_slowly(Token token) {
  if (slow_.empty()) {
    post_slow_call();
  }
  slow_.push_back(token);
}

void Poller::post_slow_call() {
  asio::post(loop_, [self = shared_from_this()] {
    if (Pollable* const watched = self->find(self->slow_.front())) {
      watched->on_slow_call();
    }
    self->slow_.pop_front();
    if (!self->slow_.empty()) {
      self->post_slow_call();
    }
  });
}

void Poller::later(Stream::Done done, const IoError& error, size_t size) {
  batch().ended.push_back({std::move(done), error, size});
}

Poller::DeferredCallbacks& Poller::batch() {
  if (batch_ == nullptr) {
    auto owned = std::make_unique<DeferredCallbacks>();
    batch_ = owned.get();
    post(std::move(owned));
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
  size_t left = kClientsAtOnce;
  for (; batch->ended_done < batch->ended.size() && left > 0; --left) {
    Completion& each = batch->ended[batch->ended_done++];
    each.done(each.error, each.size);
  }
  for (; batch->again_done < batch->again.size() && left > 0; --left) {
    if (Pollable* const watched = find(batch->again[batch->again_done++])) {
      watched->on_ready(0);
    }
  }
  if (batch->ended_done < batch->ended.size() || batch->again_done < batch->again.size()) {
    post(std::move(batch));
  }
}

}  // namespace quorate::listener
