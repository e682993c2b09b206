// SPDX-License-Identifier: Apache-2.0
// WatchPump: the watches of all HTTP clients of this node, and the timer that drives them.
//
// A watch is a stream of events, one JSON object each: lines (application/x-ndjson), or server-sent
// events with the cursor as their id for clients that accept text/event-stream. The first event is
// "ready". A "progress" event now and then advances the cursor past changes that did not match, and
// shows that the stream is alive. A cursor has a revision for each group: "1:204,2:77". If the
// client loses its right to read the keys, it gets an "error", and the stream ends. Internal to the
// folder.
#pragma once

#include <deque>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "edge/http/message.h"
#include "env/clock.h"
#include "env/timer.h"
#include "service/kv/watches.h"

namespace quorate::edge::http {

class WatchStream;

// Large changes. Their JSON is made once for all who watch them: only the cursor behind it is
// everybody's own. It leaves in pieces, as fast as each client reads, and is never copied whole.
class LargeChanges {
 public:
  using Text = std::shared_ptr<const std::string>;

  // Open, without its end.
  [[nodiscard]] Text json_of(GroupId group, const service::kv::Change& change);
  // The stream has pieces left to send.
  void add(std::shared_ptr<WatchStream> stream) { sending_.push_back(std::move(stream)); }
  [[nodiscard]] bool empty() const { return sending_.empty(); }
  // Sends what a few milliseconds allow, to one after the other. Clients that do not read are
  // disconnected if others need the memory.
  void send_pieces(Instant now);
  // Beyond this no large change is looked up for anybody.
  [[nodiscard]] bool has_room() const { return *held_bytes_ < kHeldBytesMax; }
  void clear() { newest_.clear(); }

 private:
  struct Json {
    ~Json() { *held_bytes -= text.size(); }
    const std::string text;
    const std::shared_ptr<size_t> held_bytes;
  };
  struct Entry {
    GroupId group;
    Revision revision;
    Text json;
  };
  // All watches are at about the same change.
  static constexpr size_t kNewest = 4;
  static constexpr size_t kHeldBytesMax = 256 * 1024 * 1024;
  const std::shared_ptr<size_t> held_bytes_ = std::make_shared<size_t>(0);
  std::deque<Entry> newest_;
  std::deque<std::shared_ptr<WatchStream>> sending_;
};

class WatchPump : public std::enable_shared_from_this<WatchPump> {
 public:
  WatchPump(service::kv::Api& api, const env::Clock& clock, env::Timer& timer)
      : api_(api), watches_(api), clock_(clock), timer_(timer) {}

  // Answers now or later, also what is wrong with the request.
  [[nodiscard]] Status watch(service::kv::KeyspaceId keyspace, const Request& request,
                             const Responder& responder);

 private:
  void pump();

  service::kv::Api& api_;
  service::kv::Watches watches_;
  const env::Clock& clock_;
  env::Timer& timer_;
  LargeChanges large_;
  std::vector<std::weak_ptr<WatchStream>> streams_;  // for their progress
  Instant beat_at_;
  bool pumping_ = false;
};

}  // namespace quorate::edge::http
