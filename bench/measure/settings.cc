// SPDX-License-Identifier: Apache-2.0
#include "bench/measure/settings.h"

#include <algorithm>
#include <span>

#include "base/format.h"
#include "base/parse.h"
#include "base/text.h"
#include "bench/common/key_load.h"
#include "bench/common/task_load.h"
#include "clients/http/http_client.h"

namespace quorate::bench {
namespace {

constexpr uint32_t kLocalNodesMax = 9;  // see reserve_ports()
constexpr uint32_t kClientsMax = 10'000;
constexpr uint32_t kValueBytesMax = 64 << 10;
constexpr size_t kPrefixBytesMax = 32;
constexpr std::string_view kNameCharacters =
    "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_./";

Status invalid_flag(std::string_view flag, std::string_view expected) {
  return {Code::kInvalidArgument, str_format("{} must be {}", flag, expected)};
}

struct NumberRange {
  uint32_t min;
  uint32_t max;
};

Status read_count(const cli::Arguments& arguments, std::string_view flag, NumberRange range,
                  std::optional<uint32_t>& count) {
  const std::optional<std::string> text = arguments.value(flag);
  if (!text) {
    return Status::success();
  }
  uint64_t number = 0;
  if (flag == "--size") {
    number = parse_size(*text).value_or(0);
  } else if (!parse_whole_number(*text, number)) {
    number = 0;
  }
  if (number < range.min || number > range.max) {
    return invalid_flag(flag, str_format("a number from {} to {}", range.min, range.max));
  }
  count = static_cast<uint32_t>(number);
  return Status::success();
}

Status read_seconds(const cli::Arguments& arguments, std::string_view flag, Duration min,
                    double& seconds) {
  if (const std::optional<std::string> text = arguments.value(flag)) {
    const Result<Duration> duration =
        cli::parse_duration_flag(*text, flag, {.min = {}, .max = Duration::seconds(86'400)});
    RETURN_IF_ERROR(duration);
    if (*duration < min) {
      return invalid_flag(flag, str_format("at least {}ms", min.millis()));
    }
    seconds = static_cast<double>(duration->millis()) / 1e3;
  }
  return Status::success();
}

Status check_choice(const cli::Arguments& arguments, std::string_view flag,
                    const std::vector<std::string_view>& choices) {
  const std::optional<std::string> text = arguments.value(flag);
  if (text && !std::ranges::contains(choices, *text)) {
    return invalid_flag(flag, "one of: " + join(choices, ", "));
  }
  return Status::success();
}

Status read_numbers(std::string_view load, const cli::Arguments& arguments,
                    MeasureSettings& settings) {
  const bool has_queues = load == "queues" || load == "all";
  const bool has_keys = load == "keys" || load == "cache";
  std::optional<uint32_t> rate;
  RETURN_IF_ERROR(read_count(arguments, "--rate", {1, 100'000'000}, rate));
  settings.per_second = rate.value_or(0);
  RETURN_IF_ERROR(
      read_count(arguments, "--clients", {has_queues ? 2U : 1U, kClientsMax}, settings.clients));
  RETURN_IF_ERROR(
      read_count(arguments, "--objects", {1, has_keys ? 1'000'000U : 10'000U}, settings.objects));
  RETURN_IF_ERROR(
      read_count(arguments, "--size", {kValueBytesMin, kValueBytesMax}, settings.value_bytes));
  if (arguments.value("--partitions") == "all") {
    settings.partitions = kAllGroups;
  } else {
    RETURN_IF_ERROR(read_count(arguments, "--partitions", {1, 16'384}, settings.partitions));
  }
  RETURN_IF_ERROR(read_seconds(arguments, "--duration", Duration::millis(1), settings.seconds));
  return read_seconds(arguments, "--warm-up", {}, settings.warm_up_seconds);
}

Status read_choices(std::string_view load, const cli::Arguments& arguments,
                    MeasureSettings& settings) {
  std::vector<std::string_view> steps = {"put", "get"};
  if (load == "tasks") {
    steps.assign_range(kTaskOperationNames);
  }
  RETURN_IF_ERROR(check_choice(arguments, "--only", steps));
  RETURN_IF_ERROR(check_choice(arguments, "--route", {std::from_range, kRouteNames}));
  RETURN_IF_ERROR(check_choice(arguments, "--consistency",
                               {"linearizable", "follower", "bounded", "eventual"}));
  settings.only_step = arguments.value("--only").value_or("");
  settings.consistency = arguments.value("--consistency").value_or("follower");
  if (const std::optional<std::string> route = arguments.value("--route")) {
    settings.route = static_cast<Route>(std::ranges::find(kRouteNames, *route) - kRouteNames);
  }
  return Status::success();
}

Status check_combinations(std::string_view load, const cli::Arguments& arguments,
                          const MeasureSettings& settings) {
  const uint64_t objects = settings.objects.value_or(0);
  if (load == "queues" && objects > settings.queue_producers()) {
    return invalid_flag("--clients", "at least three times --objects");
  }
  const uint32_t value_bytes = settings.value_bytes.value_or(KeyLoadOptions().value_bytes);
  if ((load == "keys" || load == "cache") && objects * value_bytes > kStoredBytesMax) {
    return invalid_flag("--objects times --size",
                        str_format("at most {} MiB", kStoredBytesMax >> 20));
  }
  for (const char* flag : {"--consistency", "--objects"}) {
    if (load == "tasks" && arguments.has(flag) && !settings.wants_step("query")) {
      return {Code::kInvalidArgument, str_format("{} applies only to the step query", flag)};
    }
  }
  return Status::success();
}

Status read_cluster_sizes(const cli::Arguments& arguments, MeasureSettings& settings) {
  const std::optional<std::string> sizes = arguments.value("--cluster-sizes");
  if (!sizes) {
    if (arguments.has("--dir")) {
      return {Code::kInvalidArgument, "--dir needs --cluster-sizes"};
    }
    return Status::success();
  }
  for (const char* flag : {"--node", "--token", "--tls", "--tls-authority", "--tls-certificate",
                           "--tls-key", "--pool"}) {
    if (arguments.has(flag)) {
      return {Code::kInvalidArgument,
              str_format("--cluster-sizes starts its own clusters, so it cannot have {}", flag)};
    }
  }
  settings.directory = arguments.value("--dir").value_or(".");
  settings.cluster_sizes = parse_cluster_sizes(*sizes);
  if (settings.cluster_sizes.empty()) {
    return invalid_flag(
        "--cluster-sizes",
        str_format("a list of numbers from 1 to {}, such as 1,3,5", kLocalNodesMax));
  }
  return Status::success();
}

}  // namespace

Result<MeasureSettings> read_settings(std::string_view load, const cli::Arguments& arguments) {
  MeasureSettings settings;
  RETURN_IF_ERROR(read_numbers(load, arguments, settings));
  RETURN_IF_ERROR(read_choices(load, arguments, settings));
  RETURN_IF_ERROR(check_combinations(load, arguments, settings));
  RETURN_IF_ERROR(read_cluster_sizes(arguments, settings));
  const std::string prefix = arguments.value("--prefix").value_or("bench-");
  if (prefix.size() > kPrefixBytesMax ||
      prefix.find_first_not_of(kNameCharacters) != std::string::npos) {
    return invalid_flag("--prefix", str_format("at most {} letters, digits and characters of -_./",
                                               kPrefixBytesMax));
  }
  settings.prefix = prefix;
  settings.name = arguments.value("--developer-name")
                      .value_or(prefix + client::new_idempotency_key().substr(0, 8));
  settings.stream_pool = arguments.value("--pool").value_or("default");
  settings.report_path = arguments.value("--report").value_or("");
  return settings;
}

std::vector<uint32_t> parse_cluster_sizes(std::string_view text) {
  std::vector<uint32_t> sizes;
  for (const std::string& word : split_list(text)) {
    uint32_t size = 0;
    if (!parse_whole_number(word, size) || size == 0 || size > kLocalNodesMax) {
      return {};
    }
    sizes.push_back(size);
  }
  std::ranges::sort(sizes);
  sizes.erase(std::ranges::unique(sizes).begin(), sizes.end());
  return sizes;
}

}  // namespace quorate::bench
