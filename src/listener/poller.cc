// SPDX-License-Identifier: Apache-2.0
#include "listener/poller.h"

#include <fcntl.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>
#include <boost/asio/error.hpp>
#include <boost/asio/posix/stream_descriptor.hpp>
#include <boost/asio/post.hpp>

#include <algorithm>
#include <array>
#include <cerrno>
#include <cstring>

#include "base/assert.h"
#include "listener/stream.h"

namespace quorate::listener {
namespace {

namespace asio = boost::asio;

// The number of clients that one handler of the event loop serves before it lets other handlers
// run.
constexpr size_t kClientsAtOnce = 32;

}  // namespace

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
      watched->on_ready(0);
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

namespace {

namespace asio = boost::asio;
using asio::ip::tcp;

constexpr size_t kPiecesPerCall = 16;
// A read into a larger buffer belongs to an upload, and its callback may copy megabytes.
constexpr size_t kSmallReadBytesMax = 16 * 1024;

IoError error_of(int number) { return {number, boost::system::system_category()}; }

// True if a signal has interrupted the system call, so that it must be repeated.
bool interrupted(ssize_t result) { return result < 0 && errno == EINTR; }
bool would_block(ssize_t result) { return result < 0 && (errno == EAGAIN || errno == EWOULDBLOCK); }

// A stream without TLS. It reads and writes its socket directly, and uses the Poller to wait until
// the socket is ready.
class PlainStream final : public Stream, private Poller::Pollable {
 public:
  PlainStream(std::shared_ptr<Poller> poller, tcp::socket socket, std::string peer)
      : poller_(std::move(poller)), peer_(std::move(peer)) {
    IoError error;
    descriptor_ = socket.release(error);
    if (error) {
      descriptor_ = -1;
      return;
    }
    const int flags = ::fcntl(descriptor_, F_GETFL, 0);
    (void)::fcntl(descriptor_, F_SETFL, flags | O_NONBLOCK);
    token_ = poller_->add(descriptor_, *this);
    if (token_ == Poller::kNone) {
      ::close(std::exchange(descriptor_, -1));
    }
  }
  ~PlainStream() override { close(); }

  void handshake(UniqueFunction<void(const IoError&)> done) override {
    const IoError error = descriptor_ < 0 ? IoError(asio::error::not_connected) : IoError();
    poller_->later(
        [done = std::move(done)](const IoError& result, size_t) mutable { done(result); }, error,
        0);
  }
  void read_some(asio::mutable_buffer into, Done done) override;
  void write(std::vector<asio::const_buffer> pieces, Done done) override;
  [[nodiscard]] size_t write_now(asio::const_buffer bytes) override;
  void finish_writing() override {
    if (descriptor_ >= 0) {
      (void)::shutdown(descriptor_, SHUT_WR);
    }
  }
  void close() override;
  [[nodiscard]] bool peer_left() override { return hung_up_; }
  [[nodiscard]] size_t unacknowledged() override { return unacknowledged_of(descriptor_); }
  [[nodiscard]] std::string peer() const override { return peer_; }

 private:
  void on_ready(uint32_t events) override;
  void schedule_read();
  void receive();
  void send();
  [[nodiscard]] ssize_t send_some();
  void advance(size_t size);
  void end_write(const IoError& error);

  const std::shared_ptr<Poller> poller_;
  const std::string peer_;
  int descriptor_ = -1;
  Poller::Token token_ = Poller::kNone;
  bool readable_ = false;  // there may be something to read
  bool hung_up_ = false;   // the peer has closed, so epoll will report no further event
  bool awaits_slow_call_ = false;

