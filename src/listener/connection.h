// SPDX-License-Identifier: Apache-2.0
// Connection: one client of a server, whatever protocol it speaks. It reads, writes, limits and
// closes. A protocol derives from it: it takes requests from the input and appends answers to the
// output.
//
//   handshake -> open -> closing -> lingering -> closed
//
// "Closing" writes the last answers. "Lingering" has ended the output and reads on for a moment: if
// a socket is closed with unread input, TCP may discard the last answers.
//
//   input_   [taken | input() | room]       a request may wait here until another one is answered
//   output   answers in their order; those of one turn of the loop leave in one write
//
// A client that does not read its answers is not read either: that is the back-pressure. A client
// that sends many requests at once gives way to others after kRequestsAtOnce of them.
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

// Output: the bytes that a connection has yet to send, in a few pieces.
//
//   pieces_  [being written ... | open for more]
//             ^ offset_ bytes of the first one are sent
//
// Short answers are appended to the last piece, so that those of a whole turn leave in one write. A
// long one becomes a piece of its own and is never copied. While a write is under way, its pieces
// neither move nor change.

class Output {
 public:
  // The string to append to. Good until the next call.
  [[nodiscard]] std::string& end();
  // Leaves `bytes` empty. It keeps its memory if it is short.
  void add(std::string&& bytes);

  [[nodiscard]] size_t bytes() const;
  // True if there is just one piece, which first() shows.
  [[nodiscard]] bool is_single() const { return pieces_.size() == 1; }

  // ---- writing: one call takes at most kWriteBytesMax ------------------------------------------
  // REQUIRES: there are bytes, and no write is under way.
  [[nodiscard]] boost::asio::const_buffer first() const;
  // Begins a write of the buffers that it returns. It lasts until sent().
  [[nodiscard]] std::vector<boost::asio::const_buffer> begin_write();
  // So many bytes were written.
  void sent(size_t size);
  // Drops everything that is not being written.
  void drop();

 private:
  std::vector<std::string> pieces_;  // each has its own memory, which stays when the list grows
  size_t writing_ = 0;               // pieces that belong to the write under way
  size_t offset_ = 0;
};

class Connections;

class Connection : public std::enable_shared_from_this<Connection> {
 public:
  struct Origin {
    uint64_t id = 0;    // grows from 1, never used again
    uint16_t port = 0;  // that it came to
  };
  virtual ~Connection();

  // ---- for Connections ------------------------------------------------------------------------
  // With `refuse`, the client is told that there are too many connections.
  void start(bool refuse);
  void on_woken();
  void on_turn();
  void on_sweep(Instant now);
  void drain();
  void close();

  // ---- for writers that wait ------------------------------------------------------------------
  // Calls `wake` once: when a response was completed or a write has ended, or when the connection
  // closes. It may be called for no reason. It runs inside the connection, so it must only schedule
  // work. REQUIRES: the connection is not closed.
  void notify_on_progress(UniqueFunction<void()> wake) { wakes_.push_back(std::move(wake)); }

  // ---- views ----------------------------------------------------------------------------------
  [[nodiscard]] uint64_t id() const { return origin_.id; }
  [[nodiscard]] uint16_t port() const { return origin_.port; }
  [[nodiscard]] const std::string& peer() const { return peer_; }
  [[nodiscard]] Instant since() const { return since_; }
  // When the client last sent something.
  [[nodiscard]] Instant used_at() const { return used_at_; }
  [[nodiscard]] bool is_open() const { return phase_ == Phase::kOpen; }
  [[nodiscard]] size_t input_bytes() const { return input_end_ - input_begin_; }
  [[nodiscard]] size_t input_room() const { return input_.size() - input_bytes(); }
  // Answers that the client has not read yet.
  [[nodiscard]] size_t output_bytes() const { return early_bytes_ + output_.bytes(); }
  // The bytes of all answers so far, and whether the client's machine has acknowledged so many.
  [[nodiscard]] uint64_t output_end() const { return written_ + output_.bytes(); }
  [[nodiscard]] bool has_delivered(uint64_t bytes);
  // True if the server has memory for an answer of this size to this client. Ask before the answer
  // is made. If there is no room, clients that have stopped reading are closed.
  [[nodiscard]] bool has_room_for(size_t bytes);

 protected:
  enum class Refusal : uint8_t { kTlsExpected, kTooManyConnections, kTooMuchInput };
  // The size of the input buffer.
  struct Room {
    size_t wanted;    // while no input waits
    size_t kept_max;  // a larger buffer shrinks to `wanted`
    size_t max;       // for the largest request
  };

  Connection(std::shared_ptr<Connections> all, std::unique_ptr<Stream> stream, Origin origin);

