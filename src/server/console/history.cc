// SPDX-License-Identifier: Apache-2.0
#include "server/console/history.h"

#include <algorithm>

namespace quorate::server {

using http::JsonWriter;

namespace {

void write_value(uint32_t value, JsonWriter& json) {
  if (value == TrafficPoint::kNone) {
    json.null();
  } else {
    json.number(value);
  }
}

}  // namespace

void History::push(Ring& ring, int64_t second, const TrafficPoints& points) {
  ring.points.push_back({second, points});
  const int64_t oldest = second - ring.step * static_cast<int64_t>(ring.size);
  while (ring.points.front().second <= oldest) {
    ring.points.pop_front();
  }
}

void History::add(int64_t second, const TrafficPoints& points) {
  push(seconds_, second, points);
  if (minute_.count != 0 && second / 60 != minute_.begin / 60) {
    end_minute();
  }
  if (minute_.count == 0) {
    minute_.begin = second / 60 * 60;
  }
  ++minute_.count;
  for (size_t service = 0; service < points.size(); ++service) {
    const TrafficPoint& point = points[service];
    TrafficPoint& worst = minute_.worst[service];
    if (point.requests != TrafficPoint::kNone) {
      minute_.requests[service] += point.requests;
      worst.requests = 0;  // there was something
    }
    if (point.p99_micros != TrafficPoint::kNone) {
      worst.p99_micros = worst.p99_micros == TrafficPoint::kNone
                             ? point.p99_micros
                             : std::max(worst.p99_micros, point.p99_micros);
    }
  }
}

// The mean of the requests, and the worst p99, so that a short disturbance stays visible.
void History::end_minute() {
  TrafficPoints points = minute_.worst;
  for (size_t service = 0; service < points.size(); ++service) {
    if (points[service].requests != TrafficPoint::kNone) {
      points[service].requests = static_cast<uint32_t>(minute_.requests[service] / minute_.count);
    }
  }
  push(minutes_, minute_.begin, points);
  minute_ = {};
}

void History::write(const Names& services, int64_t after, JsonWriter& json) const {
  json.begin_object();
  for (const auto& [name, ring] :
       {std::pair("seconds", &seconds_), std::pair("minutes", &minutes_)}) {
    json.key(name).begin_object().field("step", ring->step);
    json.field("end", ring->points.empty() ? 0 : ring->points.back().second);
    json.key("services").begin_object();
    for (const auto& [service, label] : services) {
      json.key(label).begin_object();
      write_series("rate", *ring, after, {service, &TrafficPoint::requests}, json);
      write_series("p99", *ring, after, {service, &TrafficPoint::p99_micros}, json);
      json.end_object();
    }
    json.end_object().end_object();
  }
  json.end_object();
}

void History::write_series(std::string_view name, const Ring& ring, int64_t after, Line line,
                           JsonWriter& json) {
  json.key(name).begin_array();
  int64_t next = 0;  // nothing was written yet
  for (const Point& point : ring.points) {
    if (point.second <= after) {
      continue;
    }
    for (next = next == 0 ? point.second : next; next < point.second; next += ring.step) {
      json.null();
    }
    next = point.second + ring.step;
    write_value(point.services[static_cast<size_t>(line.service)].*line.value, json);
  }
  json.end_array();
}

}  // namespace quorate::server
