// SPDX-License-Identifier: Apache-2.0
#include "clients/http/verbs.h"

#include <boost/json/parse.hpp>
#include <boost/json/serialize.hpp>

#include "base/assert.h"
#include "base/format.h"
#include "base/text.h"
#include "clients/http/json_bytes.h"

namespace quorate::client {

namespace json = boost::json;
using verb::Field;

namespace {

constexpr std::string_view kBase64NameSuffix = "_base64";

// A request is converted to a tree of values before it is formatted. A `RequestValue` is one
// element of that tree: the whole request, a field, or a list item.
struct RequestValue {
  enum class Kind : uint8_t { kText, kNumber, kMillis, kFlag, kList, kStruct, kPairs };
  Kind kind = Kind::kStruct;
  std::string_view name = {};
  const verb::Rule* rule = &verb::kAnyValue;
  std::string text = {};
  uint64_t number = 0;  // also holds a duration in milliseconds, or a flag
  std::vector<RequestValue> children = {};
  bool is_required = false;
  bool is_optional = false;
};
using Kind = RequestValue::Kind;

// Converts a request struct to a tree of `RequestValue` values. `is_example` is for building the
// tree of default values, which drop_defaults() needs to omit unchanged fields. In that tree, each
// list gets one item, which holds the defaults for all of its items.
class RequestValueSink final : public verb::FieldSink {
 public:
  static RequestValue collect(const verb::AnyAnswerRef& fields, bool is_example) {
    RequestValueSink sink(is_example);
    fields.print(sink);
    return std::move(sink.root_);
  }

  void text(const Field& field, std::string_view value) override {
    add(field, Kind::kText).text = value;
  }
  void number(const Field& field, uint64_t value) override {
    add(field, Kind::kNumber).number = value;
  }
  void duration(const Field& field, Duration value) override {
    add(field, Kind::kMillis).number = static_cast<uint64_t>(value.millis());
  }
  void stamp(const Field&, Stamp) override {
    ASSERT(false, "timestamp fields are not supported in requests");
  }
  void flag(const Field& field, bool value) override { add(field, Kind::kFlag).number = value; }
  void begin_list(const Field& field, size_t) override {
    open_values_.push_back(&add(field, Kind::kList));
  }
  void end_list() override { open_values_.pop_back(); }
  // Only a struct that is an item of a list (it has no name) becomes a nested object. The fields of
  // other structs are added to the outer object, which is where the server's RequestFieldReader
  // reads them.
  void begin_object(const Field& field) override {
    open_values_.push_back(field.name.empty() ? &add(field, Kind::kStruct) : open_values_.back());
  }
  void end_object() override { open_values_.pop_back(); }
  void begin_pairs(const Field& field, size_t) override {
    open_values_.push_back(&add(field, Kind::kPairs));
  }
  void end_pairs() override { open_values_.pop_back(); }
  [[nodiscard]] bool omits_defaults() const override { return false; }
  [[nodiscard]] bool is_example() const override { return is_example_; }

 private:
  explicit RequestValueSink(bool is_example) : is_example_(is_example) {}
  RequestValue& add(const Field& field, Kind kind) {
    return open_values_.back()->children.emplace_back(RequestValue{kind, field.name, &field.rule});
  }

