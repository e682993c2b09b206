// SPDX-License-Identifier: Apache-2.0
// Connection: one client of a server, for any protocol. It reads, writes, enforces limits and
// closes. A protocol derives from it, parses requests from the input and appends responses to the
// output.
//
//   handshake -> open -> closing -> lingering -> closed
//
// A closing connection writes its last responses. A lingering one has shut down its output and
// keeps reading briefly, because TCP may discard the last responses if a socket is closed with
// unread input.
//
//   input_   [consumed | input() | free]    a request may wait here for an earlier response
//   output   responses in request order; one write sends those of one event-loop iteration
//
// If a client does not read its responses, the server stops reading its requests (backpressure). A
// client that sends many requests at once yields to others after kRequestBurstMax of them.
#pragma once

#include <boost/asio/buffer.hpp>

#include <cstddef>
#include <cstdint>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "base/function.h"
#include "base/time.h"
#include "listener/byte_budget.h"
#include "listener/stream.h"

namespace quorate::listener {

// The bytes that a connection has yet to send. They are held in a few buffers, called
// pieces.
//
//   chunks_  [being written ... | open for more]
//             ^ offset_ bytes of the first one are sent
//
// Short responses are appended to the last piece, so that all responses of one event-loop iteration
// are sent in one write. A long one becomes a piece of its own and is never copied. While a write
// is in progress, its pieces neither move nor change.
class OutputBuffer {
 public:
  // Returns a string to which the caller may append output. The reference is valid until the next
  // call on this OutputBuffer.
  [[nodiscard]] std::string& appendable_tail();
  // Appends `bytes` to the output, and leaves the argument empty. A long string is moved. A short
  // one is copied, so that the argument keeps its capacity for reuse.
  void add(std::string&& bytes);
  // Appends a buffer that is shared with other connections, without copying it.
  void add_shared(std::shared_ptr<const std::string> bytes);

  [[nodiscard]] size_t bytes() const;
  // The bytes that were sent but still take memory, because a piece is freed only as a whole.
  [[nodiscard]] size_t retained_bytes() const { return offset_; }
  // True if the output is a single buffer, which first_unsent() returns.
  [[nodiscard]] bool is_single_chunk() const { return chunks_.size() == 1; }

  // ---- writing: one call takes at most kWriteBytesMax -------------------------------------------
  // Returns the beginning of the unsent bytes. REQUIRES: there are unsent bytes, and no write is in
  // progress.
  [[nodiscard]] boost::asio::const_buffer first_unsent() const;
  // Returns the buffers for the next write. They stay valid and unchanged until sent() is called.
  [[nodiscard]] std::vector<boost::asio::const_buffer> begin_write();
  // Removes the bytes that were written.
  void on_sent(size_t size);
  // Discards the unsent output, except for the buffers of a write in progress.
  void discard_unsent();

 private:
  struct Chunk {
    std::string owned = {};
    std::shared_ptr<const std::string> shared = {};  // if set, `owned` is empty
    [[nodiscard]] const std::string& bytes() const { return shared != nullptr ? *shared : owned; }
  };

  std::vector<Chunk> chunks_;    // moving a piece does not move its bytes in memory
  size_t chunks_in_flight_ = 0;  // the number of pieces in the current write
  size_t offset_ = 0;
};

class ConnectionSet;

class Connection : public std::enable_shared_from_this<Connection> {
 public:
  struct AcceptInfo {
    uint64_t id = 0;    // starts at 1 and is never reused
    uint16_t port = 0;  // the server's port
  };
  virtual ~Connection();

  // ---- for ConnectionSet ------------------------------------------------------------------------
  // Begins the TLS handshake, if any, and then reads requests.
  void start();
  // Takes the place of start() if the server is full. Closes the connection within the call, so
  // that excess connections hold no descriptors. A plaintext client gets a "too many connections"
  // error first. A TLS client does not, because that would need a handshake.
  void reject();
  void on_woken();
  void on_dequeued();
  // Checks the timeouts. If none is running, the connection leaves the sweeps until it is used.
  void on_sweep(Instant now);
  // Closes the connection if the process has just resumed after a pause, and the client has hung
  // up. Its remaining requests must not run: the client has probably repeated them elsewhere, and
  // nobody would read their responses, which may contain jobs.
  void close_if_abandoned(Instant now);
  void drain();
  void close();
  // True if the protocol allows the server to close the connection now.
  [[nodiscard]] virtual bool is_idle() const { return false; }

  // ---- for authentication -----------------------------------------------------------------------
  // Lifts the limits of login::Budget for good, because the client has shown valid credentials.
  void on_authenticated();

