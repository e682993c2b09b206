// SPDX-License-Identifier: Apache-2.0
// ClusterEvent: something that happened in the cluster, as text for the operator. EventLog keeps
// the most recent events.
//
// Only one node records each event. A group's leader records the events of that group, and the meta
// group's leader records events about nodes. Nodes exchange their events (console.h), so any node
// can show them all. The log is kept in memory, and is lost at a restart.
#pragma once

#include <cstdint>
#include <deque>
#include <string>
#include <string_view>

#include "base/codec.h"
#include "base/ids.h"
#include "base/time.h"
#include "state/machine.h"

namespace quorate::server {

struct ClusterEvent {
  enum class Severity : uint8_t { kNote, kWarning, kFailure };

  uint64_t number = 0;  // sequence number in the recording process
  NodeId node = {};     // the node that recorded it
  Stamp at = {};
  Severity severity = Severity::kNote;
  std::string kind = {};  // machine-readable: leader, down, up, joined, ...
  std::string title = {};
  std::string detail = {};
  // The object that the event is about, such as a queue. Only callers who may read that object see
  // the event. If `name` is empty, they must be allowed to read all objects of the service. Events
  // of ServiceId::kNode are visible to every caller.
  state::ServiceId service = state::ServiceId::kNode;
  std::string name = {};

  bool operator==(const ClusterEvent&) const = default;
};

void encode(const ClusterEvent& event, Writer& writer);
// Marks `reader` as failed if the bytes are not an event.
[[nodiscard]] ClusterEvent decode_event(Reader& reader);

class EventLog {
 public:
  static constexpr size_t kEventsMax = 1'000;

  // Records an event of this node: gives it the next number, the node and the time, and returns it.
  ClusterEvent add(ClusterEvent event, NodeId node, Stamp now);
  // Adds an event that another node recorded; the log stays sorted by time.
  void insert(ClusterEvent event);
  [[nodiscard]] const std::deque<ClusterEvent>& events() const {
    return events_;
  }  // the oldest first

 private:
  std::deque<ClusterEvent> events_;
  uint64_t last_number_ = 0;
};

}  // namespace quorate::server
