// SPDX-License-Identifier: Apache-2.0
#include "verb/schema.h"

#include <algorithm>

#include "base/assert.h"

namespace quorate::verb {
namespace {

class SchemaRecorder final : public FieldSource {
 public:
  explicit SchemaRecorder(std::vector<FieldInfo>& fields) : fields_(fields) {}

  std::optional<std::string_view> text(const Field& field) override {
    add(field, FieldType::kText);
    return std::nullopt;
  }
  std::optional<uint64_t> number(const Field& field) override {
    add(field, FieldType::kNumber);
    return std::nullopt;
  }
  std::optional<Duration> duration(const Field& field) override {
    add(field, FieldType::kDuration);
    return std::nullopt;
  }
  std::optional<bool> flag(const Field& field) override {
    add(field, FieldType::kFlag);
    return std::nullopt;
  }
  void list(const Field& field, UniqueFunction<void(FieldSource&)> visit_item) override {
    SchemaRecorder items(add(field, FieldType::kList).items);
    visit_item(items);
  }
  void pairs(const Field& field, PairVisitor) override { add(field, FieldType::kPairs); }
  Status finish() override { return first_error(); }

 private:
  FieldInfo& add(const Field& field, FieldType type) {
    return fields_.emplace_back(FieldInfo{.name = field.name,
                                          .type = type,
                                          .rule = &field.rule,
                                          .is_required = field.is_required,
                                          .is_optional = field.is_optional});
  }

  std::vector<FieldInfo>& fields_;
};

}  // namespace

std::vector<FieldInfo> fields_read_by(void (*read_fields)(FieldSource& source)) {
  std::vector<FieldInfo> fields;
  SchemaRecorder recorder(fields);
  read_fields(recorder);
  return fields;
}

std::vector<FieldInfo> fields_of(const VerbInfo& verb) {
  std::vector<FieldInfo> fields = fields_read_by(verb.read_fields);
  const HttpRoute path = {.pattern = std::string(verb.verb.http)};
  std::stable_partition(fields.begin(), fields.end(), [&path](const FieldInfo& field) {
    return path.has_path_parameter(field.name);
  });
  return fields;
}

const FieldInfo* resource_of(const std::vector<FieldInfo>& fields) {
  for (const FieldInfo& field : fields) {
    if (field.rule->resource == ResourceRole::kName && field.is_required) {
      return &field;
    }
  }
  return nullptr;
}

bool HttpRoute::has_path_parameter(std::string_view field) const {
  const std::string braced = "{" + std::string(field);
  return pattern.contains(braced + "}") || pattern.contains(braced + "...}");
}

HttpRoute http_route_of(const ServiceName& service, const VerbInfo& verb) {
  const std::string_view http = verb.verb.http;
  if (!http.empty()) {
    const size_t space = http.find(' ');
    ASSERT(space != std::string_view::npos, "an HTTP route must have the form 'METHOD /pattern'");
    return {http.substr(0, space), std::string(http.substr(space + 1))};
  }
  const std::vector<FieldInfo> fields = fields_of(verb);
  const FieldInfo* const resource = resource_of(fields);
  std::string pattern = "/v1/" + std::string(service.plural);
  if (resource != nullptr) {
    pattern += "/{" + std::string(resource->name) + "...}";
  }
  return {"POST", pattern + "/" + std::string(verb.verb.name)};
}

std::string example_of(const FieldInfo& field) {
  if (!field.rule->example.empty()) {
    return std::string(field.rule->example);
  }
  switch (field.type) {
    case FieldType::kText: return R"("")";
    case FieldType::kNumber: return "0";
    case FieldType::kDuration: return R"("10s")";
    case FieldType::kFlag: return "false";
    case FieldType::kPairs: return "{}";
    case FieldType::kList: break;
  }
  if (field.items.size() == 1 && field.items.front().name.empty()) {
    return "[" + example_of(field.items.front()) + "]";
  }
  std::string item;
  for (const FieldInfo& each : field.items) {
    item += (item.empty() ? "\"" : ",\"") + std::string(each.name) + "\":" + example_of(each);
  }
  return "[{" + item + "}]";
}

}  // namespace quorate::verb