  // ---- for writers that wait --------------------------------------------------------------------
  // Calls `callback` once, when a response was completed or a write has ended, or when the
  // connection closes. Spurious calls are possible. `callback` runs in the middle of the
  // connection's own code, so it must only schedule work. REQUIRES: the connection is not closed.
  void notify_on_progress(UniqueFunction<void()> callback) {
    progress_callbacks_.push_back(std::move(callback));
  }

  // ---- views ------------------------------------------------------------------------------------
  [[nodiscard]] uint64_t id() const { return accept_info_.id; }
  [[nodiscard]] uint16_t port() const { return accept_info_.port; }
  [[nodiscard]] const std::string& peer() const { return peer_; }
  [[nodiscard]] Instant connected_at() const { return connected_at_; }
  // When the client last sent something.
  [[nodiscard]] Instant last_active_at() const { return last_active_at_; }
  [[nodiscard]] bool is_open() const { return phase_ == Phase::kOpen; }
  [[nodiscard]] size_t input_bytes() const { return input_end_ - input_begin_; }
  [[nodiscard]] size_t input_free_bytes() const { return input_.size() - input_bytes(); }
  // The size of the responses that the client has not read yet.
  [[nodiscard]] size_t output_bytes() const { return out_of_order_bytes_ + output_.bytes(); }
  [[nodiscard]] size_t output_memory_bytes() const {
    return output_bytes() + output_.retained_bytes();
  }
  // True if the client has stopped reading, and its responses count against the server's budget.
  [[nodiscard]] bool is_stalled_reader(Instant now) const;
  // total_output_bytes() is the total number of bytes that were ever added to the output.
  // has_delivered() is true if the client's TCP stack has acknowledged the first `bytes` of them.
  [[nodiscard]] uint64_t total_output_bytes() const { return written_bytes_ + output_.bytes(); }
  [[nodiscard]] bool has_delivered(uint64_t bytes);
  // True if the server has memory for a response of this size. Call it before building the
  // response. If memory is short, it closes clients that have stopped reading.
  [[nodiscard]] bool try_make_room_for(size_t bytes);

 protected:
  enum class RejectReason : uint8_t { kTlsExpected, kTooManyConnections, kTooMuchInput };
  // The sizes that the protocol wants for the input buffer.
  struct InputBufferSizes {
    size_t preferred;         // the size to which an empty buffer is set
    size_t shrink_threshold;  // an empty buffer that is larger shrinks to `preferred`
    size_t max;               // the buffer does not grow beyond this
  };

  Connection(std::shared_ptr<ConnectionSet> connection_set, std::unique_ptr<Stream> stream,
             AcceptInfo accept_info);

  // ---- the protocol -----------------------------------------------------------------------------
  // True if a new client must show credentials. Otherwise its TLS handshake counts as its login.
  [[nodiscard]] virtual bool needs_login() const = 0;
  // Called once, after the handshake.
  virtual void on_open() {}
  // Responds with an error, and ends the connection with stop_accepting_requests().
  virtual void refuse(RejectReason reason) = 0;
  // True if the protocol is ready to start another request, whether or not one has arrived.
  [[nodiscard]] virtual bool is_ready_for_request() const = 0;
  // Consumes the next request, or a part of it, from input(). Returns false if it must wait for
  // more input or for an earlier response.
  [[nodiscard]] virtual bool process_next_request() = 0;
  // Called when no further request can be started for now, so that the protocol can send the
  // requests that it has batched. Returns true if it is worth trying to start more afterwards.
  [[nodiscard]] virtual bool on_input_paused() { return false; }
  // True if the connection should read: for the next request, or to detect that the client has
  // left.
  [[nodiscard]] virtual bool wants_input() const = 0;
  // True if a part of a request was consumed, and the rest has not arrived.
  [[nodiscard]] virtual bool has_partial_request() const { return false; }
  // True if responses are outstanding. A closing connection waits for them.
  [[nodiscard]] virtual bool has_pending_responses() const { return false; }
  // Called when the client will send nothing more.
  virtual void on_input_end() = 0;
  virtual void check_timeouts(Instant now) = 0;
  // False if check_timeouts() will have nothing to do until more input arrives.
  [[nodiscard]] virtual bool has_timeouts() const { return true; }
  // Called when the server begins to shut down.
  virtual void on_drain() = 0;
  virtual void on_closed() = 0;
  [[nodiscard]] virtual InputBufferSizes input_buffer_sizes() = 0;
  // The memory that requests use outside the input buffer: in the parser, or while they wait for
  // their responses. It counts against the server's budget for input.
  [[nodiscard]] virtual size_t request_bytes() const = 0;

