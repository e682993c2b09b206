// SPDX-License-Identifier: Apache-2.0
// Connection: one client that speaks the Redis protocol. It parses commands, hands them to its
// session, and sends the replies in the order of the commands.
//
//   input    [understood | in the making | room]      parser, then session: one command at a time
//   slots_   [head_ ... next_)                        replies of commands in flight, in their order
//   output   replies that are complete
//
// A reply whose turn has come is written to the output; one that comes early waits in its slot. So
// a session may have many commands in flight while the peer gets the answers in order. Callbacks
// may hold the connection weakly or strongly: after close() a reply is dropped.
#pragma once

#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "base/histogram.h"
#include "listener/connection.h"
#include "redis/wire/reply.h"
#include "resp/protocol/parser.h"
#include "resp/protocol/server.h"

namespace quorate::resp {

// The place of a future reply.
using Ticket = uint64_t;

// The statistics of one command's calls.
struct CallStats {
  Histogram* seconds = nullptr;  // from arrival to reply; may be null
  uint64_t failed = 0;           // calls that were answered with an error
};

class Connection final : public listener::Connection {
 public:
  Connection(std::shared_ptr<Server::Shared> shared, std::unique_ptr<listener::Stream> stream, Origin origin);
  ~Connection() override;
  // Before the connection is started.
  void begin_session();
  [[nodiscard]] std::shared_ptr<Connection> shared_from_this() {
    return std::static_pointer_cast<Connection>(listener::Connection::shared_from_this());
  }
  [[nodiscard]] std::weak_ptr<Connection> weak_from_this() { return shared_from_this(); }

  // ---- for its session ----------------------------------------------------------------------
  // Writes an immediate answer. REQUIRES: nothing is in flight.
  [[nodiscard]] Reply reply();
  // Reserves the place of a future reply, which counts in `stats`, if there are any. The
  // `expected` bytes of the reply count as output from now on, so that the next commands wait.
  [[nodiscard]] Ticket begin(CallStats* stats, size_t expected = 0);
  // Reserves the place of another part of the reply before it. Nothing is pushed between the parts.
  [[nodiscard]] Ticket begin_part();
  // Writes the reply of that place: `write` must append one whole reply. Only the first reply of a
  // ticket counts, as in HTTP: a command that was given up may be answered once more.
  template <class Write>
  void finish(Ticket ticket, Write&& write) {
    if (is_closed() || !is_awaited(ticket)) {
      return;
    }
    std::string& place = place_of(ticket);
    const size_t begin = place.size();
    Reply reply(place, protocol_);
    std::forward<Write>(write)(reply);
    if (place.size() > begin && place[begin] == '-') {
      note_error(ticket, std::string_view(place).substr(begin + 1));
    }
    early_bytes_ += &place == &slot(ticket).bytes ? place.size() : 0;
    finished(ticket);
  }
  // Sends a message that is no reply to a command: `write` must append it whole. It comes between
  // two replies.
  template <class Write>
  void push(Write&& write) {
    if (is_open() && is_within_reply()) {
      finish(begin_push(), std::forward<Write>(write));
    } else if (is_open()) {
      Reply reply(output().end(), protocol_);
      std::forward<Write>(write)(reply);
      pushed();
    }
  }
  // Accepts no more commands, and closes the connection when those in flight have been answered.
  void end();
  // While this is set, no replies are sent, except those of commands that are already in flight.
  // Unsetting it also revokes a skip_next().
  void mute(bool muted) {
    muted_ = muted;
    skip_ = muted ? skip_ : Skip::kNone;
  }
  // The same as mute() for the next command only.
  void skip_next() { skip_ = Skip::kNext; }
  void set_protocol(int protocol) { protocol_ = protocol; }
  // A client that is not logged in may only send small commands, one at a time. Without a gate, all
  // clients count as logged in.
  void set_known(bool known);

  [[nodiscard]] size_t in_flight() const { return static_cast<size_t>(next_ - head_); }
  // The tickets from the first up to the second are in flight.
  [[nodiscard]] std::pair<Ticket, Ticket> open_tickets() const { return {head_, next_}; }
  // True if the peer must read before this reply, or a later one, may be produced.
  [[nodiscard]] bool is_congested(Ticket ticket) const;
  using listener::Connection::is_closed;
  [[nodiscard]] int protocol() const { return protocol_; }
  [[nodiscard]] Session* session() { return session_.get(); }

 private:
  enum class Skip : uint8_t { kNone, kNext, kThis };
  struct Slot {
    std::string bytes;
    size_t expected = 0;
    size_t asked = 0;  // bytes of the command
    CallStats* stats = nullptr;
    Instant begun;
    bool done = false;
    bool muted = false;
    bool is_part = false;  // of the reply at the place before
  };

  void refuse(Refusal why) override;
  [[nodiscard]] bool may_take() const override;
  [[nodiscard]] bool take_next() override;
  [[nodiscard]] bool on_pause() override { return session_->send_gathered(); }
  [[nodiscard]] bool wants_input() const override { return !held_ && may_take(); }
  [[nodiscard]] bool owes_answers() const override { return in_flight() > 0; }
  void on_input_end() override;
  void check_time(Instant now) override;
  void on_drain() override;
  void on_closed() override;
  [[nodiscard]] Room plan_room() override;
  [[nodiscard]] size_t parser_bytes() const override { return parser_.held_bytes(); }

  void offer(Arguments arguments);
  void fail(const std::string& text);
  [[nodiscard]] bool is_awaited(Ticket ticket) {
    return ticket - head_ < in_flight() && !slot(ticket).done;
  }
  // True if a part of a reply was sent, and the rest has still to come.
  [[nodiscard]] bool is_within_reply() { return in_flight() > 0 && slot(head_).is_part; }
  [[nodiscard]] Ticket begin_push();
  [[nodiscard]] std::string& place_of(Ticket ticket);
  void note_error(Ticket ticket, std::string_view text);
  void finished(Ticket ticket);
  void pushed();
  void grow_slots();
  [[nodiscard]] Slot& slot(Ticket ticket) { return slots_[ticket & (slots_.size() - 1)]; }

  std::shared_ptr<Server::Shared> shared_;
  std::unique_ptr<Session> session_;
  Parser parser_;
  int protocol_ = 2;
  Skip skip_ = Skip::kNone;
  bool is_known_ = true;
  bool muted_ = false;
  bool held_ = false;  // a command was offered and not taken: its views must stay good

  std::vector<Slot> slots_;  // a ring; its size is a power of two, or zero
  Ticket head_ = 0;
  Ticket next_ = 0;
  size_t asked_bytes_ = 0;  // of the commands that have no reply yet
  std::string dropped_;     // what a muted command says, until it is thrown away
};

}  // namespace quorate::resp
