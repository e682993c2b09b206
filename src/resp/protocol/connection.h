// SPDX-License-Identifier: Apache-2.0
// Connection: one client that speaks the Redis protocol. It parses commands, hands them to its
// session, and sends the replies in the order of the commands.
//
//   input    [consumed | current command | free]   the session gets one command at a time
//   slots_   [head_ ... next_)                     the replies of commands in flight, in order
//   output   complete replies
//
// A session may have many commands in flight, which can complete in any order. A reply waits in its
// slot until all earlier replies are complete, and then moves to the output. Callbacks may outlive
// the socket: after close(), replies are dropped.
//
// Every ReplyWriter that the connection hands out is limited to limits::kRedisReplyBytesMax, and a
// larger one is replaced by an error. The parts of one reply share that limit. Replies from a state
// machine arrive already encoded, and the state machine enforces their limit.
#pragma once

#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "base/assert.h"
#include "base/histogram.h"
#include "listener/connection.h"
#include "redis/wire/reply.h"
#include "resp/protocol/parser.h"
#include "resp/protocol/server.h"

namespace quorate::resp {

// Commands may finish in any order, but their replies must be sent in command order. A ReplyTicket
// identifies the position (slot) that is reserved for a future reply.
using ReplyTicket = uint64_t;

// The statistics of one command's calls.
struct CommandStats {
  Histogram* seconds = nullptr;  // from arrival to reply; may be null
  uint64_t failed = 0;           // calls that were answered with an error
  std::string_view name;         // the name of the command
};

class Connection final : public listener::Connection {
 public:
  Connection(std::shared_ptr<Server::SharedState> shared, std::unique_ptr<listener::Stream> stream,
             AcceptInfo accept_info);
  ~Connection() override;
  // Must be called before the connection is started.
  void begin_session();
  [[nodiscard]] std::shared_ptr<Connection> shared_from_this() {
    return std::static_pointer_cast<Connection>(listener::Connection::shared_from_this());
  }
  [[nodiscard]] std::weak_ptr<Connection> weak_from_this() { return shared_from_this(); }

