// SPDX-License-Identifier: Apache-2.0
// Event: something that happened in the cluster, as text for the operator. EventLog keeps the most
// recent events.
//
// Each event is recorded by one node: events of a group by its leader, events of a node by the
// leader of the meta group. Nodes exchange their events (console.h), so each of them can show those
// of the whole cluster. The log lives in memory: a restart begins a new one.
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

struct Event {
  enum class Weight : uint8_t { kNote, kWarning, kFailure };

  uint64_t number = 0;  // sequence number in the recording process
  NodeId node = {};     // the node that recorded it
  Stamp at = {};
  Weight weight = Weight::kNote;
  std::string kind = {};  // machine-readable: leader, down, up, joined, ...
  std::string title = {};
  std::string detail = {};
  // The object of the event. Only callers who may read the name see the event; if there is no name,
  // only callers who may read all names of the service.
  state::ServiceId service = state::ServiceId::kNode;
  std::string name = {};

  bool operator==(const Event&) const = default;
};

void encode(const Event& event, Writer& writer);
// Marks `reader` as failed if the bytes are not an event.
[[nodiscard]] Event decode_event(Reader& reader);

class EventLog {
 public:
  static constexpr size_t kEventsMax = 1'000;

  // Sets the event's number and time, and returns it.
  Event add(Event event, NodeId node, Stamp now);
  // Adds an event that another node recorded; the log stays sorted by time.
  void insert(Event event);
  [[nodiscard]] const std::deque<Event>& events() const { return events_; }  // the oldest first

 private:
  std::deque<Event> events_;
  uint64_t last_number_ = 0;
};

}  // namespace quorate::server
