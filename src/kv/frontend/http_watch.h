// SPDX-License-Identifier: Apache-2.0
// HttpKeyWatches: streams the changes of keys to the HTTP clients of this node that watch them.
//
// A watch is a stream of events, each of them a JSON object. They are sent as JSON lines
// (application/x-ndjson), or as server-sent events if the client accepts text/event-stream. Each
// event has a cursor from which the client can resume; server-sent events use the cursor as their
// id. A cursor consists of group:revision pairs, as in "1:204,2:77".
//
// The first event is "ready". An occasional "progress" event advances the cursor past changes that
// did not match, and shows that the stream is alive. If the client loses its right to read the
// keys, it gets an "error" event, and the stream ends. Only this folder uses this header.
#pragma once

#include <deque>
#include <memory>
#include <string>

#include "http/message.h"
#include "kv/client/watches.h"
#include "listener/poll_timer.h"

namespace quorate::http {

// Caches the JSON encoding of changes with large values. Each change is encoded once for all
// watchers, whose events differ only in the cursor at the end. The JSON is sent in pieces, as fast
// as each client reads, and is never copied as a whole.
class ChangeJsonCache {
 public:
  using Text = std::shared_ptr<const std::string>;

  // Returns the change as a JSON object without the closing brace, so that the caller can append
  // the cursor.
  [[nodiscard]] Text json_of(GroupId group, const kv::Change& change);
  // The JSON of a change stays in memory while it is being sent to any client. Returns false if
  // these texts have reached their memory limit. Watches then pause until slow clients have caught
  // up or have been disconnected.
  [[nodiscard]] bool is_below_memory_limit() const { return *retained_bytes_ < kRetainedBytesMax; }
  void clear() { entries_.clear(); }

 private:
  struct Json {
    ~Json() { *retained_bytes -= text.size(); }
    const std::string text;
    const std::shared_ptr<size_t> retained_bytes;
  };
  struct Entry {
    GroupId group;
    Revision revision;
    Text json;
  };
  // The number of cached changes. A few are enough, because the watches that keep up all send the
  // same change at about the same time.
  static constexpr size_t kEntriesMax = 4;
  static constexpr size_t kRetainedBytesMax = 256 * 1024 * 1024;
  const std::shared_ptr<size_t> retained_bytes_ = std::make_shared<size_t>(0);
  std::deque<Entry> entries_;
};

class HttpKeyWatches {
 public:
  // The arguments must outlive this object.
  HttpKeyWatches(kv::Api& api, const env::Clock& clock, env::Timer& timer);

  // Starts a watch, which sends its events through `responder`. If the request is invalid, returns
  // an error and sends nothing.
  [[nodiscard]] Status watch(kv::KeyspaceId keyspace, const Request& request,
                             const Responder& responder);

 private:
  ChangeJsonCache json_cache_;  // declared first, so that it outlives the streams that use it
  kv::Watches watches_;
  listener::PollTimer timer_;
};

}  // namespace quorate::http
