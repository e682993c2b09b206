// SPDX-License-Identifier: Apache-2.0
#include "bench/common/stream_load.h"

#include <algorithm>
#include <charconv>
#include <deque>

#include "base/format.h"
#include "base/hash.h"
#include "bench/common/link.h"

namespace quorate::bench {
namespace {

constexpr int64_t kStreamEndMarker = -2;
constexpr uint64_t kFilteredEvery = 10;  // the job drops each record with such a number
constexpr uint32_t kRecordsPerRequestMax = 50;
constexpr double kStreamPollSeconds = 0.005;

// Returns how many records the producers may be ahead of the reader. Both streams are trimmed to
// twice that length, so no entry is removed before it is read.
uint64_t records_in_flight_max(const StreamLoadOptions& options) {
  constexpr uint64_t kBytesMax = 16 << 20;
  return std::min<uint64_t>(50'000, kBytesMax / options.record_bytes);
}

// Returns the value of the next field `name` in a response to XREAD, and removes all up to it.
std::optional<int64_t> read_field(std::string_view& response, std::string_view name) {
  const size_t field = response.find(name);
  if (field == std::string_view::npos) {
    return std::nullopt;
  }
  response.remove_prefix(response.find('\n', field + name.size()) + 1);
  int64_t number = 0;
  std::from_chars(response.data(), response.data() + response.size(), number);
  return number;
}

// Returns the ID of the last entry in a response to XREAD. It is the line before the last array.
std::string last_entry_id(std::string_view response) {
  const size_t end = response.rfind("\r\n*");
  const size_t begin = response.rfind('\n', end) + 1;
  return std::string(response.substr(begin, end - begin));
}

class StreamLoad {
 public:
  explicit StreamLoad(const StreamLoadOptions& options)
      : options_(options), driver_(options.plan, LoadProtocol::kResp, {"append", "process"}, 2) {}

  LoadStats run() {
    for (uint32_t number = 0; number < options_.producers; ++number) {
      driver_.spawn(produce(driver_.add_client(number)));
    }
    driver_.spawn_background(read_results(driver_.add_client(0)));
    driver_.spawn(check_results(driver_.add_client(0)));
    return driver_.run();
  }

 private:
  struct Record {
    Time::time_point due;
    bool is_confirmed = false;
    bool has_result = false;
  };

  // A batch with an unknown outcome is not repeated, so that a duplicate is always the job's fault.
  Async<> produce(LoadClient& client) {
    while (const std::optional<Time::time_point> due = co_await driver_.next_turn(pacer_)) {
      while (next_number() - newest_result_ > window_ && !driver_.has_ended()) {
        co_await driver_.sleep_for(kStreamPollSeconds);
      }
      if (driver_.has_ended()) {
        break;
      }
      const Time::time_point begin = pacer_.per_second > 0 ? *due : Time::now();
      const uint64_t first = next_number();
      records_.resize(records_.size() + batch_, {begin});
      std::string request;
      for (uint64_t number = first; number < first + batch_; ++number) {
        request += append_command(static_cast<int64_t>(number));
      }
      if (co_await client.call({.bytes = request, .slot = input_slot_, .responses = batch_})) {
        confirm(first, begin);
      } else {
        // These records may never have a result, so they must not keep the producers waiting.
        newest_result_ = std::min(newest_result_ + batch_, next_number());
      }
    }
    --active_producers_;
  }

  void confirm(uint64_t first, Time::time_point due) {
    for (uint64_t number = first; number < first + batch_; ++number) {
      records_[number - first_number_].is_confirmed = true;
      driver_.record(kAppendRecord, due);
    }
    while (!records_.empty() && records_.front().is_confirmed && !is_missing(first_number_)) {
      records_.pop_front();
      ++first_number_;
    }
  }

  Async<> read_results(LoadClient& client) {
    const std::string key = options_.output_key();
    for (std::string position = "0";;) {
      const std::string request =
          encode_command({"XREAD", "COUNT", "500", "BLOCK", "1000", "STREAMS", key, position});
      const std::string_view response = co_await client.call_until_ok(
          {.bytes = request, .slot = slot_of(key), .is_read_only = true, .wait_seconds = 1});
      std::string_view rest = response;
      while (const std::optional<int64_t> number = read_field(rest, "\nnumber\r\n")) {
        record_result(*number, read_field(rest, "\ndoubled\r\n").value_or(0));
      }
      if (rest.size() != response.size()) {
        position = last_entry_id(response);
      }
    }
  }

  void record_result(int64_t signed_number, int64_t doubled) {
    if (signed_number < 0) {
      has_end_marker_ = has_end_marker_ || signed_number == kStreamEndMarker;
      return;
    }
    const auto number = static_cast<uint64_t>(signed_number);
    if (number >= next_number() || number % kFilteredEvery == 0 || doubled != 2 * signed_number) {
      return driver_.add_check(false, str_format("the result of record {} is wrong", number));
    }
    if (number < first_number_ ||
        std::exchange(records_[number - first_number_].has_result, true)) {
      return driver_.add_check(false, str_format("record {} has two results", number));
    }
    newest_result_ = std::max(newest_result_, number);
    const Time::time_point due = records_[number - first_number_].due;
    driver_.record(kProcessRecord, due, kProcessRecord);
    if (number % kFilteredEvery == 1) {  // the job has also processed the record that it dropped
      driver_.record(kProcessRecord, due, kProcessRecord);
    }
  }

  // The job keeps the order of the records, so a result that has not arrived before that of a final
  // marker is lost.
  Async<> check_results(LoadClient& client) {
    while (active_producers_ > 0) {
      co_await driver_.sleep_for(kStreamPollSeconds);
    }
    const std::string marker = append_command(kStreamEndMarker);
    co_await client.call_until_ok({.bytes = marker, .slot = input_slot_});
    while (!has_end_marker_ && !driver_.has_failed()) {
      co_await driver_.sleep_for(kStreamPollSeconds);
    }
    uint64_t lost = 0;
    for (uint64_t number = first_number_; number < next_number(); ++number) {
      if (records_[number - first_number_].is_confirmed && is_missing(number)) {
        ++lost;
      }
    }
    if (lost > 0) {
      driver_.add_check(false, str_format("the results of {} records were lost", lost));
    }
    driver_.add_check(true, "every result arrived exactly once");
  }

  [[nodiscard]] std::string append_command(int64_t number) const {
    return encode_command({"XADD", options_.input_key(), "MAXLEN", "~", std::to_string(2 * window_),
                           "*", "number", std::to_string(number), "padding", padding_});
  }
  [[nodiscard]] bool is_missing(uint64_t number) const {
    return number % kFilteredEvery != 0 && !records_[number - first_number_].has_result;
  }
  [[nodiscard]] uint64_t next_number() const { return first_number_ + records_.size(); }
  // At a fixed rate, a batch has the records of two milliseconds, as a Kafka producer's would.
  [[nodiscard]] uint32_t batch_size() const {
    if (options_.plan.per_second == 0) {
      return kRecordsPerRequestMax;
    }
    return std::clamp(static_cast<uint32_t>(options_.plan.per_second / 500), 1U,
                      kRecordsPerRequestMax);
  }

  const StreamLoadOptions options_;
  LoadDriver driver_;
  const uint32_t batch_ = batch_size();
  const uint64_t window_ = records_in_flight_max(options_);
  const uint16_t input_slot_ = slot_of(options_.input_key());
  const std::string padding_ = std::string(options_.record_bytes - sizeof(int64_t), 'x');
  Pacer pacer_ = {options_.plan.per_second / batch_};
  uint32_t active_producers_ = options_.producers;
  std::deque<Record> records_;  // all earlier ones are confirmed, and have their results
  uint64_t first_number_ = 0;   // of `records_`
  uint64_t newest_result_ = 0;
  bool has_end_marker_ = false;
};

}  // namespace

std::string StreamLoadOptions::script() const {
  return str_format(
      "CREATE TABLE records (number BIGINT, padding VARCHAR)\n"
      "  WITH (connector = 'stream', stream = '{}', keyspace = 'default');\n"
      "CREATE MATERIALIZED VIEW results\n"
      "  WITH (connector = 'stream', stream = '{}', keyspace = 'default', maxlen = {}) AS\n"
      "  SELECT number, 2 * number AS doubled, padding FROM records WHERE number % {} <> 0;\n",
      input_key(), output_key(), 2 * records_in_flight_max(*this), kFilteredEvery);
}

LoadStats run_stream_load(const StreamLoadOptions& options) { return StreamLoad(options).run(); }

}  // namespace quorate::bench
