// SPDX-License-Identifier: Apache-2.0
#include "bench/common/key_load.h"

#include <algorithm>
#include <charconv>
#include <span>

#include "base/format.h"
#include "base/hash.h"
#include "base/text.h"
#include "bench/common/http.h"
#include "bench/common/link.h"

namespace quorate::bench {
namespace {

// These stand for the state of a key before the load, as if they were the numbers of writes.
constexpr uint64_t kNoValue = 0;
constexpr uint64_t kInitialValue = 1;
constexpr size_t kWriteDigits = 10;

void write_hex(uint64_t number, std::span<char> digits) {
  for (size_t at = digits.size(); at > 0; number >>= 4) {
    digits[--at] = hex_digit(number);
  }
}

}  // namespace

KeyLoad::KeyLoad(KeyLoadOptions options)
    : options_(std::move(options)),
      read_keys_(options_.keys, options_.skew),
      written_keys_(read_keys_),
      current_writes_(options_.keys, {{kNoValue, 0}}) {
  for (size_t key = 0; key < options_.keys; ++key) {
    slots_.push_back(slot_of(key_name(key)));
  }
}

std::string KeyLoad::key_name(size_t key) const {
  return options_.key_prefix + std::to_string(key);
}

std::string KeyLoad::initial_value(size_t key) {
  current_writes_[key] = {{kInitialValue, 0}};
  return value_of(key, kInitialValue);
}

void KeyLoad::set_skews(double read_skew, double write_skew) {
  read_keys_ = Zipf(options_.keys, read_skew);
  written_keys_ = Zipf(options_.keys, write_skew);
}

LoadStats KeyLoad::run(const LoadPlan& plan, uint64_t reads_percent) {
  const bool is_cache = options_.protocol == LoadProtocol::kHttp;
  LoadDriver driver(plan, options_.protocol,
                    {is_cache ? "read" : "get", is_cache ? "write" : "put"},
                    2 * options_.partitions);
  pacer_ = {plan.per_second};
  for (size_t number = 0; number < options_.clients; ++number) {
    driver.spawn(run_client(driver, driver.add_client(number), reads_percent));
  }
  return driver.run();
}

LoadStats KeyLoad::read_back(const LoadPlan& plan) {
  constexpr size_t kReaders = 50;
  std::vector<size_t> keys;
  for (size_t key = 0; key < options_.keys; ++key) {
    if (current_writes_[key].back().number > kInitialValue) {
      keys.push_back(key);
    }
  }
  LoadDriver driver(plan.for_operations(keys.size()), options_.protocol, {"read"});
  for (size_t number = 0; number < kReaders; ++number) {
    driver.spawn(read_remaining(driver, driver.add_client(number), keys));
  }
  return driver.run();
}

Async<> KeyLoad::run_client(LoadDriver& driver, LoadClient& client, uint64_t reads_percent) {
  while (const std::optional<Time::time_point> due = co_await driver.next_turn(pacer_)) {
    const bool is_read = prng_.bernoulli(reads_percent, 100);
    const size_t key = (is_read ? read_keys_ : written_keys_).sample(prng_);
    if (is_read) {
      co_await read(driver, client, key);
    } else {
      co_await write(client, key);
    }
    // The writes of one partition may pause while everything else goes on.
    const Operation operation = is_read ? kRead : kWrite;
    driver.record(operation, *due,
                  2 * partition_of_slot(slots_[key], options_.partitions) + operation);
  }
}

Async<> KeyLoad::read_remaining(LoadDriver& driver, LoadClient& client, std::vector<size_t>& keys) {
  while (!keys.empty()) {
    const size_t key = keys.back();
    keys.pop_back();
    co_await read(driver, client, key);
    driver.record(kRead, Time::now());
  }
}

Async<> KeyLoad::read(LoadDriver& driver, LoadClient& client, size_t key) {
  const std::string name = key_name(key);
  const std::string request =
      options_.protocol == LoadProtocol::kHttp
          ? http_request("GET", "/v1/caches/" + options_.keyspace + "/" + name)
          : encode_command({"GET", name});
  const std::vector<Write> current = current_writes_[key];
  const uint64_t sent_at = clock_;
  const std::string_view response = co_await client.call_until_ok(
      {.bytes = request, .slot = slots_[key], .is_read_only = true, .accepts_not_found = true});
  const uint64_t number = write_number_in(response, key);
  const bool is_concurrent = number > sent_at && number <= clock_;
  if (!is_concurrent && !std::ranges::contains(current, number, &Write::number)) {
    driver.add_check(false, str_format("a read of {} returned a stale or wrong value", name));
  }
}

// Each attempt is a write of its own, because a failed one may still take effect.
Async<> KeyLoad::write(LoadClient& client, size_t key) {
  const std::string name = key_name(key);
  std::vector<Write>& current = current_writes_[key];
  while (true) {
    const uint64_t number = ++clock_;
    current.push_back({number, UINT64_MAX});
    const std::string request =
        options_.protocol == LoadProtocol::kHttp
            ? http_request("PUT", "/v1/caches/" + options_.keyspace + "/" + name,
                           value_of(key, number))
            : encode_command({"SET", name, value_of(key, number)});
    if (co_await client.call({.bytes = request, .slot = slots_[key]})) {
      std::ranges::find(current, number, &Write::number)->acknowledged_at = ++clock_;
      std::erase_if(current,
                    [number](const Write& other) { return other.acknowledged_at < number; });
      co_return;
    }
  }
}

std::string KeyLoad::value_of(size_t key, uint64_t write_number) const {
  std::string value(options_.value_bytes, '.');
  write_hex(write_number, std::span(value).first(kWriteDigits));
  write_hex(key, std::span(value).subspan(kWriteDigits, kValueBytesMin - kWriteDigits));
  return value;
}

uint64_t KeyLoad::write_number_in(std::string_view response, size_t key) const {
  if (response.starts_with("HTTP/1.1 404") || response.starts_with("$-1")) {
    return kNoValue;
  }
  const std::string_view value = options_.protocol == LoadProtocol::kHttp
                                     ? http_body(response)
                                     : trim(response.substr(response.find('\n')));
  uint64_t number = 0;
  std::from_chars(value.data(), value.data() + std::min(value.size(), kWriteDigits), number, 16);
  return value == value_of(key, number) ? number : UINT64_MAX;
}

}  // namespace quorate::bench