  Done reading_;
  asio::mutable_buffer into_;
  Done writing_;
  std::vector<asio::const_buffer> pieces_;
  size_t piece_ = 0;  // the first piece that is not completely written
  size_t written_ = 0;
};

void PlainStream::read_some(asio::mutable_buffer into, Done done) {
  ASSERT(!reading_, "a read is already in progress");
  if (descriptor_ < 0) {
    poller_->later(std::move(done), asio::error::bad_descriptor, 0);
    return;
  }
  into_ = into;
  reading_ = std::move(done);
  if (readable_) {
    schedule_read();
  }
}

void PlainStream::schedule_read() {
  if (into_.size() <= kSmallReadBytesMax) {
    poller_->again(token_);
  } else if (!std::exchange(awaits_slow_call_, true)) {
    poller_->again_slowly(token_);
  }
}

// receive() must be the last thing that this function does, because its callback may destroy the
// stream.
void PlainStream::on_ready(uint32_t events) {
  constexpr uint32_t kEnds = EPOLLRDHUP | EPOLLHUP | EPOLLERR;
  hung_up_ = hung_up_ || (events & kEnds) != 0;
  readable_ = readable_ || (events & (EPOLLIN | kEnds)) != 0;
  if (writing_ && (events & (EPOLLOUT | EPOLLHUP | EPOLLERR)) != 0) {
    send();
  }
  awaits_slow_call_ = awaits_slow_call_ && events != 0;
  if (!reading_ || !readable_) {
    return;
  }
  if (events != 0 && into_.size() > kSmallReadBytesMax) {
    return schedule_read();
  }
  receive();
}

void PlainStream::receive() {
  ssize_t result = 0;
  do {
    result = ::recv(descriptor_, into_.data(), into_.size(), 0);
  } while (interrupted(result));
  if (would_block(result)) {
    readable_ = false;
    return;
  }
  IoError error;
  if (result < 0) {
    error = error_of(errno);
  } else if (result == 0) {
    error = IoError(asio::error::eof);
  }
  const size_t size = result > 0 ? static_cast<size_t>(result) : 0;
  readable_ = hung_up_ || size == into_.size();
  Done done = std::move(reading_);
  reading_.reset();
  done(error, size);
}

void PlainStream::write(std::vector<asio::const_buffer> pieces, Done done) {
  ASSERT(!writing_, "a write is already in progress");
  if (descriptor_ < 0) {
    poller_->later(std::move(done), asio::error::bad_descriptor, 0);
    return;
  }
  pieces_ = std::move(pieces);
  piece_ = written_ = 0;
  writing_ = std::move(done);
  send();
}

size_t PlainStream::write_now(asio::const_buffer bytes) {
  ASSERT(!writing_, "a write is already in progress");
  if (descriptor_ < 0) {
    return 0;
  }
  const ssize_t result = ::send(descriptor_, bytes.data(), bytes.size(), MSG_NOSIGNAL);
  if (result <= 0) {
    return 0;
  }
  return static_cast<size_t>(result);
}

void PlainStream::send() {
  while (piece_ < pieces_.size()) {
    const ssize_t result = send_some();
    if (would_block(result)) {
      return;
    }
    if (result < 0 && errno != EINTR) {
      end_write(error_of(errno));
      return;
    }
    advance(result > 0 ? static_cast<size_t>(result) : 0);
  }
  end_write({});
}

ssize_t PlainStream::send_some() {
  std::array<iovec, kPiecesPerCall> parts;
  const size_t count = std::min(pieces_.size() - piece_, parts.size());
  for (size_t at = 0; at < count; ++at) {
    const asio::const_buffer& piece = pieces_[piece_ + at];
    parts[at] = {const_cast<void*>(piece.data()), piece.size()};
  }
  if (count == 1) {
    return ::send(descriptor_, parts[0].iov_base, parts[0].iov_len, MSG_NOSIGNAL);
  }
  msghdr message{};
  message.msg_iov = parts.data();
  message.msg_iovlen = count;
  return ::sendmsg(descriptor_, &message, MSG_NOSIGNAL);
}

void PlainStream::advance(size_t size) {
  written_ += size;
  while (piece_ < pieces_.size() && size >= pieces_[piece_].size()) {
    size -= pieces_[piece_].size();
    ++piece_;
  }
  if (size > 0) {
    pieces_[piece_] += size;
  }
}

void PlainStream::end_write(const IoError& error) {
  Done done = std::move(writing_);
  writing_.reset();
  poller_->later(std::move(done), error, written_);
}

void PlainStream::close() {
  if (descriptor_ < 0) {
    return;
  }
  poller_->remove(token_, descriptor_);
  (void)::shutdown(descriptor_, SHUT_RDWR);
  (void)::close(std::exchange(descriptor_, -1));
  for (Done* const pending : {&reading_, &writing_}) {
    if (*pending) {
      Done done = std::move(*pending);
      pending->reset();
      poller_->later(std::move(done), asio::error::operation_aborted, 0);
    }
  }
}

}  // namespace

std::unique_ptr<Stream> make_plain_stream(std::shared_ptr<Poller> poller, tcp::socket socket) {
  std::string peer = peer_of(socket);
  return std::make_unique<PlainStream>(std::move(poller), std::move(socket), std::move(peer));
}

}  // namespace quorate::listener