  // ---- for its session --------------------------------------------------------------------------
  // Returns a writer that puts a reply directly into the output buffer. The caller must check
  // is_full() if the reply can be large. REQUIRES: no command is in flight.
  [[nodiscard]] ReplyWriter reply();
  // Calls `write` to produce a reply now. The reply is sent after the replies of all commands in
  // flight. `stats` may be null.
  template <class Write>
  void reply_in_order(CommandStats* stats, Write&& write) {
    if (in_flight() > 0) {
      return finish(begin_reply(stats), std::forward<Write>(write));
    }
    ReplyWriter direct = reply();
    const ReplyWriter::Savepoint start = direct.savepoint();
    std::forward<Write>(write)(direct);
    if (direct.is_full()) {
      replace_by_error(direct, start);
    }
    report_if_error(stats, direct.out(), start.bytes);
  }
  // If the reply that starts at out[begin] is an error, counts it and reports it to the session.
  // Call this after every use of reply().
  void report_if_error(CommandStats* stats, const std::string& out, size_t begin) {
    if (out.size() > begin && out[begin] == '-') {
      report_error(stats, std::string_view(out).substr(begin + 1));
    }
  }
  // Reserves the slot of a future reply, and returns its ticket. `stats` may be null.
  // `expected_bytes` is the estimated size of the reply. These bytes count as unsent output from
  // now on, so that the connection stops accepting commands before their replies use too much
  // memory.
  [[nodiscard]] ReplyTicket begin_reply(CommandStats* stats, size_t expected_bytes = 0);
  // Counts memory of a command against the limits for input, until its reply is finished. The
  // connection itself does this for the bytes of the current command.
  void charge_request(ReplyTicket ticket, size_t bytes) {
    if (is_pending(ticket)) {
      slot(ticket).request_bytes += bytes;
      pending_request_bytes_ += bytes;
    }
  }
  // Reserves a slot that continues the previous reply, such as an element of the reply of EXEC. No
  // push message is sent between the parts of one reply.
  [[nodiscard]] ReplyTicket begin_part();
  // Completes the reply for a ticket by calling `write` with a ReplyWriter. Does nothing if the
  // connection is closed or the ticket already has its reply. A second call for a ticket happens
  // when a command is cancelled and then completes anyway.
  template <class Write>
  void finish(ReplyTicket ticket, Write&& write) {
    if (is_closed() || !is_pending(ticket)) {
      return;
    }
    std::string& buffer = buffer_of(ticket);
    const size_t begin = buffer.size();
    const bool is_part = slot(ticket).is_part;
    ReplyWriter reply(buffer, protocol_, is_part ? parts_bytes_left_ : limits::kRedisReplyBytesMax);
    std::forward<Write>(write)(reply);
    if (is_part) {
      charge_part(reply.charged_bytes());
    }
    if (reply.is_full()) {
      replace_by_error(reply, {begin, 0});
    }
    if (buffer.size() > begin && buffer[begin] == '-') {
      record_error(ticket, std::string_view(buffer).substr(begin + 1));
    }
    if (&buffer == &slot(ticket).bytes) {
      out_of_order_bytes_ += buffer.size();
    }
    if (!reply_tail_.empty()) {
      append_tail(ticket);
    }
    on_reply_finished(ticket);
  }
  // These two end a reply with bytes that are already encoded, and that do not count against its
  // limit. They must be the last step of the `write` function of finish(). The first never copies
  // the bytes, and the second copies them unless they are the buffer of set_movable_buffer().
  void end_reply_with(std::string&& bytes) { reply_tail_ = std::move(bytes); }
  void end_reply_with(std::string_view bytes, ReplyWriter& reply);
  // Allows end_reply_with() to move from `buffer`, until this is called again with null.
  void set_movable_buffer(std::string* buffer) { movable_buffer_ = buffer; }
  // Keeps the replies that are not finished yet out of the output, until release_replies() is
  // called with the result. Their commands remain in flight. Several holds may exist at a time.
  [[nodiscard]] ReplyTicket hold_replies();
  void release_replies(ReplyTicket hold);
  // Returns an offset in the output by which all replies so far have ended; see has_delivered(). It
  // is the largest possible number until the replies that are held have been released.
  [[nodiscard]] std::shared_ptr<const uint64_t> end_of_last_reply();
  // Calls `write` to produce a push message. The message is never sent in the middle of a reply.
  template <class Write>
  void push(Write&& write) {
    if (is_open() && is_in_multipart_reply()) {
      std::string bytes;
      ReplyWriter reply(bytes, protocol_);
      std::forward<Write>(write)(reply);
      finish(begin_push(), [&bytes](ReplyWriter& writer) { writer.out().append(bytes); });
    } else if (is_open()) {
      ReplyWriter reply(output().appendable_tail(), protocol_);
      std::forward<Write>(write)(reply);
      on_pushed();
    }
  }
  // Appends bytes to the message of the last push(). Several connections can share one copy of
  // them, which saves memory for large messages.
  void push_shared(std::shared_ptr<const std::string> bytes);
  // Accepts no more commands, and closes the connection when those in flight have been answered.
  void close_after_replies();
  // Implements CLIENT REPLY ON and OFF. While muted, the replies of new commands are dropped.
  // Unmuting also cancels skip_next().
  void mute(bool muted) {
    muted_ = muted;
    if (!muted) {
      skip_ = ReplySkip::kNone;
    }
  }
  // Implements CLIENT REPLY SKIP: drops the reply of the next command only.
  void skip_next() { skip_ = ReplySkip::kNext; }
  void set_protocol(int protocol) { protocol_ = protocol; }
  // Sets whether the client is logged in. If it is not, it may only send small commands, one at a
  // time. Without access control, all clients count as logged in.
  void set_authenticated(bool is_authenticated);

  [[nodiscard]] size_t in_flight() const { return static_cast<size_t>(next_ - head_); }
  // Returns the range [first, second) of the tickets whose replies are not in the output yet.
  [[nodiscard]] std::pair<ReplyTicket, ReplyTicket> open_tickets() const { return {head_, next_}; }
  // True if the client has too many unread replies. The reply for `ticket`, and all later ones,
  // should not be produced until the client has read some.
  [[nodiscard]] bool is_congested(ReplyTicket ticket) const;
  [[nodiscard]] bool is_pending(ReplyTicket ticket) {
    return ticket - head_ < in_flight() && !slot(ticket).done;
  }
  // REQUIRES: is_pending(ticket).
  [[nodiscard]] Instant started_at(ReplyTicket ticket) {
    ASSERT(is_pending(ticket));
    return slot(ticket).started_at;
  }
  using listener::Connection::is_closed;
  // True if the client has disconnected while its input waits for earlier commands to finish. The
  // socket is not read during that time, so this polls it explicitly.
  [[nodiscard]] bool has_silently_disconnected() {
    return (is_command_deferred_ || awaits_input_memory()) && is_peer_closed();
  }
  [[nodiscard]] int protocol() const { return protocol_; }
  // True if the current command was a line of words instead of an array.
  [[nodiscard]] bool is_inline() const { return parser_.is_inline(); }
  // The bytes from the current command on, or nothing if no more have arrived after that command.
  [[nodiscard]] std::string_view pipelined_input() {
    if (input().size() <= parser_.consumed()) {
      return {};
    }
    return input();
  }
  [[nodiscard]] Session* session() { return session_.get(); }

