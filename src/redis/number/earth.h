// SPDX-License-Identifier: Apache-2.0
// Earth: places, their scores in sorted sets, and distances on a sphere, with the results of Redis.
//
// A score interleaves 26 bits of each coordinate, so every cell of a coarser grid is a range of
// scores. Place::score() is the same on every machine. The other results may differ in their last
// bit.
#pragma once

#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "redis/number/score.h"

namespace quorate::redis {

struct Place {
  Score longitude;  // in degrees
  Score latitude;

  // The middle of the cell that any score stands for.
  [[nodiscard]] static Place of(Score score);
  // The map leaves out the poles.
  [[nodiscard]] bool is_on_the_map() const;
  // REQUIRES: it is on the map.
  [[nodiscard]] Score score() const;
  // The standard one, with 11 letters.
  [[nodiscard]] std::string geohash() const;
  // `unit` is a length in meters.
  [[nodiscard]] Score distance_to(Place other, Score unit) const;
};

// A circle or a box.
struct Area {
  Place center;
  bool is_box = false;
  Score width;  // both are the radius of a circle
  Score height;
  Score unit;

  // Ranges of scores, each without its end, that cover the area; in the order in which Redis looks.
  [[nodiscard]] std::vector<std::pair<Score, Score>> cover() const;
  // The distance of a place from the center in units, if it is inside.
  [[nodiscard]] std::optional<Score> distance_of(Place place) const;
};

// The meters of "m", "km", "ft" or "mi".
[[nodiscard]] std::optional<Score> unit_of(std::string_view name);
// With so many digits behind the point, at most 17.
[[nodiscard]] std::string fixed_text(Score number, int digits);
[[nodiscard]] std::string coordinate_text(Score degrees);
[[nodiscard]] std::string distance_text(Score distance);

}  // namespace quorate::redis