  const bool is_example_;
  RequestValue root_;
  std::vector<RequestValue*> open_values_ = {&root_};
};

// Removes the fields that have their default values, and marks which of the others are required.
void drop_defaults(RequestValue& tree, const RequestValue& defaults) {
  std::vector<RequestValue> kept;
  for (RequestValue& field : tree.children) {
    const auto default_field =
        std::ranges::find(defaults.children, field.name, &RequestValue::name);
    field.is_optional = default_field == defaults.children.end();
    // A preset is the value that the node uses if a request omits the field. It may differ from the
    // struct's default value, so a field with a preset is always sent.
    if (!field.is_optional && field.rule->default_value == 0) {
      field.is_required = default_field->number + default_field->text.size() < field.rule->min &&
                          !field.rule->allows_zero;
      if (!field.is_required && field.children.empty() && field.text == default_field->text &&
          field.number == default_field->number) {
        continue;
      }
    }
    for (RequestValue& item : field.children) {
      if (item.kind == Kind::kStruct && !field.is_optional) {
        drop_defaults(item, default_field->children.front());
      }
    }
    kept.push_back(std::move(field));
  }
  tree.children = std::move(kept);
}

RequestValue non_default_fields(const RequestFields& fields, const ExtraFields& extra_fields = {}) {
  static constexpr verb::Rule kQueryStringRule = {.resource = verb::ResourceRole::kScope};
  const RequestValue defaults = RequestValueSink::collect(fields.defaults, true);
  RequestValue tree = RequestValueSink::collect(fields.values, false);
  drop_defaults(tree, defaults);
  for (const auto& [name, text] : extra_fields) {
    std::erase_if(tree.children,
                  [&name = name](const RequestValue& field) { return field.name == name; });
    // `fence` and `fence_domain` are not declared as fields of the request, so they have no Rule
    // that says where to send them. kQueryStringRule puts them into the query string.
    const auto default_field = std::ranges::find(defaults.children, name, &RequestValue::name);
    const verb::Rule* const fallback_rule =
        name.starts_with("fence") ? &kQueryStringRule : &verb::kAnyValue;
    tree.children.push_back(
        {Kind::kText, name,
         default_field == defaults.children.end() ? fallback_rule : default_field->rule, text});
  }
  return tree;
}

// Returns the value of a field as text, in the form used in a query string.
std::string query_text(const RequestValue& field) {
  switch (field.kind) {
    case Kind::kNumber: return std::to_string(field.number);
    case Kind::kMillis: return str_format("{}ms", field.number);
    case Kind::kFlag: return field.number != 0 ? "true" : "false";
    default: return field.text;
  }
}

json::value to_json(const RequestValue& tree) {
  if (tree.kind == Kind::kList) {
    json::array items;
    for (const RequestValue& item : tree.children) {
      items.push_back(to_json(item));
    }
    return items;
  }
  if (tree.kind == Kind::kStruct || tree.kind == Kind::kPairs) {
    json::object object;
    for (const RequestValue& field : tree.children) {
      if (field.kind == Kind::kText) {
        put_bytes(object, std::string(field.name), field.text);
      } else {
        object[field.name] = to_json(field);
      }
    }
    return object;
  }
  if (tree.kind == Kind::kNumber) {
    return json::value(tree.number);
  }
  if (tree.kind == Kind::kFlag) {
    return json::value(tree.number != 0);
  }
  return json::value(query_text(tree));
}

// Returns the position of "{name}" or "{name...}" in the pattern of a route.
size_t find_placeholder(std::string_view pattern, std::string_view name) {
  const std::string braced = "{" + std::string(name);
  return std::min(pattern.find(braced + "}"), pattern.find(braced + "...}"));
}

void add_words(const RequestValue& tree, std::vector<std::string>& words);

// Appends the value of a field, or one item of a list.
void add_value(const RequestValue& value, std::vector<std::string>& words) {
  if (value.kind == Kind::kStruct) {
    const size_t count_position = words.size();
    words.emplace_back();
    add_words(value, words);
    words[count_position] = std::to_string(words.size() - count_position - 1);
  } else {
    words.push_back(value.kind == Kind::kText ? value.text : std::to_string(value.number));
  }
}

void add_option(const RequestValue& field, std::vector<std::string>& words) {
  const std::string word =
      upper_case(field.rule->resp_name.empty() ? field.name : field.rule->resp_name);
  if (field.kind == Kind::kList || field.kind == Kind::kPairs) {
    for (const RequestValue& item : field.children) {
      words.push_back(word);
      if (field.kind == Kind::kPairs) {
        words.emplace_back(item.name);
      }
      add_value(item, words);
    }
    return;
  }
  words.push_back(word);
  if (field.kind != Kind::kFlag) {
    add_value(field, words);
  } else if (field.is_optional) {
    const std::string_view choice =
        field.rule->resp_flag_words.empty() ? "no|yes" : field.rule->resp_flag_words;
    const size_t separator = choice.find('|');
    words.emplace_back(field.number != 0 ? choice.substr(separator + 1)
                                         : choice.substr(0, separator));
  } else {
    ASSERT(field.number != 0, "a Redis command has no word that sets this flag to false");
  }
}

void add_words(const RequestValue& tree, std::vector<std::string>& words) {
  for (const RequestValue& field : tree.children) {
    if (field.is_required) {
      for (const RequestValue& value : field.kind == Kind::kList
                                           ? std::span(field.children)
                                           : std::span<const RequestValue>(&field, 1)) {
        add_value(value, words);
      }
    }
  }
  for (const RequestValue& field : tree.children) {
    if (!field.is_required) {
      add_option(field, words);
    }
  }
}

}  // namespace

ExtraFields wait_field(Duration wait) { return {{"wait", str_format("{}ms", wait.millis())}}; }

HttpRequest make_http_request(const verb::Verb& verb, const RequestFields& fields,
                              HttpRequest request, const ExtraFields& extra_fields) {
  RequestValue tree = non_default_fields(fields, extra_fields);
  const size_t space = verb.http.find(' ');
  request.method = verb.http.substr(0, space);
  request.target = verb.http.substr(space + 1);
  const bool has_body = request.method == "POST" || request.method == "PUT";
  std::string query;
  RequestValue body;
  for (RequestValue& field : tree.children) {
    if (const size_t at = find_placeholder(request.target, field.name); at != std::string::npos) {
      request.target.replace(at, request.target.find('}', at) + 1 - at,
                             percent_encode(query_text(field)));
    } else if (!has_body || field.rule->resource == verb::ResourceRole::kScope) {
      query += query.empty() ? '?' : '&';
      query.append(field.name).append("=").append(percent_encode(query_text(field)));
    } else {
      body.children.push_back(std::move(field));
    }
  }
  request.target += query;
  request.body = has_body ? json::serialize(to_json(body)) : "";
  return request;
}

HttpRequest with_idempotency_key(std::string key) {
  return {.headers = {{"Idempotency-Key", std::move(key)}}, .idempotent = true};
}

std::string json_of(const RequestFields& fields) {
  return json::serialize(to_json(non_default_fields(fields)));
}

std::vector<std::string> to_redis_command(std::string_view service, const verb::Verb& verb,
                                          const RequestFields& fields) {
  RequestValue tree = non_default_fields(fields);
  std::ranges::stable_partition(tree.children, [&verb](const RequestValue& field) {
    return find_placeholder(verb.http, field.name) != std::string::npos;
  });
  std::vector<std::string> words = {
      str_format("{}.{}", upper_case(service),
                 upper_case(verb.command_name.empty() ? verb.name : verb.command_name))};
  add_words(tree, words);
  return words;
}

// ---- responses ----------------------------------------------------------------------------------

Result<std::shared_ptr<ResponseBody>> body_of(Result<HttpResponse> response) {
  RETURN_IF_ERROR(response);
  return parse_body(std::move(response->body), response->node);
}

Result<std::shared_ptr<ResponseBody>> parse_body(std::string text, const std::string& origin) {
  const auto body = std::make_shared<ResponseBody>();
  body->text = std::move(text);
  boost::system::error_code error;
  body->tree = json::parse(body->text, error);
  if (!body->tree.is_object()) {
    return Status(Code::kInternal, origin + " sent a response that is not a JSON object");
  }
  return body;
}

namespace {

// JsonResponseDecoder fills a struct from `value`, a JSON value within a response. A field of the
// struct is left unchanged if it is missing from the JSON, or has the wrong type there.
class JsonResponseDecoder final : public verb::MutableVisitor {
 public:
  JsonResponseDecoder(const json::value& value, ResponseBody& body) : value_(value), body_(body) {}

