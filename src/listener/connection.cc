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
constexpr size_t kWriteChunksMax = 32;
// A response up to this size is copied into the current buffer. A larger one is moved into a buffer
// of its own.
constexpr size_t kCopiedBytesMax = 4 * 1024;
// Once an output buffer has reached this size, further responses go into a new one.
constexpr size_t kChunkBytes = 256 * 1024;
// An input or output buffer up to this capacity is kept for reuse. The limit is small, because
// thousands of connections may be idle.
constexpr size_t kReusedBufferBytesMax = 16 * 1024;
// A full input buffer up to this size grows eightfold, because each step costs a copy and a read.
constexpr size_t kFastGrowthBytesMax = 32 * 1024;
// The minimum capacity of an output buffer. It is too large for the small-string optimization, so
// the bytes keep their address if the vector of buffers grows during a write.
constexpr size_t kChunkBytesMin = 64;

}  // namespace

std::string& OutputBuffer::appendable_tail() {
  if (chunks_.size() == chunks_in_flight_ || chunks_.back().shared != nullptr ||
      chunks_.back().owned.size() >= kChunkBytes) {
    chunks_.emplace_back().owned.reserve(kChunkBytesMin);
  }
  return chunks_.back().owned;
}

void OutputBuffer::add(std::string&& bytes) {
  std::string& last = appendable_tail();
  if (bytes.size() <= kCopiedBytesMax) {
    last.append(bytes);
    bytes.clear();
  } else if (last.empty()) {
    last = std::exchange(bytes, {});
  } else {
    chunks_.push_back({.owned = std::exchange(bytes, {})});
  }
}

void OutputBuffer::add_shared(std::shared_ptr<const std::string> bytes) {
  chunks_.push_back({.shared = std::move(bytes)});
}

size_t OutputBuffer::bytes() const {
  size_t size = 0;
  for (const Chunk& chunk : chunks_) {
    size += chunk.bytes().size();
  }
  return size - offset_;
}

boost::asio::const_buffer OutputBuffer::first_unsent() const {
  const std::string& chunk = chunks_.front().bytes();
  return {chunk.data() + offset_, std::min(chunk.size() - offset_, kWriteBytesMax)};
}

std::vector<boost::asio::const_buffer> OutputBuffer::begin_write() {
  ASSERT(chunks_in_flight_ == 0, "a write is already in progress");
  std::vector<boost::asio::const_buffer> buffers;
  size_t bytes_left = kWriteBytesMax;
  size_t skip = offset_;
  while (chunks_in_flight_ < chunks_.size() && bytes_left > 0 && buffers.size() < kWriteChunksMax) {
    const std::string& chunk = chunks_[chunks_in_flight_++].bytes();
    buffers.emplace_back(chunk.data() + skip, std::min(chunk.size() - skip, bytes_left));
    bytes_left -= buffers.back().size();
    skip = 0;
  }
  return buffers;
}

void OutputBuffer::on_sent(size_t size) {
  chunks_in_flight_ = 0;
  offset_ += size;
  size_t sent_chunks = 0;
  while (sent_chunks < chunks_.size() && offset_ >= chunks_[sent_chunks].bytes().size()) {
    offset_ -= chunks_[sent_chunks++].bytes().size();
  }
  if (sent_chunks == chunks_.size() && sent_chunks > 0 && chunks_.back().shared == nullptr &&
      chunks_.back().owned.capacity() <= kReusedBufferBytesMax) {
    chunks_.back().owned.clear();
    --sent_chunks;
  }
  chunks_.erase(chunks_.begin(), chunks_.begin() + static_cast<std::ptrdiff_t>(sent_chunks));
}

void OutputBuffer::discard_unsent() {
  chunks_.resize(chunks_in_flight_);
  if (chunks_in_flight_ == 0) {
    offset_ = 0;
  }
}

