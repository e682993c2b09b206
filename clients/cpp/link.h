// SPDX-License-Identifier: Apache-2.0
// Link: the connection to one node. Requests leave in their order, as many in one packet as were
// given before flush(), and are answered in that order.
//
// It connects when it has something to send. When the connection breaks, or the node owes an answer
// for too long, all that was given to it goes back to its owner; it may be used again at once, and
// the owner sees by `rests_until` when that is wise.
#pragma once

#include <boost/asio/io_context.hpp>
#include <boost/asio/ip/tcp.hpp>
#include <boost/asio/ssl/context.hpp>
#include <boost/asio/ssl/stream.hpp>

#include <chrono>
#include <cstdint>
#include <deque>
#include <list>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "base/function.h"
#include "cli/client/lease_clock.h"
#include "clients/cpp/reply.h"

namespace quorate::wire {

// Request: one call of a client, through all its attempts.

using Time = std::chrono::steady_clock::time_point;
[[nodiscard]] inline Time now() { return std::chrono::steady_clock::now(); }

class Link;

// A request with many answers: a watch. It has a connection of its own.
class Stream {
 public:
  virtual ~Stream() = default;
  virtual void on_event(Reply event) = 0;
  // If this returns false, no more is read until Core::resume().
  [[nodiscard]] virtual bool has_room() = 0;
  // The command for the next attempt.
  [[nodiscard]] virtual std::string command() = 0;
};

struct Request {
  enum class Again : uint8_t {
    kFreely,     // it reads, or carries the id by which a cluster knows it again
    kIfNotDone,  // it might be done twice
  };

  std::string bytes;
  size_t behind_id = 0;  // the place in `bytes` where a repetition says its age; 0: it does not
  size_t words = 0;      // in `bytes`, if it does
  int slot = -1;         // of its key; none: any node
  Again again = Again::kFreely;
  bool writes = false;
  Time deadline;
  UniqueFunction<void(Parsed)> done;  // empty once it was called
  std::shared_ptr<Stream> stream;     // of a watch; then `done` tells only how it ended
  // How long it may wait at the node, which answers nothing else on its connection meanwhile.
  std::chrono::milliseconds waits{};
  // Applies to its connection if it is shorter than that of the client.
  std::chrono::nanoseconds silence_max = std::chrono::nanoseconds::max();
  // If set, it decides instead of the core whether an error is worth another attempt.
  bool (*passes)(const Status& error) = nullptr;

  // ---- the state of its tries
  int tries = 0;
  size_t node = 0;  // of the last one
  // When its id was sent first; else zero. The age of an id grows while the machine sleeps.
  client::LeaseClock::time_point begun;
  bool reached = false;   // some node may have had it
  bool doubtful = false;  // ... and nobody said what came of an earlier try
  Time next_try;
  Time next_probe;                                      // of a long wait
  std::list<std::shared_ptr<Request>>::iterator place;  // among all that are under way
  std::shared_ptr<Link> link;                           // of its own
};
using RequestRef = std::shared_ptr<Request>;

class Link : public std::enable_shared_from_this<Link> {
 public:
  struct Settings {
    std::shared_ptr<boost::asio::ssl::context> tls;  // null: in the clear
    std::string greeting;  // commands that tell who we are and which keys we mean
    size_t greetings = 0;  // how many they are
    std::chrono::nanoseconds silence_max{};
  };
  class Owner {
   public:
    virtual ~Owner() = default;
    virtual void on_reply(const RequestRef& request, Parsed reply) = 0;
    // `refused`: the node does not let us in, and will not next time.
    virtual void on_lost(Link& link, std::vector<RequestRef> requests, const Status& why,
                         bool refused) = 0;
  };

  // The owner outlives what it has not closed.
  Link(boost::asio::io_context& loop, std::string host, std::string port, const Settings& settings,
       Owner& owner);

  void add(RequestRef request);
  void flush();
  // Lets go of everything without a word to the owner, who may end now.
  void close();
  // Reads on, if a stream had no room.
  void resume();
  // Looks whether the node has been silent for too long.
  void check(Time time);
  // The node has responded on another connection, so its silence begins again.
  void note_alive();
  [[nodiscard]] Time rests_until() const { return rests_until_; }

 private:
  enum class State : uint8_t { kIdle, kConnecting, kGreeting, kOpen };
  using Stream = boost::asio::ssl::stream<boost::asio::ip::tcp::socket&>;
  using Error = boost::system::error_code;

  // A connection and its buffers; what it has begun keeps it alive, also after it was given up.
  struct Wire {
    explicit Wire(boost::asio::io_context& loop) : resolver(loop), socket(loop) {}
    boost::asio::ip::tcp::resolver resolver;
    boost::asio::ip::tcp::socket socket;
    std::optional<Stream> tls;
    std::string out;  // being written
    std::string in;
    size_t in_used = 0;
  };

  template <class Action>
  void with_stream(Action action) {
    wire_->tls.has_value() ? action(*wire_->tls) : action(wire_->socket);
  }
  // `then` runs only while this very connection lasts.
  template <class Then>
  [[nodiscard]] auto guarded(Then then);

  void connect();
  void on_connected();
  void greet();
  void write();
  void read();
  void take_replies();
  [[nodiscard]] bool is_full() const;
  // With a code that no other try would change, the node will refuse us next time too.
  void fail(const std::string& problem, Code code = Code::kUnavailable);
  void forget_connection();

  boost::asio::io_context& loop_;
  const std::string host_;
  const std::string port_;
  const Settings settings_;
  Owner* owner_;
  State state_ = State::kIdle;
  std::shared_ptr<Wire> wire_;      // null: idle
  std::deque<RequestRef> waiting_;  // not written yet
  std::deque<RequestRef> owed_;     // written; null: a greeting, among its like
  bool writing_ = false;
  bool is_resting_ = false;  // a stream has no room
  ReplyParser parser_;
  Time heard_;                              // or, if nothing was owed, when that began
  std::chrono::nanoseconds silence_max_{};  // the least of its requests, since it was idle
  Time rests_until_;
};

}  // namespace quorate::wire