  void visit(std::string_view name, verb::MutableValueRef value, const verb::Rule& rule) override;

 private:
  using Pairs = std::vector<std::pair<std::string_view, std::string_view>>;

  // These read the field `name` of `value_`. An empty name means `value_` itself.
  [[nodiscard]] const json::value* find(std::string_view name) const;
  [[nodiscard]] const json::value* object(std::string_view name) const;
  [[nodiscard]] std::span<const json::value> items(std::string_view name) const;
  [[nodiscard]] Pairs pairs(std::string_view name) const;
  [[nodiscard]] std::optional<std::string_view> text(std::string_view name) const;
  [[nodiscard]] std::optional<uint64_t> number(std::string_view name) const;
  [[nodiscard]] std::optional<Duration> duration(std::string_view name) const;
  [[nodiscard]] std::optional<Stamp> stamp(std::string_view name, const verb::Rule& rule) const;
  [[nodiscard]] std::optional<size_t> enum_index(std::string_view name,
                                                 std::span<const std::string_view> words) const;

  const json::value& value_;
  ResponseBody& body_;
};

template <class T>
void assign_if_given(const std::optional<T>& decoded, verb::MutableValueRef value) {
  if (decoded.has_value()) {
    value.as<T>() = *decoded;
  }
}

void JsonResponseDecoder::visit(std::string_view name, verb::MutableValueRef value,
                                const verb::Rule& rule) {
  using verb::ValueKind;
  const verb::MutableTypeInfo& type = *value.type;
  switch (type.kind) {
    case ValueKind::kText: return assign_if_given(text(name), value);
    case ValueKind::kDuration: return assign_if_given(duration(name), value);
    case ValueKind::kStamp: return assign_if_given(stamp(name, rule), value);
    case ValueKind::kFlag: return value.set_number(number(name).value_or(value.number()) != 0);
    case ValueKind::kNumber: return value.set_number(number(name).value_or(value.number()));
    case ValueKind::kEnum:
      return value.set_number(enum_index(name, type.enum_names).value_or(value.number()));
    case ValueKind::kStringEncoded:
      (void)type.parse(text(name).value_or(""), value.address);
      return;
    case ValueKind::kList:
      for (const json::value& item : items(name)) {
        JsonResponseDecoder(item, body_).visit("", value.add_item(), verb::kAnyValue);
      }
      return;
    case ValueKind::kPairs:
      for (const auto& [key, content] : pairs(name)) {
        type.add_pair(value.address, key, content);
      }
      return;
    case ValueKind::kStruct:
      if (const json::value* const inner = object(name)) {
        JsonResponseDecoder input(*inner, body_);
        type.fields(value.address, input);
      }
      return;
    default: ASSERT(false, "the client cannot read a field of this type");
  }
}

const json::value* JsonResponseDecoder::find(std::string_view name) const {
  if (name.empty()) {
    return &value_;
  }
  if (value_.is_object()) {
    return value_.get_object().if_contains(name);
  }
  // A map in a Redis reply is a list of alternating names and values.
  const std::span<const json::value> map = items("");
  for (size_t at = 0; at + 1 < map.size(); at += 2) {
    if (map[at].is_string() && map[at].get_string() == name) {
      return &map[at + 1];
    }
  }
  return nullptr;
}

// In a Redis reply, the fields of a nested struct are flattened into the outer one.
const json::value* JsonResponseDecoder::object(std::string_view name) const {
  if (value_.is_array()) {
    return &value_;
  }
  return find(name);
}

std::span<const json::value> JsonResponseDecoder::items(std::string_view name) const {
  const json::value* const list = find(name);
  if (list == nullptr || !list->is_array()) {
    return {};
  }
  return {list->get_array().data(), list->get_array().size()};
}

JsonResponseDecoder::Pairs JsonResponseDecoder::pairs(std::string_view name) const {
  Pairs pairs;
  if (const json::value* const map = find(name); map != nullptr && map->is_object()) {
    for (const json::key_value_pair& pair : map->get_object()) {
      std::string_view key = pair.key();
      key.remove_suffix(key.ends_with(kBase64NameSuffix) ? kBase64NameSuffix.size() : 0);
      pairs.emplace_back(key, JsonResponseDecoder(*map, body_).text(key).value_or(""));
    }
  }
  const std::span<const json::value> map = items(name);
  for (size_t at = 0; at + 1 < map.size(); at += 2) {
    pairs.emplace_back(JsonResponseDecoder(map[at], body_).text("").value_or(""),
                       JsonResponseDecoder(map[at + 1], body_).text("").value_or(""));
  }
  return pairs;
}

std::optional<std::string_view> JsonResponseDecoder::text(std::string_view name) const {
  if (const json::value* const unencoded = find(name);
      unencoded != nullptr && unencoded->is_string()) {
    return std::string_view(unencoded->get_string());
  }
  const json::value* const encoded = find(std::string(name).append(kBase64NameSuffix));
  if (encoded == nullptr || !encoded->is_string()) {
    return std::nullopt;
  }
  return body_.base64_decoded_strings.emplace_back(
      base64_decode(std::string_view(encoded->get_string())).value_or(""));
}

std::optional<uint64_t> JsonResponseDecoder::number(std::string_view name) const {
  const json::value* const value = find(name);
  switch (value == nullptr ? json::kind::null : value->kind()) {
    case json::kind::bool_: return value->get_bool() ? 1 : 0;
    case json::kind::int64: return static_cast<uint64_t>(value->get_int64());
    case json::kind::uint64: return value->get_uint64();
    default: return std::nullopt;
  }
}

// Reads a duration in either of two forms: "lease_ms": 12, as nodes send it, or "lease": "12ms", as
// json_of() writes it.
std::optional<Duration> JsonResponseDecoder::duration(std::string_view name) const {
  std::optional<uint64_t> millis = number(std::string(name) + "_ms");
  const std::string_view word = millis ? "" : text(name).value_or("");
  if (word.ends_with("ms") &&
      !parse_whole_number(word.substr(0, word.size() - 2), millis.emplace())) {
    return std::nullopt;
  }
  constexpr uint64_t kMillisMax = INT64_MAX / 1'000'000;
  if (!millis || *millis > kMillisMax) {
    return std::nullopt;
  }
  return Duration::millis(static_cast<int64_t>(*millis));
}

std::optional<Stamp> JsonResponseDecoder::stamp(std::string_view name,
                                                const verb::Rule& rule) const {
  const std::string key = std::string(name) + "_ms";
  const std::optional<uint64_t> millis = number(key);
  if (!millis) {
    if (find(key) == nullptr) {
      return std::nullopt;
    }
    return Stamp::never();
  }
  const Stamp stamp = Stamp::from_millis(static_cast<int64_t>(*millis));
  // A timestamp plus its reported age gives the node's current time. An age of zero is not usable,
  // because the node also reports zero for a timestamp in the future.
  std::optional<Duration> age;
  if (!rule.age_field.empty()) {
    age = duration(rule.age_field);
  }
  if (age && *age > Duration()) {
    body_.now = stamp + *age;
  }
  if (const auto left =
          rule.remaining_field.empty() ? std::nullopt : duration(rule.remaining_field)) {
    body_.now = std::max(body_.now, stamp - *left);
  }
  return stamp;
}

std::optional<size_t> JsonResponseDecoder::enum_index(
    std::string_view name, std::span<const std::string_view> words) const {
  const std::optional<std::string_view> word = text(name);
  const auto found = word ? std::ranges::find(words, *word) : words.end();
  if (found == words.end()) {
    return std::nullopt;
  }
  return found - words.begin();
}

}  // namespace

void read_response(verb::MutableValueRef answer, ResponseBody& body) {
  JsonResponseDecoder(body.tree, body).visit("", answer, verb::kAnyValue);
}

}  // namespace quorate::client