namespace {

// A connection lets other connections run after this many requests, or earlier if its responses are
// large.
constexpr int kRequestBurstMax = 32;
// Most clients read the error for an oversized request only after they have sent all of it.
constexpr size_t kLingerBytesMax = 512 * 1024 * 1024;
// The timeout restarts each time that this many more bytes have arrived. So an upload over a slow
// link can finish, but a trickle cannot keep the connection open.
constexpr size_t kLingerProgressBytes = 128 * 1024;
constexpr Duration kLingerTimeout = Duration::seconds(2);
// A client that has not logged in must read its responses when they reach this size.
constexpr size_t kMeteredOutputBytesMax = 16 * 1024;

}  // namespace

Connection::Connection(std::shared_ptr<ConnectionSet> connection_set,
                       std::unique_ptr<Stream> stream, AcceptInfo accept_info)
    : connection_set_(std::move(connection_set)),
      stream_(std::move(stream)),
      accept_info_(accept_info),
      peer_(stream_->peer()),
      connected_at_(connection_set_->now()),
      last_active_at_(connected_at_),
      input_reservation_(connection_set_->input_budget()),
      output_reservation_(connection_set_->output_budget()) {}

Connection::~Connection() = default;

void Connection::start() {
  if (connection_set_->login_budget() != nullptr && (stream_->is_encrypted() || needs_login())) {
    login_ticket_ = connection_set_->login_budget()->admit(peer_, [this] { close(); });
    stream_->set_ticket(login_ticket_);
  } else {
    deadline_ = connected_at_ + connection_set_->limits().handshake_timeout;
  }
  stream_->handshake([self = shared_from_this()](const IoError& error) {
    const bool is_plaintext = error == plaintext_on_tls_error();
    if ((error && !is_plaintext) || self->phase_ != Phase::kHandshake) {
      self->close();
      return;
    }
    self->phase_ = Phase::kOpen;
    self->deadline_ = Instant::never();
    if (is_plaintext) {
      self->refuse(RejectReason::kTlsExpected);
      return;
    }
    if (!self->needs_login()) {
      self->on_authenticated();
    }
    self->on_open();
    self->read();
  });
}

void Connection::on_authenticated() {
  if (login_ticket_ != nullptr) {
    std::exchange(login_ticket_, nullptr)->on_authenticated();
  }
  if (is_open()) {
    stream_->on_authenticated();
  }
}

bool Connection::is_login_overdue() const {
  return login_ticket_ != nullptr &&
         connection_set_->now() - connected_at_ >= connection_set_->login_budget()->timeout() / 2;
}

void Connection::reject() {
  if (!stream_->is_encrypted()) {
    phase_ = Phase::kOpen;
    refuse(RejectReason::kTooManyConnections);  // a new socket accepts the error without blocking
  }
  close();
}

// ---- requests -----------------------------------------------------------------------------------

bool Connection::is_output_full() const {
  if (is_metered()) {
    return output_bytes() >= kMeteredOutputBytesMax;
  }
  const ConnectionSet::Limits& limits = connection_set_->limits();
  return pending_response_bytes_ >= limits.pending_response_bytes_max ||
         output_bytes() + pending_response_bytes_ >= limits.unread_bytes_max;
}

void Connection::process_requests() {
  if (processing_) {
    return;
  }
  bool output_unblocked = false;
  int requests_left = kRequestBurstMax;
  const size_t output_max = output_bytes() + connection_set_->limits().pending_response_bytes_max;
  do {
    processing_ = true;
    do {
      while (requests_left > 0 && can_start_request() &&
             (login_ticket_ != nullptr ? process_next_metered() : process_next_request())) {
        requests_left = output_bytes() < output_max ? requests_left - 1 : 0;
      }
    } while (on_input_paused());
    processing_ = false;
    if (requests_left == 0 && input_bytes() > 0 && is_open()) {
      flush();
      yield_to_others();
      return;
    }
    // Stop accepting requests once the client has closed its side, because a partial request can
    // then never be completed. During a server shutdown, stop as soon as no request is partly
    // received.
    const bool is_input_finished = input_ended_ || (connection_set_->is_draining() &&
                                                    input_bytes() == 0 && !has_partial_request());
    if (is_input_finished && can_start_request() && wants_input()) {
      stop_accepting_requests();
    }
    const bool was_full = is_output_full();
    flush();
    output_unblocked = was_full && can_start_request();
  } while (output_unblocked);
  read();
}

