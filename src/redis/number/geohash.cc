// SPDX-License-Identifier: Apache-2.0
#include "redis/number/geohash.h"

#include <algorithm>
#include <charconv>
#include <cmath>
#include <numbers>

#include "base/assert.h"
#include "base/text.h"

namespace quorate::redis {
namespace {

constexpr int kFinestLevel = 26;
constexpr double kLongitudeMax = 180;
constexpr double kLatitudeMax = 85.05112878;  // where the Mercator map is a square
constexpr double kRadiusMeters = 6372797.560856;
constexpr double kHalfEquatorMeters = 20037726.37;
constexpr double kRadiansPerDegree = std::numbers::pi / 180;

// One axis (longitude or latitude) of the geohash grid. It ranges from -reach to +reach degrees,
// and is divided into 2^level strips of equal width.
struct GeohashAxis {
  double degrees_max;
  int level;

  // Returns the index of the strip (grid row or column) that contains `degrees`. The upper end of
  // the axis, +reach, gives 2^level, which is one past the last strip.
  [[nodiscard]] uint32_t cell_index_of(Score degrees) const {
    return static_cast<uint32_t>(
        std::ldexp((degrees.value() + degrees_max) / (2 * degrees_max), level));
  }
  [[nodiscard]] double begin_of(uint32_t cell_index) const {
    return -degrees_max + std::ldexp(cell_index, -level) * (2 * degrees_max);
  }
  [[nodiscard]] double end_of(uint32_t cell_index) const { return begin_of(cell_index + 1); }
  [[nodiscard]] Score middle_of(uint32_t cell_index) const {
    return Score(
        std::clamp((begin_of(cell_index) + end_of(cell_index)) / 2, -degrees_max, degrees_max));
  }
  // Returns the strip at offset `direction` (-1, 0 or 1) from `cell_index`. The axis wraps around,
  // so the first and the last strip are neighbours.
  [[nodiscard]] uint32_t neighbor_of(uint32_t cell_index, int direction) const {
    if (direction == 0) {
      return cell_index;
    }
    return (cell_index + static_cast<uint32_t>(direction)) & ((1u << level) - 1);
  }
};

// The extent of an area on one axis, in degrees.
struct DegreeRange {
  Score center;
  double half_width;

