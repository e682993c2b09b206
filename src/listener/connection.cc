// SPDX-License-Identifier: Apache-2.0
#include "listener/connection.h"

#include <algorithm>
#include <cstring>
#include <utility>

#include "base/assert.h"
#include "base/shrink.h"
#include "listener/connection_set.h"
#include "login/budget.h"

namespace quorate::listener {
namespace {

// The size limit of one write. The write timeout applies to each write, so a slow client only times
// out if it makes no progress, and not because its response is large.
constexpr size_t kWriteBytesMax = 256 * 1024;
constexpr size_t kWritePiecesMax = 32;
// A response up to this size is copied into the current buffer. A larger one is moved into a buffer
// of its own.
constexpr size_t kCopiedBytesMax = 4 * 1024;
// Once an output buffer has reached this size, further responses go into a new one.
constexpr size_t kPieceBytes = 256 * 1024;
// An input or output buffer up to this capacity is kept for reuse. The limit is small, because
// thousands of connections may be idle.
constexpr size_t kKeptBytesMax = 16 * 1024;
// The minimum capacity of an output buffer. It is too large for the small-string optimization, so
// the bytes keep their address if the vector of buffers grows during a write.
constexpr size_t kPieceBytesMin = 64;

}  // namespace

std::string& OutputBuffer::end() {
  if (pieces_.size() == writing_ || pieces_.back().shared != nullptr ||
      pieces_.back().own.size() >= kPieceBytes) {
    pieces_.emplace_back().own.reserve(kPieceBytesMin);
  }
  return pieces_.back().own;
}

void OutputBuffer::add(std::string&& bytes) {
  std::string& last = end();
  if (bytes.size() <= kCopiedBytesMax) {
    last.append(bytes);
    bytes.clear();
  } else if (last.empty()) {
    last = std::exchange(bytes, {});
  } else {
    pieces_.push_back({.own = std::exchange(bytes, {})});
  }
}

void OutputBuffer::add_shared(std::shared_ptr<const std::string> bytes) {
  pieces_.push_back({.shared = std::move(bytes)});
}

size_t OutputBuffer::bytes() const {
  size_t size = 0;
  for (const Chunk& piece : pieces_) {
    size += piece.bytes().size();
  }
  return size - offset_;
}

boost::asio::const_buffer OutputBuffer::first() const {
  const std::string& piece = pieces_.front().bytes();
  return {piece.data() + offset_, std::min(piece.size() - offset_, kWriteBytesMax)};
}

std::vector<boost::asio::const_buffer> OutputBuffer::begin_write() {
  ASSERT(writing_ == 0, "a write is already in progress");
  std::vector<boost::asio::const_buffer> buffers;
  size_t left = kWriteBytesMax;
  size_t skip = offset_;
  while (writing_ < pieces_.size() && left > 0 && buffers.size() < kWritePiecesMax) {
    const std::string& piece = pieces_[writing_++].bytes();
    buffers.emplace_back(piece.data() + skip, std::min(piece.size() - skip, left));
    left -= buffers.back().size();
    skip = 0;
  }
  return buffers;
}

void OutputBuffer::sent(size_t size) {
  writing_ = 0;
  offset_ += size;
  size_t gone = 0;
  while (gone < pieces_.size() && offset_ >= pieces_[gone].bytes().size()) {
    offset_ -= pieces_[gone++].bytes().size();
  }
  if (gone == pieces_.size() && gone > 0 && pieces_.back().shared == nullptr &&
      pieces_.back().own.capacity() <= kKeptBytesMax) {
    pieces_.back().own.clear();
    --gone;
  }
  pieces_.erase(pieces_.begin(), pieces_.begin() + static_cast<std::ptrdiff_t>(gone));
}

void OutputBuffer::drop() {
  pieces_.resize(writing_);
  if (writing_ == 0) {
    offset_ = 0;
  }
}

namespace {

// A connection lets other connections run after this many requests, or earlier if its responses are
// large.
constexpr int kRequestsAtOnce = 32;
// Most clients read the error for an oversized request only after they have sent all of it.
constexpr size_t kLingerBytesMax = 512 * 1024 * 1024;
// The timeout restarts each time that this many more bytes have arrived. So an upload over a slow
// link can finish, but a trickle cannot keep the connection open.
constexpr size_t kLingerProgressBytes = 128 * 1024;
constexpr Duration kLingerTimeout = Duration::seconds(2);
// A client that has not logged in must read its responses when they reach this size.
constexpr size_t kMeteredOutputBytesMax = 16 * 1024;

}  // namespace

Connection::Connection(std::shared_ptr<ConnectionSet> all, std::unique_ptr<Stream> stream,
                       AcceptInfo origin)
    : all_(std::move(all)),
      stream_(std::move(stream)),
      origin_(origin),
      peer_(stream_->peer()),
      since_(all_->now()),
      used_at_(since_),
      input_share_(all_->input()),
      output_share_(all_->output()) {}

Connection::~Connection() = default;

void Connection::start() {
  if (all_->logins() != nullptr && (stream_->is_encrypted() || needs_login())) {
    ticket_ = all_->logins()->admit(peer_, [this] { close(); });
    stream_->set_ticket(ticket_);
  } else {
    deadline_ = since_ + all_->limits().handshake_timeout;
  }
  stream_->handshake([self = shared_from_this()](const IoError& error) {
    const bool is_clear = error == in_the_clear();
    if ((error && !is_clear) || self->phase_ != Phase::kHandshake) {
      self->close();
      return;
    }
    self->phase_ = Phase::kOpen;
    self->deadline_ = Instant::never();
    if (is_clear) {
      self->refuse(RejectReason::kTlsExpected);
      return;
    }
    if (!self->needs_login()) {
      self->note_login();
    }
    self->on_open();
    self->read();
  });
}

void Connection::note_login() {
  if (ticket_ != nullptr) {
    std::exchange(ticket_, nullptr)->log_in();
  }
  if (is_open()) {
    stream_->note_login();
  }
}

bool Connection::is_login_overdue() const {
  return ticket_ != nullptr && all_->now() - since_ >= all_->logins()->timeout() / 2;
}

void Connection::reject() {
  if (!stream_->is_encrypted()) {
    phase_ = Phase::kOpen;
    refuse(RejectReason::kTooManyConnections);  // a new socket accepts the error without blocking
  }
  close();
}

// ---- requests -----------------------------------------------------------------------------------

bool Connection::is_full() const {
  if (is_metered()) {
    return output_bytes() >= kMeteredOutputBytesMax;
  }
  const ConnectionSet::Limits& limits = all_->limits();
  return expected_bytes_ >= limits.answer_bytes_max ||
         output_bytes() + expected_bytes_ >= limits.unread_bytes_max;
}

void Connection::advance() {
  if (advancing_) {
    return;
  }
  bool made_room = false;
  int left = kRequestsAtOnce;
  const size_t output_max = output_bytes() + all_->limits().answer_bytes_max;
  do {
    advancing_ = true;
    do {
      while (left > 0 && can_take() && (ticket_ != nullptr ? take_metered() : take_next())) {
        left = output_bytes() < output_max ? left - 1 : 0;
      }
    } while (on_pause());
    advancing_ = false;
    if (left == 0 && input_bytes() > 0 && is_open()) {
      flush();
      queue_up();
      return;
    }
    // Stop accepting requests once the client has closed its side, because a partial request can
    // then never be completed. During a server shutdown, stop as soon as no request is partly
    // received.
    const bool is_over =
        input_ended_ || (all_->is_draining() && input_bytes() == 0 && !is_within_request());
    if (is_over && can_take() && wants_input()) {
      end_requests();
    }
    const bool was_full = is_full();
    flush();
    made_room = was_full && can_take();
  } while (made_room);
  read();
}

// Like take_next(), but also charges the costs that the loop's processor time does not show.
bool Connection::take_metered() {
  const size_t before = output_bytes();
  const bool has_taken = take_next();
  if (ticket_ != nullptr) {
    ticket_->charge_memory(std::max(output_bytes(), before) - before);
    if (is_open() && !may_take()) {  // before a login, a request waits mainly for this
      ticket_->charge_password_check();
    }
  }
  return has_taken;
}

void Connection::queue_up() {
  if (std::exchange(queued_, true)) {
    return;
  }
  if (is_metered()) {
    ticket_->run([self = shared_from_this()] { self->on_turn(); });
  } else {
    all_->queue(shared_from_this());
  }
}

void Connection::on_turn() {
  queued_ = false;
  if (is_open()) {
    advance();
  }
}

void Connection::wake() {
  if (!std::exchange(woken_, true)) {
    all_->wake(shared_from_this());
  }
}

void Connection::on_woken() {
  woken_ = false;
  if (is_open() && input_bytes() == 0) {
    advance();
    return;
  }
  flush();
  if (is_open()) {
    queue_up();
  }
}

void Connection::end_requests() {
  if (is_open()) {
    phase_ = Phase::kClosing;
    deadline_ = Instant::never();
  }
}

// ---- input --------------------------------------------------------------------------------------

void Connection::drop_input() {
  input_begin_ = input_end_ = 0;
  if (!reading_) {
    std::string().swap(input_);
  }
  if (has_pending_responses()) {
    (void)hold_input();  // the requests in flight still use memory
  } else {
    input_share_.drop();
  }
}

// Makes space for the next read, and keeps the unconsumed input. The buffer only grows as bytes
// arrive, so a client cannot reserve memory by claiming a large length.
void Connection::make_room() {
  const InputBufferSizes room = plan_room();
  if (input_begin_ == input_end_) {
    input_begin_ = input_end_ = 0;
    if (input_.size() < room.wanted || input_.size() > room.kept_max) {
      input_.resize(room.wanted);
      if (input_.capacity() > std::max(room.wanted, kKeptBytesMax)) {
        shrink_to_fit(input_);
      }
    }
  }
  if (input_end_ < input_.size()) {
    return;
  }
  if (input_begin_ > 0) {
    std::memmove(input_.data(), input_.data() + input_begin_, input_bytes());
    input_end_ -= std::exchange(input_begin_, 0);
  }
  if (input_end_ * 2 > input_.size() && input_.size() < room.max) {
    input_.resize(std::min(input_.size() * 2, room.max));
  }
}

void Connection::read() {
  const bool is_wanted = phase_ == Phase::kLingering || (is_open() && !is_full() && wants_input());
  if (input_ended_ || !is_wanted) {
    return;
  }
  if (reading_) {
    (void)hold_input();  // releases the memory of requests that have been answered
    return;
  }
  make_room();
  awaits_input_memory_ = !hold_input() && can_take();
  if (awaits_input_memory_) {
    // If earlier requests are in flight, their responses free memory and resume the reading.
    if (!has_pending_responses()) {
      refuse(RejectReason::kTooMuchInput);
    }
    return;
  }
  if (input_end_ == input_.size()) {
    return;  // the buffer is full, and no request can be started now
  }
  reading_ = true;
  stream_->read_some(
      boost::asio::mutable_buffer(input_.data() + input_end_, input_.size() - input_end_),
      [self = shared_from_this()](const IoError& error, size_t size) {
        self->reading_ = false;
        self->on_read(error, size);
      });
}

void Connection::on_read(const IoError& error, size_t size) {
  input_ended_ = input_ended_ || error;
  if (is_open() && !error) {
    used_at_ = all_->now();
    input_end_ += size;
    all_->traffic.received += size;
    filled_ = input_end_ == input_.size();
    advance();
  } else if (is_open()) {
    on_input_end();
  } else if (phase_ == Phase::kLingering) {
    if (lingered_bytes_ % kLingerProgressBytes + size >= kLingerProgressBytes) {
      deadline_ = all_->now() + kLingerTimeout;
    }
    lingered_bytes_ += size;
    if (error || lingered_bytes_ > kLingerBytesMax) {
      close();
    } else {
      read();
    }
  }
}

// ---- output -------------------------------------------------------------------------------------

bool Connection::hold_output(size_t wanted) {
  if (output_share_.hold(wanted)) {
    return true;
  }
  const Instant now = all_->now();
  for (const std::shared_ptr<Connection>& other : all_->all()) {
    if (other.get() != this && other->is_stuck(now)) {
      other->close();
    }
  }
  return output_share_.hold(wanted);
}

bool Connection::has_room_for(size_t bytes) {
  const bool has_room = hold_output(output_memory_bytes() + expected_bytes_ + bytes);
  count_output();
  return has_room;
}

bool Connection::has_delivered(uint64_t bytes) {
  if (delivered_ < bytes && !is_closed()) {
    const uint64_t missing = std::min<uint64_t>(stream_->unacknowledged(), written_);
    delivered_ = std::max(delivered_, written_ - missing);
  }
  return delivered_ >= bytes;
}

bool Connection::is_stuck(Instant now) const {
  return writing_ && output_memory_bytes() > ByteBudget::kFreeBytes &&
         write_deadline_ - all_->limits().write_timeout + kStuckTime <= now;
}

void Connection::note_progress() {
  for (UniqueFunction<void()>& wake : std::exchange(wakes_, {})) {
    wake();
  }
}

// Sends pending output, and wakes the callbacks of notify_on_progress(). It is called after each
// completed response and each completed write.
void Connection::flush() {
  if (!wakes_.empty()) {
    note_progress();
  }
  if (phase_ == Phase::kClosed) {
    return;
  }
  // Check the budget even during a write, which never ends if the client has stopped reading.
  if (!hold_output(output_memory_bytes())) {
    // The server has no memory for these responses. An error response could be wrong, because the
    // requests may have been executed, so close the connection.
    close();
    return;
  }
  count_output();
  if (writing_) {
    return;
  }
  // Try a synchronous write first. The socket nearly always accepts everything, which saves an
  // asynchronous operation.
  if (output_.is_single() && output_.bytes() > 0) {
    const size_t size = stream_->write_now(output_.first());
    output_.sent(size);
    written_ += size;
    all_->traffic.sent += size;
    count_output();
  }
  if (output_.bytes() > 0) {
    write();
  } else if (phase_ == Phase::kClosing && !has_pending_responses()) {
    linger();
  }
}

void Connection::write() {
  writing_ = true;
  write_deadline_ = all_->now() + all_->limits().write_timeout;
  stream_->write(output_.begin_write(),
                 [self = shared_from_this()](const IoError& error, size_t size) {
                   self->writing_ = false;
                   self->on_written(error, size);
                 });
}

void Connection::on_written(const IoError& error, size_t size) {
  if (phase_ == Phase::kClosed) {
    // close() had to keep the buffers of this write, and they no longer count against the budget.
    // Free them now, because a request in flight can keep this object alive for many seconds.
    output_ = {};
    return;
  }
  if (error) {
    close();
    return;
  }
  const bool was_full = is_full();
  output_.sent(size);
  written_ += size;
  all_->traffic.sent += size;
  if (was_full && is_open()) {
    advance();
  } else {
    flush();
  }
}

void Connection::linger() {
  if (input_ended_) {
    close();
    return;
  }
  phase_ = Phase::kLingering;
  deadline_ = all_->now() + kLingerTimeout;
  stream_->finish_writing();
  input_begin_ = input_end_ = 0;
  read();
}

// ---- timeouts and closing -----------------------------------------------------------------------

void Connection::on_sweep(Instant now) {
  if (writing_ && now >= write_deadline_) {
    close();
  } else if (is_open()) {
    check_time(now);
  } else if (!writing_ && now >= deadline_) {
    close();
  }
}

void Connection::drain() {
  if (phase_ == Phase::kHandshake) {
    close();
  } else if (is_open()) {
    on_drain();
  }
}

void Connection::close() {
  if (phase_ == Phase::kClosed) {
    return;
  }
  // Keep this object alive, because forget() below may drop the last other reference.
  const std::shared_ptr<Connection> self = shared_from_this();
  // has_delivered() must still work after the socket is closed. So ask the socket one last time how
  // many bytes the client has acknowledged.
  (void)has_delivered(written_);
  phase_ = Phase::kClosed;
  stream_->close();
  if (ticket_ != nullptr) {
    std::exchange(ticket_, nullptr)->release();
  }
  on_closed();
  note_progress();
  output_.drop();
  output_share_.drop();
  all_->forget(*this);
}

}  // namespace quorate::listener
