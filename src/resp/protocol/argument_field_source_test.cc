// SPDX-License-Identifier: Apache-2.0
// Tests of parsing optional lists. The server's transcripts cover all other kinds of fields.
#include "resp/protocol/argument_field_source.h"

#include <gtest/gtest.h>

namespace quorate::resp {
namespace {

struct Route {
  struct Stop {
    static constexpr verb::Rule kName = {.min = 1};
    std::string_view name = {};
    std::vector<uint64_t> lines = {};
    static void fields(auto& self, auto& io) {
      io("name", self.name, kName);
      io("line", self.lines);
    }
    bool operator==(const Stop&) const = default;
  };
  std::vector<Stop> stops = {};
  bool loops = false;
  static void fields(auto& self, auto& io) {
    io("stop", self.stops);
    io("loops", self.loops);
  }
};

Status read_route(std::vector<std::string_view> words, Route& route) {
  return parse_arguments(words, route);
}

TEST(words_source, a_struct_item_begins_with_its_argument_count) {
  Route route;
  EXPECT_EQ(read_route({"STOP", "5", "a", "LINE", "1", "LINE", "2", "LOOPS", "STOP", "1", "loops"},
                       route),
            Status());
  EXPECT_EQ(route.stops, (std::vector<Route::Stop>{{"a", {1, 2}}, {"loops"}}));
  EXPECT_TRUE(route.loops);
}

TEST(words_source, a_wrong_argument_count_is_refused) {
  const std::vector<std::string_view> wrong[] = {{"STOP"},
                                                 {"STOP", "a"},
                                                 {"STOP", "2", "a"},
                                                 {"STOP", "2", "a", "LINE", "1"},
                                                 {"STOP", "9223372036854775807", "a"},
                                                 {"STOP", "18446744073709551615", "a"}};
  for (const auto& words : wrong) {
    Route route;
    EXPECT_EQ(read_route(words, route).code(), Code::kInvalidArgument) << words.back();
  }
}

}  // namespace
}  // namespace quorate::resp
