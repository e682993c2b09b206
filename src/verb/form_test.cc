// SPDX-License-Identifier: Apache-2.0
#include "verb/form.h"

#include <gtest/gtest.h>

#include <map>

#include "verb/schema.h"

namespace quorate::verb {
namespace {

enum class Finish : uint8_t { kMatt, kGloss };

}  // namespace

template <>
inline constexpr std::array<std::string_view, 2> kNamesOf<Finish> = {"matt", "gloss"};

namespace {

// A type with its own text form: "#name".
struct Shade {
  std::string_view name = {};
  static constexpr Rule kName = {.min = 1};
  static Result<Shade> parse(std::string_view text) {
    if (!text.starts_with('#')) {
      return Status(Code::kInvalidArgument, "not a shade");
    }
    return Shade{text.substr(1)};
  }
  static void fields(auto& self, auto& io) { io("name", self.name, kName); }
  bool operator==(const Shade&) const = default;
};
std::string text_of(const Shade& shade) { return "#" + std::string(shade.name); }

struct Coat {
  uint16_t microns = 40;
  static constexpr Rule kMicrons = {.max = 100};
  static void fields(auto& self, auto& io) { io("microns", self.microns, kMicrons); }
  bool operator==(const Coat&) const = default;
};

struct Order {
  Shade shade = {};
  uint8_t cans = 0;
  GroupId shop = {};
  Finish finish = Finish::kMatt;
  std::optional<uint64_t> budget = {};
  Duration drying = {};
  std::vector<Coat> coats = {};
  Coat primer = {};
  uint64_t secret = 0;
  static constexpr Rule kCans = {.min = 1};
  static constexpr Rule kDrying = {.default_value = 500};
  static constexpr Rule kUnlessDefault = {.omit_default = true};
  static constexpr Rule kSecret = {.internal = true};
  static void fields(auto& self, auto& io) {
    io("shade", self.shade);
    io("cans", self.cans, kCans);
    io("shop", self.shop, kUnlessDefault);
    io("finish", self.finish);
    io("budget", self.budget);
    io("drying", self.drying, kDrying);
    io("coats", self.coats);
    io("primer", self.primer, kUnlessDefault);
    io("secret", self.secret, kSecret);
  }
  bool operator==(const Order&) const = default;
};

// A request as names and values. The value of a list is the number of its items, which all read
// their fields from the same map.
class MapSource final : public FieldSource {
 public:
  using Values = std::map<std::string_view, std::string_view>;
  explicit MapSource(Values values) : values_(std::move(values)) {}

  std::optional<std::string_view> text(const Field& field) override {
    const auto found = values_.find(field.name);
    return found == values_.end() ? std::nullopt : std::optional(found->second);
  }
  std::optional<uint64_t> number(const Field& field) override {
    const std::optional<std::string_view> given = text(field);
    return given ? std::optional<uint64_t>(std::stoull(std::string(*given))) : std::nullopt;
  }
  std::optional<Duration> duration(const Field&) override { return std::nullopt; }
  std::optional<bool> flag(const Field&) override { return std::nullopt; }
  void list(const Field& field, UniqueFunction<void(FieldSource&)> each) override {
    for (uint64_t left = number(field).value_or(0); left > 0; --left) {
      each(*this);
    }
  }
  void pairs(const Field&, PairVisitor) override {}
  Status finish() override { return first_error(); }

 private:
  Values values_;
};

Result<Order> read_order(MapSource::Values values) {
  MapSource source(std::move(values));
  Order order;
  RequestFieldReader input(source);
  Order::fields(order, input);
  RETURN_IF_ERROR(source.finish());
  return order;
}

class TextSink final : public NullFieldSink {
 public:
  explicit TextSink(bool is_example) : is_example_(is_example) {}

  void text(const Field& field, std::string_view value) override {
    written.append(field.name).append("=").append(value).append(" ");
  }
  void number(const Field& field, uint64_t value) override { text(field, std::to_string(value)); }
  void begin_list(const Field& field, size_t) override { written.append(field.name).append("[ "); }
  void end_list() override { written += "] "; }
  void begin_object(const Field& field) override { written.append(field.name).append("{ "); }
  void end_object() override { written += "} "; }
  [[nodiscard]] bool omits_defaults() const override { return !is_example_; }
  [[nodiscard]] bool is_example() const override { return is_example_; }

  std::string written;

 private:
  const bool is_example_;
};

std::string printed(const Order& order, bool is_example = false) {
  TextSink sink(is_example);
  AnyAnswerRef(order).print(sink);
  return sink.written;
}

TEST(verb_form, fields_of_every_size_are_read_without_touching_their_neighbours) {
  const Result<Order> order = read_order({{"shade", "#red"},
                                          {"cans", "255"},
                                          {"shop", "70000"},
                                          {"finish", "GLOSS"},
                                          {"budget", "0"},
                                          {"coats", "2"},
                                          {"microns", "300"},
                                          {"secret", "1"}});
  const Order expected = {{"red"},        255,  GroupId(70'000),
                          Finish::kGloss, 0,    Duration::millis(500),
                          {{300}, {300}}, {300}};
  EXPECT_TRUE(*order == expected) << printed(*order);
}

TEST(verb_form, omitted_fields_keep_their_defaults) {
  EXPECT_TRUE(*read_order({}) == Order{.drying = Duration::millis(500)});
}

TEST(verb_form, invalid_values_are_reported) {
  EXPECT_EQ(read_order({{"cans", "256"}}).status().message(), "'cans' must be a smaller number");
  EXPECT_EQ(read_order({{"shade", "red"}}).status().message(), "not a shade");
  EXPECT_EQ(read_order({{"finish", "silk"}}).status().message(),
            "'finish' must be one of matt, gloss");
}

TEST(verb_form, a_field_is_required_if_its_default_violates_a_rule) {
  std::string required;
  for (const FieldInfo& field : fields_of_struct<Order>()) {
    required += field.is_required ? std::string(field.name) + " " : "";
  }
  EXPECT_EQ(required, "shade cans ");
}

TEST(verb_form, internal_fields_and_omitted_defaults_are_not_printed) {
  EXPECT_EQ(printed({.secret = 1}), "shade=# cans=0 finish=matt coats[ ] ");
  EXPECT_EQ(printed({{"red"}, 2, GroupId(3), Finish::kGloss, 0, {}, {{1}, {2}}, {0}}),
            "shade=#red cans=2 shop=3 finish=gloss budget=0 "
            "coats[ { microns=1 } { microns=2 } ] primer{ microns=0 } ");
}

TEST(verb_form, an_example_shows_one_item_of_an_empty_list) {
  EXPECT_EQ(printed({}, true),
            "shade=# cans=0 shop=0 finish=matt coats[ { microns=40 } ] primer{ microns=40 } ");
}

TEST(verb_form, a_violated_limit_is_reported_with_the_path_of_its_field) {
  const std::variant<Coat, Order> order = Order{{"red"}, 1, {}, {}, {}, {}, {{100}, {101}, {102}}};
  EXPECT_EQ(check(order).message(), "'coats[1].microns' must be from 0 to 100");
  EXPECT_EQ(check(Order()).message(), "'shade.name' must not be empty");
}

}  // namespace
}  // namespace quorate::verb