  // A search covers 3 x 3 cells of the geohash grid. Returns true if that is enough on this axis:
  // the extent fits into the row or column that contains `center`, plus one on each side.
  [[nodiscard]] bool fits_neighbor_cells(GeohashAxis axis) const {
    const uint32_t cell_index = axis.cell_index_of(center);
    return !(axis.end_of(axis.neighbor_of(cell_index, 1)) < center.value() + half_width ||
             axis.begin_of(axis.neighbor_of(cell_index, -1)) > center.value() - half_width);
  }
  // True if a search can skip the strip (grid row or column) next to the center's strip, because
  // this extent does not reach it. `direction` selects the lower (-1) or the upper (1) neighbour.
  [[nodiscard]] bool can_skip_neighbor(GeohashAxis axis, int direction) const {
    const uint32_t cell_index = axis.cell_index_of(center);
    return axis.level > 1 &&
           ((direction < 0 && axis.begin_of(cell_index) < center.value() - half_width) ||
            (direction > 0 && axis.end_of(cell_index) > center.value() + half_width));
  }
};

uint64_t interleaved(uint32_t column, uint32_t row) {
  uint64_t bits = 0;
  for (int bit = 31; bit >= 0; --bit) {
    bits = bits << 2 | (column >> bit & 1) << 1 | (row >> bit & 1);
  }
  return bits;
}

uint32_t even_bits(uint64_t bits) {
  uint32_t even = 0;
  for (int bit = 62; bit >= 0; bit -= 2) {
    even = even << 1 | static_cast<uint32_t>(bits >> bit & 1);
  }
  return even;
}

uint64_t finest_cell(GeoPoint point, double latitude_max) {
  return interleaved(GeohashAxis{kLongitudeMax, kFinestLevel}.cell_index_of(point.longitude),
                     GeohashAxis{latitude_max, kFinestLevel}.cell_index_of(point.latitude));
}

double radians(Score degrees) { return degrees.value() * kRadiansPerDegree; }

// The haversine formula.
double meters_between(GeoPoint from, GeoPoint to) {
  const double latitude_delta = radians(to.latitude) - radians(from.latitude);
  const double longitude_sine = std::sin((radians(to.longitude) - radians(from.longitude)) / 2);
  if (longitude_sine == 0) {
    return kRadiusMeters * std::abs(latitude_delta);
  }
  const double latitude_sine = std::sin(latitude_delta / 2);
  const double cosines = std::cos(radians(from.latitude)) * std::cos(radians(to.latitude));
  const double haversine =
      latitude_sine * latitude_sine + cosines * longitude_sine * longitude_sine;
  return 2 * kRadiusMeters * std::asin(std::sqrt(std::min(haversine, 1.0)));
}

// Returns the geohash grid level whose cells are about as large as the radius `meters`. Near the
// poles it returns a coarser level, because cells are narrower there.
int level_for(double meters, Score latitude) {
  const double degrees = std::abs(latitude.value());
  int level = -1;
  if (degrees > 80) {
    level = -3;
  } else if (degrees > 66) {
    level = -2;
  }
  for (; meters < kHalfEquatorMeters && level < kFinestLevel; meters *= 2) {
    ++level;
  }
  return std::max(level, 1);
}

}  // namespace

GeoPoint GeoPoint::from_score(Score score) {
  const auto bits = static_cast<uint64_t>(score.to_integer().value_or(0));
  return {GeohashAxis{kLongitudeMax, kFinestLevel}.middle_of(even_bits(bits >> 1)),
          GeohashAxis{kLatitudeMax, kFinestLevel}.middle_of(even_bits(bits))};
}

bool GeoPoint::is_in_bounds() const {
  return std::abs(longitude.value()) <= kLongitudeMax && std::abs(latitude.value()) <= kLatitudeMax;
}

Score GeoPoint::score() const {
  ASSERT(is_in_bounds());
  return Score(static_cast<double>(finest_cell(*this, kLatitudeMax)));
}

std::string GeoPoint::geohash() const {
  const uint64_t bits = finest_cell(*this, 90);
  std::string text;
  for (int shift = 2 * kFinestLevel - 5; shift >= 0; shift -= 5) {
    text += "0123456789bcdefghjkmnpqrstuvwxyz"[bits >> shift & 31];
  }
  return text + '0';
}

Score GeoPoint::distance_to(GeoPoint other, Score unit) const {
  return Score(meters_between(*this, other) / unit.value());
}

std::vector<std::pair<Score, Score>> GeoArea::covering_ranges() const {
  const double half_width = is_box ? width.value() / 2 : width.value();
  const double half_height = is_box ? height.value() / 2 : height.value();
  const DegreeRange latitude_range{center.latitude,
                                   unit.value() * half_height / kRadiusMeters / kRadiansPerDegree};
  // A degree of longitude gets shorter towards the poles. So compute the area's width in degrees at
  // the edge that is nearest to a pole.
  const double outer_latitude =
      (std::abs(center.latitude.value()) + latitude_range.half_width) * kRadiansPerDegree;
  const DegreeRange longitude_range{
      center.longitude,
      unit.value() * half_width / kRadiusMeters / std::cos(outer_latitude) / kRadiansPerDegree};
  const double radius =
      is_box ? std::sqrt(half_width * half_width + half_height * half_height) : half_width;
  int level = level_for(radius * unit.value(), center.latitude);
  if (level > 1 && !(longitude_range.fits_neighbor_cells({kLongitudeMax, level}) &&
                     latitude_range.fits_neighbor_cells({kLatitudeMax, level}))) {
    --level;
  }
  const GeohashAxis columns{kLongitudeMax, level};
  const GeohashAxis rows{kLatitudeMax, level};
  constexpr std::pair<int, int> kNeighborOffsets[] = {{0, 0}, {0, 1},  {0, -1}, {1, 0},  {-1, 0},
                                                      {1, 1}, {-1, 1}, {1, -1}, {-1, -1}};
  std::vector<std::pair<Score, Score>> ranges;
  for (const auto& [column_offset, row_offset] : kNeighborOffsets) {
    const auto cell = static_cast<int64_t>(
        interleaved(columns.neighbor_of(columns.cell_index_of(center.longitude), column_offset),
                    rows.neighbor_of(rows.cell_index_of(center.latitude), row_offset)));
    const int shift = 2 * (kFinestLevel - level);
    const std::pair range(Score::of(cell << shift), Score::of((cell + 1) << shift));
    if (!longitude_range.can_skip_neighbor(columns, column_offset) &&
        !latitude_range.can_skip_neighbor(rows, row_offset) &&
        std::ranges::count(ranges, range) == 0) {
      ranges.push_back(range);
    }
  }
  return ranges;
}

std::optional<Score> GeoArea::distance_if_inside(GeoPoint point) const {
  const double meters = meters_between(center, point);
  const GeoPoint corner{center.longitude, point.latitude};
  const bool is_inside = is_box ? meters_between(corner, center) <= (height * unit).value() / 2 &&
                                      meters_between(point, corner) <= (width * unit).value() / 2
                                : meters <= (width * unit).value();
  if (!is_inside) {
    return std::nullopt;
  }
  return Score(meters / unit.value());
}

std::optional<Score> meters_per_unit(std::string_view name) {
  constexpr std::pair<std::string_view, double> kUnits[] = {
      {"m", 1}, {"km", 1000}, {"ft", 0.3048}, {"mi", 1609.34}};
  for (const auto& [word, meters] : kUnits) {
    if (equals_ignore_case(name, word)) {
      return Score(meters);
    }
  }
  return std::nullopt;
}

std::string format_fixed(Score number, int digits) {
  char text[400];  // the largest number has 309 digits
  return {
      text,
      std::to_chars(text, std::end(text), number.value(), std::chars_format::fixed, digits).ptr};
}

std::string coordinate_text(Score degrees) {
  std::string text = format_fixed(degrees, 17);
  text.erase(text.find_last_not_of('0') + 1);
  if (text.ends_with('.')) {
    return text.substr(0, text.size() - 1);
  }
  return text;
}

// Formats a distance with four decimals. Like Redis, it rounds distance * 10^4 to an integer first,
// which can give a different last digit than formatting the distance directly.
std::string distance_text(Score distance) {
  return format_fixed(Score(std::rint(distance.value() * 1e4) / 1e4), 4);
}

}  // namespace quorate::redis