// Like process_next_request(), but also charges the costs that the loop's processor time does not
// show.
bool Connection::process_next_metered() {
  const size_t before = output_bytes();
  const bool has_processed = process_next_request();
  if (login_ticket_ != nullptr) {
    login_ticket_->charge_memory(std::max(output_bytes(), before) - before);
    if (is_open() && !is_ready_for_request()) {  // before a login, a request waits mainly for this
      login_ticket_->charge_password_check();
    }
  }
  return has_processed;
}

void Connection::yield_to_others() {
  if (std::exchange(is_in_run_queue_, true)) {
    return;
  }
  if (is_metered()) {
    login_ticket_->run([self = shared_from_this()] { self->on_dequeued(); });
  } else {
    connection_set_->enqueue(shared_from_this());
  }
}

void Connection::on_dequeued() {
  is_in_run_queue_ = false;
  close_if_abandoned(connection_set_->now());
  if (is_open()) {
    process_requests();
  }
}

void Connection::wake() {
  if (!std::exchange(is_wake_scheduled_, true)) {
    connection_set_->wake(shared_from_this());
  }
}

void Connection::on_woken() {
  is_wake_scheduled_ = false;
  if (is_open() && input_bytes() == 0) {
    process_requests();
    return;
  }
  flush();
  if (is_open()) {
    yield_to_others();
  }
}

void Connection::stop_accepting_requests() {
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
    (void)reserve_input();  // the requests in flight still use memory
  } else {
    input_reservation_.release();
  }
}