  // ---- the protocol ---------------------------------------------------------------------------
  // Called once, after the handshake.
  virtual void on_open() {}
  // Answers with an error, and ends the connection by end_requests().
  virtual void refuse(Refusal why) = 0;
  // True if a request may be taken, whether or not one has arrived.
  [[nodiscard]] virtual bool may_take() const = 0;
  // Takes the next request, or a part of it, from input() by consume(). Returns false if it must
  // wait for more input or for the answer to another one.
  [[nodiscard]] virtual bool take_next() = 0;
  // No further request can be taken at present. Returns true if the call has changed that.
  [[nodiscard]] virtual bool on_pause() { return false; }
  // True if more input is of use: for the next request, or only to see the client leave.
  [[nodiscard]] virtual bool wants_input() const = 0;
  // True if a part of a request was taken, and the rest has not arrived.
  [[nodiscard]] virtual bool is_within_request() const { return false; }
  // True if answers are still to come, for which a connection that ends must wait.
  [[nodiscard]] virtual bool owes_answers() const { return false; }
  // The client sends nothing more.
  virtual void on_input_end() = 0;
  virtual void check_time(Instant now) = 0;
  // The server stops.
  virtual void on_drain() = 0;
  virtual void on_closed() = 0;
  [[nodiscard]] virtual Room plan_room() = 0;
  // The memory of the next request besides the input buffer.
  [[nodiscard]] virtual size_t parser_bytes() const = 0;

  // ---- for the protocol -----------------------------------------------------------------------
  [[nodiscard]] std::string_view input() const {
    return {input_.data() + input_begin_, input_bytes()};
  }
  void consume(size_t size) { input_begin_ += size; }
  // True if the last read filled the buffer: there is probably more.
  [[nodiscard]] bool was_filled() const { return filled_; }
  // The share of the request that was just taken, whose handler keeps its memory.
  [[nodiscard]] ByteShare take_input_share() { return std::move(input_share_); }

  [[nodiscard]] Output& output() { return output_; }
  // Counts the output, and `expected_bytes_`, in the budget of the server.
  void count_output() { (void)output_share_.hold(output_bytes() + expected_bytes_); }
  [[nodiscard]] bool is_writing() const { return writing_; }
  [[nodiscard]] bool is_closed() const { return phase_ == Phase::kClosed; }

  // Takes requests until one has to wait, and sends the answers.
  void advance();
  [[nodiscard]] bool is_advancing() const { return advancing_; }
  // Continues at the end of this turn of the loop, together with all others.
  void wake();
  // An answer to nothing also counts as use of the connection.
  void note_use(Instant now) { used_at_ = now; }
  void flush();
  void read();
  // Takes no more requests. The connection ends when all answers have left: call flush() or wake().
  void end_requests();
  // Frees what has arrived.
  void drop_input();

  [[nodiscard]] Instant deadline() const { return deadline_; }
  void set_deadline(Instant deadline) { deadline_ = deadline; }
  [[nodiscard]] bool has_peer_left() const { return stream_->peer_left(); }

  size_t early_bytes_ = 0;     // of answers that wait for those before them
  size_t expected_bytes_ = 0;  // of answers that are being made

 private:
  enum class Phase : uint8_t { kHandshake, kOpen, kClosing, kLingering, kClosed };

  [[nodiscard]] bool is_full() const;
  [[nodiscard]] bool can_take() const { return is_open() && !is_full() && may_take(); }
  [[nodiscard]] bool hold_output(size_t wanted);
  [[nodiscard]] bool is_stuck(Instant now) const;
  void queue_up();
  void make_room();
  void on_read(const IoError& error, size_t size);
  void write();
  void on_written(const IoError& error, size_t size);
  void linger();
  void note_progress();

  const std::shared_ptr<Connections> all_;
  const std::unique_ptr<Stream> stream_;
  const Origin origin_;
  const std::string peer_;
  const Instant since_;
  Instant used_at_;
  Instant deadline_ = Instant::never();  // of a phase, or of a request
  Instant write_deadline_ = Instant::never();
  Phase phase_ = Phase::kHandshake;
  bool advancing_ = false;
  bool reading_ = false;
  bool writing_ = false;
  bool input_ended_ = false;
  bool filled_ = false;
  bool woken_ = false;
  bool queued_ = false;

  std::string input_;  // [input_begin_, input_end_) has arrived and is not taken
  size_t input_begin_ = 0;
  size_t input_end_ = 0;
  ByteShare input_share_;
  Output output_;
  ByteShare output_share_;
  uint64_t written_ = 0;
  uint64_t delivered_ = 0;  // of those, when the stream was last asked
  size_t lingered_bytes_ = 0;
  std::vector<UniqueFunction<void()>> wakes_;
};

}  // namespace quorate::listener
