// SPDX-License-Identifier: Apache-2.0
#include "server/console/event.h"

#include <algorithm>
#include <utility>

namespace quorate::server {

void encode(const ClusterEvent& event, Writer& writer) {
  writer.varint(event.number);
  writer.id(event.node);
  writer.stamp(event.at);
  writer.u8(static_cast<uint8_t>(event.severity));
  writer.bytes(event.kind);
  writer.bytes(event.title);
  writer.bytes(event.detail);
  writer.u8(static_cast<uint8_t>(event.service));
  writer.bytes(event.name);
}

ClusterEvent decode_event(Reader& reader) {
  ClusterEvent event;
  event.number = reader.varint();
  event.node = reader.id<NodeId>();
  event.at = reader.stamp();
  const uint8_t severity = reader.u8();
  event.severity = static_cast<ClusterEvent::Severity>(severity);
  event.kind = std::string(reader.bytes());
  event.title = std::string(reader.bytes());
  event.detail = std::string(reader.bytes());
  const uint8_t service = reader.u8();
  event.service = static_cast<state::ServiceId>(service);
  event.name = std::string(reader.bytes());
  if (severity > static_cast<uint8_t>(ClusterEvent::Severity::kFailure) ||
      service >= state::kServicesMax) {
    reader.fail();
  }
  return event;
}

ClusterEvent EventLog::add(ClusterEvent event, NodeId node, Stamp now) {
  event.number = ++last_number_;
  event.node = node;
  event.at = now;
  insert(event);
  return event;
}

void EventLog::insert(ClusterEvent event) {
  const auto position = std::upper_bound(
      events_.begin(), events_.end(), event,
      [](const ClusterEvent& left, const ClusterEvent& right) { return left.at < right.at; });
  events_.insert(position, std::move(event));
  if (events_.size() > kEventsMax) {
    events_.pop_front();
  }
}

}  // namespace quorate::server