// Makes space for the next read, and keeps the unconsumed input. The buffer only grows as bytes
// arrive, so a client cannot reserve memory by claiming a large length.
void Connection::prepare_input_buffer() {
  const InputBufferSizes sizes = input_buffer_sizes();
  if (input_begin_ == input_end_) {
    input_begin_ = input_end_ = 0;
    if (input_.size() < sizes.preferred || input_.size() > sizes.shrink_threshold) {
      input_.resize(sizes.preferred);
      if (input_.capacity() > std::max(sizes.preferred, kReusedBufferBytesMax)) {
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
  if (input_end_ * 2 > input_.size() && input_.size() < sizes.max) {
    const size_t factor = input_.size() <= kFastGrowthBytesMax ? 8 : 2;
    input_.resize(std::min(input_.size() * factor, sizes.max));
  }
}

void Connection::read() {
  const bool should_read =
      phase_ == Phase::kLingering || (is_open() && !is_output_full() && wants_input());
  if (input_ended_ || !should_read) {
    return;
  }
  if (reading_) {
    (void)reserve_input();  // releases the memory of requests that have been answered
    return;
  }
  prepare_input_buffer();
  awaits_input_memory_ = !reserve_input() && can_start_request();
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
  resume_sweeps();
  input_ended_ = input_ended_ || error;
  if (is_open() && !error) {
    last_active_at_ = connection_set_->now();
    input_end_ += size;
    connection_set_->traffic.received += size;
    read_filled_buffer_ = input_end_ == input_.size();
    close_if_abandoned(last_active_at_);
    if (is_open()) {
      process_requests();
    }
  } else if (is_open()) {
    on_input_end();
  } else if (phase_ == Phase::kLingering) {
    if (lingered_bytes_ % kLingerProgressBytes + size >= kLingerProgressBytes) {
      deadline_ = connection_set_->now() + kLingerTimeout;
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

bool Connection::reserve_output(size_t needed_bytes) {
  if (output_reservation_.try_reserve(needed_bytes)) {
    return true;
  }
  const Instant now = connection_set_->now();
  for (const std::shared_ptr<Connection>& other : connection_set_->connections()) {
    if (other.get() != this && other->is_stalled_reader(now)) {
      other->close();
    }
  }
  return output_reservation_.try_reserve(needed_bytes);
}

bool Connection::try_make_room_for(size_t bytes) {
  const bool has_room = reserve_output(output_memory_bytes() + pending_response_bytes_ + bytes);
  update_output_reservation();
  return has_room;
}

bool Connection::has_delivered(uint64_t bytes) {
  if (acked_bytes_ < bytes && !is_closed()) {
    const uint64_t unacked_bytes =
        std::min<uint64_t>(stream_->unacknowledged_bytes(), written_bytes_);
    acked_bytes_ = std::max(acked_bytes_, written_bytes_ - unacked_bytes);
  }
  return acked_bytes_ >= bytes;
}

bool Connection::is_stalled_reader(Instant now) const {
  return writing_ && output_memory_bytes() > ByteBudget::kUncountedBytes &&
         write_deadline_ - connection_set_->limits().write_timeout + kSlowReaderTimeout <= now;
}

void Connection::notify_progress() {
  for (UniqueFunction<void()>& callback : std::exchange(progress_callbacks_, {})) {
    callback();
  }
}

// Sends pending output, and wakes the callbacks of notify_on_progress(). It is called after each
// completed response and each completed write.
void Connection::flush() {
  if (!progress_callbacks_.empty()) {
    notify_progress();
  }
  if (phase_ == Phase::kClosed) {
    return;
  }
  // Check the budget even during a write, which never ends if the client has stopped reading.
  if (!reserve_output(output_memory_bytes())) {
    // The server has no memory for these responses. An error response could be wrong, because the
    // requests may have been executed, so close the connection.
    close();
    return;
  }
  update_output_reservation();
  if (writing_) {
    return;
  }
  // Try a synchronous write first. The socket nearly always accepts everything, which saves an
  // asynchronous operation.
  if (output_.is_single_chunk() && output_.bytes() > 0) {
    const size_t size = stream_->try_write(output_.first_unsent());
    output_.on_sent(size);
    written_bytes_ += size;
    connection_set_->traffic.sent += size;
    update_output_reservation();
  }
  if (output_.bytes() > 0) {
    write();
  } else if (phase_ == Phase::kClosing && !has_pending_responses()) {
    linger();
  }
}

void Connection::write() {
  resume_sweeps();
  writing_ = true;
  write_deadline_ = connection_set_->now() + connection_set_->limits().write_timeout;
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
  const bool was_full = is_output_full();
  output_.on_sent(size);
  written_bytes_ += size;
  connection_set_->traffic.sent += size;
  if (was_full && is_open()) {
    process_requests();
  } else {
    flush();
  }
}

void Connection::linger() {
  if (input_ended_) {
    close();
    return;
  }
  resume_sweeps();
  phase_ = Phase::kLingering;
  deadline_ = connection_set_->now() + kLingerTimeout;
  stream_->shutdown_write();
  input_begin_ = input_end_ = 0;
  read();
}

// ---- timeouts and closing -----------------------------------------------------------------------

void Connection::on_sweep(Instant now) {
  if (writing_ && now >= write_deadline_) {
    close();
  } else if (is_open()) {
    check_timeouts(now);
  } else if (!writing_ && now >= deadline_) {
    close();
  }
  if (is_open() && !writing_ && input_bytes() == 0 && deadline_ == Instant::never() &&
      !has_timeouts()) {
    is_in_timeout_sweep_ = false;
    connection_set_->pause_sweeps(*this);
  }
}

void Connection::close_if_abandoned(Instant now) {
  if (connection_set_->has_just_resumed(now) && is_open() && is_peer_closed()) {
    close();
  }
}

void Connection::resume_sweeps() {
  if (!is_in_timeout_sweep_ && !is_closed()) {
    is_in_timeout_sweep_ = true;
    connection_set_->resume_sweeps(shared_from_this());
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
  // Keep this object alive, because remove() below may drop the last other reference.
  const std::shared_ptr<Connection> self = shared_from_this();
  // has_delivered() must still work after the socket is closed. So ask the socket one last time how
  // many bytes the client has acknowledged.
  (void)has_delivered(written_bytes_);
  phase_ = Phase::kClosed;
  stream_->close();
  if (login_ticket_ != nullptr) {
    std::exchange(login_ticket_, nullptr)->release();
  }
  on_closed();
  notify_progress();
  output_.discard_unsent();
  output_reservation_.release();
  connection_set_->remove(*this);
}

}  // namespace quorate::listener