 private:
  enum class ReplySkip : uint8_t { kNone, kNext, kCurrent };
  struct ReplySlot {
    std::string bytes;
    size_t expected_bytes = 0;
    size_t request_bytes = 0;  // the size of the command in bytes
    CommandStats* stats = nullptr;
    Instant started_at;
    bool done = false;
    bool muted = false;
    bool is_part = false;  // continues the reply of the previous slot
  };

  [[nodiscard]] bool needs_login() const override { return !is_authenticated_; }
  void refuse(RejectReason reason) override;
  [[nodiscard]] bool is_ready_for_request() const override;
  [[nodiscard]] bool process_next_request() override;
  [[nodiscard]] bool on_input_paused() override { return session_->flush_batches(); }
  [[nodiscard]] bool wants_input() const override {
    return !is_command_deferred_ && is_ready_for_request();
  }
  [[nodiscard]] bool has_pending_responses() const override { return in_flight() > 0; }
  void on_input_end() override;
  void check_timeouts(Instant now) override;
  [[nodiscard]] bool has_timeouts() const override;
  void on_drain() override;
  void on_closed() override;
  [[nodiscard]] InputBufferSizes input_buffer_sizes() override;
  [[nodiscard]] size_t request_bytes() const override {
    return parser_.memory_bytes() + pending_request_bytes_;
  }

  void dispatch_command(Arguments arguments);
  void refuse_oversized();
  void end_command();
  void start_request_timer();
  void append_tail(ReplyTicket ticket);
  void fail(const std::string& text);
  // True if some parts of a multi-part reply are in the output, and the others are still to come.
  [[nodiscard]] bool is_in_multipart_reply() { return in_flight() > 0 && slot(head_).is_part; }
  [[nodiscard]] ReplyTicket begin_push();
  [[nodiscard]] std::string& buffer_of(ReplyTicket ticket);
  static void replace_by_error(ReplyWriter& reply, ReplyWriter::Savepoint start);
  void charge_part(size_t bytes);
  void report_error(CommandStats* stats, std::string_view text);
  void record_error(ReplyTicket ticket, std::string_view text);
  // True if the reply for the ticket may go to the output.
  [[nodiscard]] bool is_next_in_output(ReplyTicket ticket) const {
    return ticket == head_ && (holds_.empty() || ticket < holds_.front());
  }
  void on_reply_finished(ReplyTicket ticket);
  void output_finished_replies();
  void on_pushed();
  void grow_slots();
  [[nodiscard]] ReplySlot& slot(ReplyTicket ticket) { return slots_[ticket & (slots_.size() - 1)]; }

  std::shared_ptr<Server::SharedState> shared_;
  std::unique_ptr<Session> session_;
  Parser parser_;
  int protocol_ = 2;
  ReplySkip skip_ = ReplySkip::kNone;
  bool is_authenticated_ = true;
  bool muted_ = false;
  // True while the current command must wait for an earlier one to finish (kDeferred). Its
  // arguments point into the input buffer, so that buffer must not move.
  bool is_command_deferred_ = false;

  std::vector<ReplySlot> slots_;  // a ring; its size is a power of two, or zero
  ReplyTicket head_ = 0;
  ReplyTicket next_ = 0;
  std::shared_ptr<uint64_t> held_replies_end_;  // set when the last hold ends
  std::vector<ReplyTicket> holds_;              // the first ticket of each hold, sorted
  size_t pending_request_bytes_ = 0;  // the total size of the commands that have no reply yet
  size_t parts_bytes_left_ = 0;       // bytes that the remaining parts of a reply may have
  std::string discard_buffer_;        // receives muted replies
  std::string reply_tail_;            // empty outside finish()
  std::string* movable_buffer_ = nullptr;
};

}  // namespace quorate::resp
