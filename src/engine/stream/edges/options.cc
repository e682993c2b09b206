// SPDX-License-Identifier: Apache-2.0
#include "engine/stream/edges/options.h"

#include <algorithm>
#include <vector>

#include "base/text.h"

namespace quorate::stream {
namespace {

struct Option {
  std::string_view name;
  std::vector<std::string_view> connectors;  // that know it; none: all
  std::vector<std::string_view> values;      // none: any
  bool is_number = false;
};

const std::vector<Option>& known_options() {
  static const std::vector<Option> options = {
      {"connector",
       {},
       {"stdin", "stdout", "file", "generator", "nexmark", "kafka", "keys", "queue"}},
      {"path", {"file"}, {}},
      {"format", {"stdin", "stdout", "file", "queue"}, {"json", "csv"}},
      {"header", {"stdin", "stdout", "file"}, {"true", "false"}},
      {"watermark", {"stdin", "file", "generator", "nexmark", "kafka", "queue"}, {}},
      {"keep", {"stdin", "file", "generator", "nexmark", "kafka", "queue"}, {}},
      {"state_ttl", {"stdin", "file", "generator", "nexmark", "kafka", "queue"}, {}},
      {"ahead", {"stdin", "file", "kafka", "queue"}, {}},
      {"on_error", {"stdin", "file", "kafka", "queue"}, {"fail", "skip"}},
      {"timestamps", {"stdin", "file", "kafka", "queue"}, {"text", "zoned", "s", "ms", "us"}},
      {"brokers", {"kafka"}, {}},
      {"topic", {"kafka"}, {}},
      {"start", {"kafka"}, {"earliest", "latest"}},
      {"stop", {"kafka"}, {"never", "latest"}},
      {"idle", {"kafka"}, {}, true},
      {"settings", {"kafka"}, {}},
      {"key", {"keys", "kafka"}, {}},
      {"value", {"keys", "kafka"}, {}},
      {"ttl", {"keys"}, {}, true},
      {"keyspace", {"keys"}, {}},
      {"queue", {"queue"}, {}},
      {"values", {"generator"}, {}},
      {"rows", {"generator"}, {}, true},
      {"kind", {"nexmark"}, {"person", "auction", "bid"}},
      {"events", {"nexmark"}, {}, true},
      {"events_per_second", {"nexmark"}, {}, true},
      {"rows_per_second", {"generator", "nexmark"}, {}, true},
  };
  return options;
}

std::string list_of(const std::vector<std::string_view>& words) {
  std::string text;
  for (const std::string_view word : words) {
    text += (text.empty() ? "" : ", ") + std::string(word);
  }
  return text;
}

bool has(const std::vector<std::string_view>& words, std::string_view word) {
  return words.empty() || std::find(words.begin(), words.end(), word) != words.end();
}

}  // namespace

std::string option(const kernel::Table& table, std::string_view name) {
  const auto found = table.options.find(std::string(name));
  return found == table.options.end() ? std::string() : found->second;
}

Status error_of(const std::string& table, const Status& status) {
  const bool is_named =
      table.empty() || status.message().find("table " + table) != std::string::npos;
  return status.ok() || is_named
             ? status
             : Status(status.code(), "table " + table + ": " + status.message());
}

Status check_options(const kernel::Table& table) {
  const auto fail = [&](const std::string& text) {
    return Status(Code::kInvalidArgument, "table " + table.name + ": " + text);
  };
  const std::string connector = option(table, "connector");
  if (connector.empty()) {
    return fail("the option connector is missing; it can be " +
                list_of(known_options().front().values));
  }
  for (const auto& [name, value] : table.options) {
    const auto known = std::find_if(known_options().begin(), known_options().end(),
                                    [&](const Option& one) { return one.name == name; });
    if (known == known_options().end()) {
      std::vector<std::string_view> names;
      for (const Option& one : known_options()) {
        names.push_back(one.name);
      }
      return fail("there is no option " + name + "; there are " + list_of(names));
    }
    if (!has(known->values, value)) {
      return fail("the option " + name + " cannot be '" + value + "'; it can be " +
                  list_of(known->values));
    }
    if (int64_t number = 0; known->is_number && (!read_whole(value, number) || number < 0)) {
      return fail("the option " + name + " must be a number, not '" + value + "'");
    }
    if (!has(known->connectors, connector)) {
      return fail("the connector " + connector + " has no option " + name);
    }
  }
  for (const auto& [needs, name] : {std::pair("file", "path"), std::pair("generator", "values"),
                                    std::pair("nexmark", "kind"), std::pair("kafka", "brokers")}) {
    if (connector == needs && option(table, name).empty()) {
      return fail("the connector " + connector + " needs the option " + name);
    }
  }
  return Status::success();
}

}  // namespace quorate::stream
