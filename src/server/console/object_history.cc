// SPDX-License-Identifier: Apache-2.0
#include "server/console/object_history.h"

#include <algorithm>
#include <span>
#include <utility>

#include "server/services/all_services.h"

namespace quorate::server {
namespace {

constexpr uint32_t kMissingValue = UINT32_MAX;
// A score halves in about a minute.
constexpr double kScoreDecay = 0.98;
// An object must be this much more active than a tracked one to displace it. Otherwise, objects of
// equal activity would take turns, and none would have a history.
constexpr double kDisplacementFactor = 2;
// An object that is not tracked loses its score below this value, or beyond this rank.
constexpr double kScoreMin = 0.1;
constexpr size_t kScoresMax = 1'000;

using LineSpecs = std::span<const verb::ObjectCharts::Line>;

// `service` may come from another node, so it may be unknown.
LineSpecs line_specs_of(state::ServiceId service) {
  if (service == state::ServiceId::kNode) {
    return kNodeLines;
  }
  const auto info = std::ranges::find(all_services(), service, &verb::ServiceInfo::id);
  return info == all_services().end() ? LineSpecs() : info->object_charts.lines;
}

// A counter falls if its queue was deleted and created again.
std::optional<uint64_t> counter_increase(std::optional<uint64_t> before,
                                         std::optional<uint64_t> now) {
  if (!before.has_value() || !now.has_value() || *now < *before) {
    return std::nullopt;
  }
  return *now - *before;
}

}  // namespace

void ObjectHistory::add(int64_t second, const ObjectReport& report) {
  const int64_t step = second / kStepSeconds;
  if (step <= step_) {
    return;
  }
  const int64_t skipped_steps = std::min<int64_t>(step - step_ - 1, kPointsMax);
  step_ = step;
  std::map<ObjectId, Totals> totals = sum_partitions(report);
  for (auto& [object, lines] : lines_) {
    for (int64_t skipped = 0; skipped < skipped_steps; ++skipped) {
      lines.append(object.service, {});
    }
    if (totals.contains(object)) {
      lines.last_reported_step = step;
    }
    lines.append(object.service, totals[object]);
  }
  std::erase_if(lines_, [step](const auto& entry) {
    return step - entry.second.last_reported_step >= int64_t{kPointsMax};
  });
  choose_tracked(report.active);
}

// Leaves out an object if a partition is missing, or if a deposed leader has reported one too.
std::map<ObjectId, ObjectHistory::Totals> ObjectHistory::sum_partitions(
    const ObjectReport& report) {
  std::map<ObjectId, Totals> totals;
  std::map<ObjectId, uint64_t> sample_counts;
  for (const ObjectSample& sample : report.samples) {
    ++sample_counts[sample.object];
    Totals& sums = totals[sample.object];
    for (size_t at = 0; at < std::min(sums.size(), sample.values.size()); ++at) {
      if (sample.values[at].has_value()) {
        sums[at] = sums[at].value_or(0) + *sample.values[at];
      }
    }
  }
  for (const ObjectSample& sample : report.samples) {
    if (sample.partitions != sample_counts[sample.object]) {
      totals.erase(sample.object);
    }
  }
  return totals;
}

void ObjectHistory::Lines::append(state::ServiceId service, const Totals& totals) {
  const LineSpecs specs = line_specs_of(service);
  Point& point = points.emplace_back();
  for (size_t at = 0; at < specs.size(); ++at) {
    const std::optional<uint64_t> value =
        specs[at].is_counter ? counter_increase(last_totals[at], totals[at]) : totals[at];
    point[at] =
        static_cast<uint32_t>(std::min<uint64_t>(value.value_or(kMissingValue), kMissingValue));
  }
  last_totals = totals;
  if (points.size() > kPointsMax) {
    points.pop_front();
  }
}

void ObjectHistory::choose_tracked(const std::vector<ObjectActivity>& active) {
  for (const ObjectActivity& activity : active) {
    scores_[activity.object] += static_cast<double>(activity.events);
  }
  std::vector<std::pair<double, decltype(scores_)::iterator>> ranking;
  for (auto entry = scores_.begin(); entry != scores_.end(); ++entry) {
    entry->second *= kScoreDecay;
    const double factor = is_tracked(entry->first) ? kDisplacementFactor : 1;
    ranking.emplace_back(entry->second * factor, entry);
  }
  std::ranges::stable_sort(ranking, std::greater(), [](const auto& each) { return each.first; });
  for (size_t rank = 0; rank < ranking.size(); ++rank) {
    const auto& [score, entry] = ranking[rank];
    const bool has_faded = score < kScoreMin && !is_tracked(entry->first);
    if (rank < kTrackedMax && !has_faded) {
      lines_.try_emplace(entry->first, Lines{.last_reported_step = step_});
      continue;
    }
    lines_.erase(entry->first);
    if (has_faded || rank >= kScoresMax) {
      scores_.erase(entry);
    }
  }
}

std::vector<ObjectId> ObjectHistory::tracked() const {
  std::vector<ObjectId> objects;
  for (const auto& [object, lines] : lines_) {
    objects.push_back(object);
  }
  return objects;
}

void ObjectHistory::write(const ObjectId& object, http::JsonWriter& json) const {
  ASSERT(is_tracked(object));
  const LineSpecs specs = line_specs_of(object.service);
  json.begin_object().field("step", kStepSeconds).field("end", step_ * kStepSeconds);
  json.key("points").begin_object();
  for (size_t at = 0; at < specs.size(); ++at) {
    json.key(specs[at].name).begin_array();
    for (const Point& point : lines_.at(object).points) {
      if (point[at] == kMissingValue) {
        json.null();
      } else {
        json.number(point[at]);
      }
    }
    json.end_array();
  }
  json.end_object().end_object();
}

}  // namespace quorate::server
