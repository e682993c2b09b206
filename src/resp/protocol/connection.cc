// SPDX-License-Identifier: Apache-2.0
#include "resp/protocol/connection.h"

#include <algorithm>
#include <utility>

#include "base/assert.h"
#include "base/format.h"
#include "base/text.h"
#include "resp/protocol/shared.h"

namespace quorate::resp {
namespace {

// The sizes of the input buffer for an idle connection, and for one that has filled its buffer.
constexpr size_t kInputBytesIdle = 4 * 1024;
constexpr size_t kInputBytesBusy = 16 * 1024;
constexpr size_t kInitialReplySlots = 16;
// The limit on the total size of one client's commands in flight. It prevents one client from
// filling the Raft log with a backlog that delays all other clients.
constexpr size_t kClientInFlightBytesMax = 2 * 1024 * 1024;

// The request limits for clients that are not logged in, as in Redis. They leave ample room for an
// AUTH or HELLO with a token or the longest password.
constexpr size_t kUnauthenticatedRequestBytesMax = 16 * 1024;
constexpr int64_t kUnauthenticatedArgumentsMax = 10;

Parser::SizeLimits size_limits_of(const ServerOptions& options, bool is_authenticated) {
  Parser::SizeLimits size_limits;
  size_limits.request_bytes = options.request_bytes_max;
  if (!is_authenticated) {
    size_limits.request_bytes = size_limits.inline_bytes = kUnauthenticatedRequestBytesMax;
    size_limits.arguments = kUnauthenticatedArgumentsMax;
    size_limits.is_authenticated = false;
  }
  return size_limits;
}

}  // namespace

Connection::Connection(std::shared_ptr<Server::SharedState> shared,
                       std::unique_ptr<listener::Stream> stream, AcceptInfo accept_info)
    : listener::Connection(shared, std::move(stream), accept_info),
      shared_(std::move(shared)),
      parser_(size_limits_of(shared_->options, true)) {}

Connection::~Connection() = default;

void Connection::begin_session() { session_ = shared_->make_session(*this); }

void Connection::refuse(RejectReason reason) {
  switch (reason) {
    case RejectReason::kTlsExpected: return fail("ERR this port speaks TLS");
    case RejectReason::kTooManyConnections: return fail("ERR max number of clients reached");
    case RejectReason::kTooMuchInput:
      return fail("BUSY too many unfinished commands are buffered on this node; try again later");
  }
}

// ---- commands -----------------------------------------------------------------------------------

void Connection::set_authenticated(bool is_authenticated) {
  is_authenticated_ = is_authenticated;
  if (is_authenticated) {
    on_authenticated();
  }
  parser_.set_limits(size_limits_of(shared_->options, is_authenticated));
}

// Until a client has logged in, its commands run one at a time. The size limits for the input after
// an AUTH depend on whether the AUTH succeeds, so that input cannot be parsed earlier.
bool Connection::is_ready_for_request() const {
  return (is_authenticated_ || in_flight() == 0) && in_flight() < limits::kRespInFlightMax &&
         pending_request_bytes_ < kClientInFlightBytesMax;
}

bool Connection::process_next_request() {
  if (is_command_deferred_) {
    dispatch_command(parser_.arguments());
    return !is_command_deferred_;
  }
  if (input().empty()) {
    return false;
  }
  switch (parser_.next(input())) {
    case Parser::Outcome::kCommand:
      dispatch_command(parser_.arguments());
      return !is_command_deferred_;
    case Parser::Outcome::kTooLarge: refuse_oversized(); return true;
    case Parser::Outcome::kSkipped:
      if (parser_.is_skipping()) {
        start_request_timer();
      }
      consume(parser_.consumed());
      return true;
    case Parser::Outcome::kNeedMore: start_request_timer(); break;
    case Parser::Outcome::kError: fail("ERR " + parser_.error()); break;
  }
  return false;
}

// The rest of a command must arrive in time.
void Connection::start_request_timer() {
  if (deadline() == Instant::never()) {
    set_deadline(last_active_at() + shared_->options.request_timeout);
  }
}

void Connection::refuse_oversized() {
  if (skip_ == ReplySkip::kNext) {
    skip_ = ReplySkip::kCurrent;
  }
  const std::string error =
      str_format("TOOLARGE a command must have at most {} bytes and {} arguments",
                 shared_->options.request_bytes_max, limits::kRespArgumentsMax);
  session_->on_oversized_command(error);
  reply_in_order(nullptr, [&error](ReplyWriter& reply) { reply.error(error); });
  end_command();
}

void Connection::dispatch_command(Arguments arguments) {
  ASSERT(is_open() && !arguments.empty());
  if (skip_ == ReplySkip::kNext) {
    skip_ = ReplySkip::kCurrent;
  }
  const ReplyTicket first = next_;
  is_command_deferred_ = session_->accept_command(arguments) == Session::AcceptResult::kDeferred;
  ASSERT(!is_command_deferred_ || in_flight() > 0,
         "a command may be deferred only while an earlier one is in flight");
  if (is_command_deferred_) {
    return;
  }
  if (next_ != first) {
    charge_request(next_ - 1, parser_.consumed());
  }
  end_command();
}

void Connection::end_command() {
  set_deadline(Instant::never());
  if (skip_ == ReplySkip::kCurrent) {
    skip_ = ReplySkip::kNone;
  }
  consume(parser_.consumed());
}

// Sends an error and ends the connection. The rest of the input is dropped, but earlier commands
// still get their replies. Blocking commands such as BLPOP are ended now. They could otherwise wait
// forever for a client that has left, because the server no longer reads the socket and would not
// notice.
void Connection::fail(const std::string& text) {
  const ReplyTicket ticket = begin_reply(nullptr);
  stop_accepting_requests();
  drop_input();
  session_->on_disconnect();
  finish(ticket, [&text](ReplyWriter& reply) { reply.error(text); });
  flush();
}

void Connection::close_after_replies() {
  if (is_open()) {
    stop_accepting_requests();
    session_->on_disconnect();
    wake();
  }
}

// ---- replies ------------------------------------------------------------------------------------

ReplyWriter Connection::reply() {
  ASSERT(in_flight() == 0, "an immediate reply must not overtake a pending one");
  if (muted_ || skip_ == ReplySkip::kCurrent) {
    discard_buffer_.clear();
    return {discard_buffer_, protocol_, limits::kRedisReplyBytesMax};
  }
  return {output().appendable_tail(), protocol_, limits::kRedisReplyBytesMax};
}

ReplyTicket Connection::begin_reply(CommandStats* stats, size_t expected_bytes) {
  ASSERT(in_flight() <= slots_.size());
  ASSERT(in_flight() > 0 || is_closed() ||
             (pending_request_bytes_ == 0 && pending_response_bytes_ == 0),
         "finished commands must not count against the limits");
  if (in_flight() == slots_.size()) {
    grow_slots();
  }
  ReplySlot& reply_slot = slot(next_);
  reply_slot.stats = stats;
  reply_slot.expected_bytes = expected_bytes;
  pending_response_bytes_ += expected_bytes;
  if (expected_bytes > 0) {
    update_output_reservation();
  }
  reply_slot.started_at = last_active_at();
  reply_slot.done = false;
  reply_slot.muted = muted_ || skip_ == ReplySkip::kCurrent;
  reply_slot.is_part = false;
  return next_++;
}

// Returns true if the client has too much unread output. If `ticket` is the oldest command in
// flight, the finished replies of later commands do not count. Those replies are sent only after
// the reply for `ticket`, so making `ticket` wait until the client has read them would deadlock.
bool Connection::is_congested(ReplyTicket ticket) const {
  return output_memory_bytes() - (ticket == head_ ? out_of_order_bytes_ : 0) >=
         shared_->options.unread_bytes_max;
}

ReplyTicket Connection::begin_part() {
  if (in_flight() == 0 || !slot(next_ - 1).is_part) {
    parts_bytes_left_ = limits::kRedisReplyBytesMax;
  }
  const ReplyTicket ticket = begin_reply(nullptr);
  slot(ticket).is_part = true;
  return ticket;
}

// Push messages are sent even if the client has turned replies off with CLIENT REPLY.
ReplyTicket Connection::begin_push() {
  const ReplyTicket ticket = begin_reply(nullptr);
  slot(ticket).muted = false;
  return ticket;
}

void Connection::grow_slots() {
  std::vector<ReplySlot> larger(std::max(kInitialReplySlots, slots_.size() * 2));
  for (ReplyTicket ticket = head_; ticket != next_; ++ticket) {
    larger[ticket & (larger.size() - 1)] = std::move(slot(ticket));
  }
  slots_ = std::move(larger);
}

std::string& Connection::buffer_of(ReplyTicket ticket) {
  ReplySlot& reply_slot = slot(ticket);
  if (reply_slot.muted) {
    discard_buffer_.clear();
    return discard_buffer_;
  }
  if (is_next_in_output(ticket)) {
    return output().appendable_tail();
  }
  return reply_slot.bytes;
}

void Connection::end_reply_with(std::string_view bytes, ReplyWriter& reply) {
  if (movable_buffer_ != nullptr && bytes.data() == movable_buffer_->data() &&
      bytes.size() == movable_buffer_->size()) {
    return end_reply_with(std::move(*movable_buffer_));
  }
  append_with_headroom(bytes, reply.out());
}

void Connection::append_tail(ReplyTicket ticket) {
  std::string tail = std::exchange(reply_tail_, {});
  ReplySlot& reply_slot = slot(ticket);
  if (reply_slot.muted) {
    return;
  }
  if (is_next_in_output(ticket)) {
    output().add(std::move(tail));
  } else {
    out_of_order_bytes_ += tail.size();
    reply_slot.bytes = std::move(tail.insert(0, reply_slot.bytes));
  }
  update_output_reservation();
}

void Connection::replace_by_error(ReplyWriter& reply, ReplyWriter::Savepoint start) {
  reply.roll_back_to(start);
  reply.error("TOOLARGE the response would have more than 15 MiB; ask for less");
}

// The parts of one reply, such as the elements of an EXEC reply, share a size budget. This function
// deducts `bytes` from that budget. A part that exceeds the remaining budget is replaced by an
// error. The budget never falls below kPartBudgetBytesMin, so that a short part such as OK can
// still tell the client that its command has taken effect.
void Connection::charge_part(size_t bytes) {
  constexpr size_t kPartBudgetBytesMin = 256;
  parts_bytes_left_ =
      std::max(parts_bytes_left_ - std::min(parts_bytes_left_, bytes), kPartBudgetBytesMin);
}

void Connection::report_error(CommandStats* stats, std::string_view text) {
  if (stats != nullptr) {
    ++stats->failed;
  }
  if (shared_->too_large_total != nullptr && text.starts_with("TOOLARGE ")) {
    shared_->too_large_total->add();
  }
  session_->on_error(stats == nullptr ? std::string_view() : stats->name, text);
}

void Connection::record_error(ReplyTicket ticket, std::string_view text) {
  report_error(slot(ticket).stats, text);
  shared_->record_error(text);
}

void Connection::push_shared(std::shared_ptr<const std::string> bytes) {
  if (is_in_multipart_reply()) {
    push([&bytes](ReplyWriter& reply) { reply.out().append(*bytes); });
  } else if (is_open()) {
    output().add_shared(std::move(bytes));
    on_pushed();
  }
}

void Connection::on_pushed() {
  wake();
  mark_active(shared_->woken_at());
}

void Connection::on_reply_finished(ReplyTicket ticket) {
  slot(ticket).done = true;
  pending_response_bytes_ -= slot(ticket).expected_bytes;
  pending_request_bytes_ -= std::exchange(slot(ticket).request_bytes, 0);
  wake();
  if (const CommandStats* const stats = slot(ticket).stats;
      stats != nullptr && stats->seconds != nullptr) {
    stats->seconds->record(shared_->woken_at() - slot(ticket).started_at);
  }
  output_finished_replies();
}

ReplyTicket Connection::hold_replies() {
  ReplyTicket first = holds_.empty() ? head_ : std::max(head_, holds_.back());
  while (first != next_ && slot(first).done) {
    ++first;
  }
  return holds_.emplace_back(first);
}

void Connection::release_replies(ReplyTicket hold) {
  holds_.erase(std::ranges::find(holds_, hold));
  if (!is_closed()) {
    output_finished_replies();
    if (holds_.empty() && held_replies_end_ != nullptr) {
      *std::exchange(held_replies_end_, nullptr) = total_output_bytes();
    }
    wake();
  }
}

std::shared_ptr<const uint64_t> Connection::end_of_last_reply() {
  if (holds_.empty()) {
    return std::make_shared<uint64_t>(total_output_bytes());
  }
  if (held_replies_end_ == nullptr) {
    held_replies_end_ = std::make_shared<uint64_t>(UINT64_MAX);
  }
  return held_replies_end_;
}

void Connection::output_finished_replies() {
  while (head_ != next_ && slot(head_).done && is_next_in_output(head_)) {
    ReplySlot& reply_slot = slot(head_);
    if (!reply_slot.bytes.empty()) {
      out_of_order_bytes_ -= reply_slot.bytes.size();
      output().add(std::move(reply_slot.bytes));
    }
    ++head_;
  }
}

// ---- input, time and end ------------------------------------------------------------------------

Connection::InputBufferSizes Connection::input_buffer_sizes() {
  if (input().empty() && is_open()) {
    parser_.shrink();
  }
  // While a large command arrives, limit the buffer to the size that it needs. Otherwise the buffer
  // could double just for the last few bytes.
  const size_t max = shared_->options.request_bytes_max + kInputBytesIdle;
  const size_t needed = parser_.bytes_needed() + kInputBytesIdle;
  return {.preferred = read_filled_buffer() ? kInputBytesBusy : kInputBytesIdle,
          .shrink_threshold = kInputBytesBusy,
          .max = needed > kInputBytesBusy && input_bytes() < parser_.bytes_needed() ? needed : max};
}

void Connection::on_input_end() {
  if (in_flight() == 0 && output_bytes() == 0) {
    close();
    return;
  }
  session_->on_disconnect();
  process_requests();  // the commands that have arrived still get their replies
}

bool Connection::has_timeouts() const {
  return in_flight() > 0 || shared_->options.idle_timeout > Duration();
}

void Connection::check_timeouts(Instant now) {
  if (in_flight() > 0) {
    session_->on_sweep();
  }
  if (is_writing() || is_closed()) {
    return;
  }
  if (in_flight() > 0) {
    if (has_silently_disconnected()) {
      session_->on_disconnect();
    }
    return;
  }
  const Duration idle = shared_->options.idle_timeout;
  if (now >= deadline() || (idle > Duration() && now >= last_active_at() + idle)) {
    close();
  }
}

void Connection::on_drain() {
  if (in_flight() == 0 && output_bytes() == 0 && input().empty()) {
    close();
    return;
  }
  session_->on_disconnect();
  process_requests();
}

// Drops the pending replies. Callbacks of commands in flight may still call finish(), which then
// does nothing.
void Connection::on_closed() {
  session_->on_disconnect();
  slots_ = {};
  head_ = next_;
}

}  // namespace quorate::resp
