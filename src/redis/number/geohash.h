// SPDX-License-Identifier: Apache-2.0
// Coordinates, their scores in sorted sets, and distances on a sphere, as Redis computes them.
//
// A position is stored as a geohash: a score that interleaves 26 bits of each coordinate. So each
// cell of a coarser grid corresponds to one contiguous range of scores. GeoPoint::score() gives the
// same result on every machine. The other functions may differ between machines in the last bit.
#pragma once

#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "redis/number/score.h"

namespace quorate::redis {

struct GeoPoint {
  Score longitude;  // in degrees
  Score latitude;

  // Decodes a score as a geohash, and returns the center of its grid cell. Accepts any score.
  [[nodiscard]] static GeoPoint from_score(Score score);
  // True if the coordinates are in the range that Redis accepts, which excludes the poles.
  [[nodiscard]] bool is_in_bounds() const;
  // REQUIRES: is_in_bounds().
  [[nodiscard]] Score score() const;
  // The standard geohash, with 11 characters.
  [[nodiscard]] std::string geohash() const;
  // Returns the distance in multiples of `unit`, which is a length in meters: 1000 gives
  // kilometers.
  [[nodiscard]] Score distance_to(GeoPoint other, Score unit) const;
};

// The search area of a command such as GEOSEARCH: a circle or a box.
struct GeoArea {
  GeoPoint center;
  bool is_box = false;
  Score width;  // for a circle, width and height are both the radius
  Score height;
  Score unit;

  // Returns half-open score ranges that cover the area, in the order in which Redis searches them.
  [[nodiscard]] std::vector<std::pair<Score, Score>> covering_ranges() const;
  // If the place is inside the area, returns its distance from the center in multiples of `unit`.
  [[nodiscard]] std::optional<Score> distance_if_inside(GeoPoint point) const;
};

// Returns the length of the unit "m", "km", "ft" or "mi" in meters.
[[nodiscard]] std::optional<Score> meters_per_unit(std::string_view name);
// Formats a number with `digits` decimal places, at most 17.
[[nodiscard]] std::string format_fixed(Score number, int digits);
[[nodiscard]] std::string coordinate_text(Score degrees);
[[nodiscard]] std::string distance_text(Score distance);

}  // namespace quorate::redis