  // ---- for the protocol -------------------------------------------------------------------------
  [[nodiscard]] std::string_view input() const {
    return {input_.data() + input_begin_, input_bytes()};
  }
  void consume(size_t size) { input_begin_ += size; }
  // True if the last read filled the buffer, so that the socket probably has more input.
  [[nodiscard]] bool read_filled_buffer() const { return read_filled_buffer_; }
  // Returns the current request's reservation in the server's memory budget for input. The
  // request's bytes count against that budget for as long as the caller keeps the reservation.
  [[nodiscard]] ByteReservation take_input_reservation() { return std::move(input_reservation_); }

  [[nodiscard]] OutputBuffer& output() { return output_; }
  // Updates this connection's share of the server's output budget, to cover the unsent responses
  // and the estimated size of the responses in progress.
  void update_output_reservation() {
    (void)output_reservation_.try_reserve(output_memory_bytes() + pending_response_bytes_);
  }
  // True if the connection has stopped reading because the server's budget for input is used up.
  [[nodiscard]] bool awaits_input_memory() const { return awaits_input_memory_; }
  [[nodiscard]] bool is_writing() const { return writing_; }
  [[nodiscard]] bool is_closed() const { return phase_ == Phase::kClosed; }

  // Starts requests until one has to wait, and sends the responses.
  void process_requests();
  [[nodiscard]] bool is_processing() const { return processing_; }
  // Schedules this connection to send its output and take more requests at the end of the current
  // iteration of the event loop. All responses that complete until then share one write.
  void wake();
  // Resets the idle timer, for example after a push message.
  void mark_active(Instant now) { last_active_at_ = now; }
  void flush();
  void read();
  // Accepts no more requests. The caller must then call flush() or wake(), and the connection ends
  // when all responses are sent.
  void stop_accepting_requests();
  // Discards the buffered input.
  void drop_input();

  // True if the client has used up half of its time for logging in.
  [[nodiscard]] bool is_login_overdue() const;
  [[nodiscard]] Instant deadline() const { return deadline_; }
  void set_deadline(Instant deadline) { deadline_ = deadline; }
  [[nodiscard]] bool is_peer_closed() const { return stream_->is_peer_closed(); }

  size_t out_of_order_bytes_ = 0;      // the size of finished responses that wait for earlier ones
  size_t pending_response_bytes_ = 0;  // estimated size of responses in progress

 private:
  enum class Phase : uint8_t { kHandshake, kOpen, kClosing, kLingering, kClosed };

  [[nodiscard]] bool is_output_full() const;
  [[nodiscard]] bool can_start_request() const {
    return is_open() && !is_output_full() && is_ready_for_request();
  }
  [[nodiscard]] bool reserve_input() {
    return input_reservation_.try_reserve(input_.size() + request_bytes());
  }
  [[nodiscard]] bool reserve_output(size_t needed_bytes);
  // Without TLS, work is not metered, since anyone could impersonate a node anyway.
  [[nodiscard]] bool is_metered() const {
    return login_ticket_ != nullptr && stream_->is_encrypted();
  }
  [[nodiscard]] bool process_next_metered();
  void yield_to_others();
  void prepare_input_buffer();
  void on_read(const IoError& error, size_t size);
  void write();
  void on_written(const IoError& error, size_t size);
  void linger();
  void notify_progress();
  void resume_sweeps();

  const std::shared_ptr<ConnectionSet> connection_set_;
  const std::unique_ptr<Stream> stream_;
  const AcceptInfo accept_info_;
  const std::string peer_;
  const Instant connected_at_;
  std::shared_ptr<login::Ticket> login_ticket_;  // null after the login or the close
  Instant last_active_at_;
  // When the connection's current wait times out. Used for the TLS handshake, the lingering close,
  // and timeouts that the protocol sets.
  Instant deadline_ = Instant::never();
  Instant write_deadline_ = Instant::never();
  Phase phase_ = Phase::kHandshake;
  bool processing_ = false;
  bool reading_ = false;
  bool writing_ = false;
  bool awaits_input_memory_ = false;
  bool input_ended_ = false;
  bool read_filled_buffer_ = false;
  bool is_wake_scheduled_ = false;
  bool is_in_run_queue_ = false;
  bool is_in_timeout_sweep_ = true;

  std::string input_;  // [input_begin_, input_end_) has arrived and is not consumed
  size_t input_begin_ = 0;
  size_t input_end_ = 0;
  ByteReservation input_reservation_;
  OutputBuffer output_;
  ByteReservation output_reservation_;
  uint64_t written_bytes_ = 0;
  uint64_t acked_bytes_ = 0;  // the bytes that TCP had acknowledged at the last check
  size_t lingered_bytes_ = 0;
  std::vector<UniqueFunction<void()>> progress_callbacks_;
};

}  // namespace quorate::listener
