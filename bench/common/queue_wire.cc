// SPDX-License-Identifier: Apache-2.0
#include "bench/common/queue_wire.h"

#include <algorithm>
#include <array>
#include <charconv>
#include <cstdlib>

#include "bench/common/http.h"
#include "bench/common/link.h"

namespace quorate::bench {
namespace {

constexpr std::string_view kMark = "m=";
constexpr size_t kNumberDigits = 12;
constexpr std::string_view kRespLineEnd = "\r\n";
// Longer than any pause of a test, shorter than what servers allow.
constexpr std::string_view kWaitSecondsWord = "20";
constexpr std::string_view kWaitWord = "20000";

uint64_t number_at(std::string_view text) {
  uint64_t number = 0;
  (void)std::from_chars(text.data(), text.data() + text.size(), number);
  return number;
}

class HttpWire final : public QueueWire {
 public:
  using QueueWire::QueueWire;

  void send(std::string_view queue, const Batch& batch, bool names, std::string& out) override {
    std::string body;
    add_body(batch.first, body);
    post(std::string(queue) + "/messages" +
             (names ? "?id=" + std::to_string(batch.first) : std::string()),
         body, out);
  }
  void consume(std::string_view queue, const Take& consume, std::string& out) override {
    post(std::string(queue) + "/consume",
         R"({"limit":)" + std::to_string(consume.limit) + R"(,"lease":")" +
             std::to_string(consume.lease_seconds) + R"(s","wait":")" +
             std::string(kWaitSecondsWord) + R"(s"})",
         out);
  }
  void acknowledge(std::string_view queue, const std::vector<Taken>& taken,
                   std::string& out) override {
    std::string body = R"({"receipts":[)";
    for (const Taken& message : taken) {
      body += (&message == taken.data() ? "\"" : ",\"") + message.receipt + "\"";
    }
    post(std::string(queue) + "/ack", body + "]}", out);
  }

  [[nodiscard]] size_t whole(Asked, std::string_view heard) override { return http_size(heard); }

  [[nodiscard]] bool is_good(std::string_view answer) const override {
    return answer.starts_with("HTTP/1.1 2");
  }
  [[nodiscard]] std::vector<Taken> taken(std::string_view answer) const override {
    constexpr std::string_view kReceipt = R"("receipt":")";
    std::vector<Taken> all;
    for (size_t at = answer.find(kReceipt); at != std::string_view::npos;
         at = answer.find(kReceipt, at + bytes_)) {
      at += kReceipt.size();
      all.push_back({std::string(answer.substr(at, answer.find('"', at) - at)),
                     number_in(answer.substr(at))});
    }
    return all;
  }
  [[nodiscard]] bool pipelines() const override { return false; }

 private:
  static void post(const std::string& path, std::string_view body, std::string& out) {
    out += http_request("POST", "/v1/queues/" + path, body);
  }
};

class RespWire final : public QueueWire {
 public:
  using QueueWire::QueueWire;

  void send(std::string_view queue, const Batch& batch, bool names, std::string& out) override {
    begin(batch.count == 1 ? "QUEUE.PRODUCE" : "QUEUE.PRODUCEMANY", queue,
          batch.count + (names ? 2 : 0), out);
    for (uint32_t n = 0; n < batch.count; ++n) {
      out += "$" + std::to_string(bytes_) + "\r\n";
      add_body(batch.first + n, out);
      out += kRespLineEnd;
    }
    if (names) {
      out += bulk("ID") + bulk(std::to_string(batch.first));
    }
  }
  void consume(std::string_view queue, const Take& consume, std::string& out) override {
    begin("QUEUE.CONSUME", queue, 6, out);
    out += bulk("COUNT") + bulk(std::to_string(consume.limit)) + bulk("LEASE") +
           bulk(std::to_string(consume.lease_seconds * 1'000)) + bulk("WAIT") + bulk(kWaitWord);
  }
  void acknowledge(std::string_view queue, const std::vector<Taken>& taken,
                   std::string& out) override {
    begin("QUEUE.ACK", queue, taken.size(), out);
    for (const Taken& message : taken) {
      out += bulk(message.receipt);
    }
  }

  [[nodiscard]] size_t whole(Asked, std::string_view heard) override { return resp_size(heard); }
  [[nodiscard]] bool is_good(std::string_view answer) const override { return answer[0] != '-'; }
  [[nodiscard]] std::vector<Taken> taken(std::string_view answer) const override {
    constexpr std::string_view kReceipt = "\r\nreceipt\r\n$";
    std::vector<Taken> all;
    for (size_t at = answer.find(kReceipt); at != std::string_view::npos;
         at = answer.find(kReceipt, at + bytes_)) {
      at += kReceipt.size();
      const uint64_t size = number_at(answer.substr(at));
      at = answer.find(kRespLineEnd, at) + kRespLineEnd.size();
      all.push_back({std::string(answer.substr(at, size)), number_in(answer.substr(at))});
    }
    return all;
  }
  [[nodiscard]] bool pipelines() const override { return true; }

 private:
  static void begin(std::string_view command, std::string_view queue, size_t more,
                    std::string& out) {
    out += "*" + std::to_string(2 + more) + "\r\n" + bulk(command) + bulk(queue);
  }
};

}  // namespace

void QueueWire::add_body(uint64_t number, std::string& out) const {
  const std::string digits = std::to_string(number);
  const size_t begin = out.size();
  out += kMark;
  out.append(kNumberDigits - std::min(kNumberDigits, digits.size()), '0');
  out += digits;
  out.append(bytes_ - std::min(bytes_, out.size() - begin), 'x');
}

uint64_t QueueWire::number_in(std::string_view text) {
  const size_t at = text.find(kMark);
  return at == std::string_view::npos ? UINT64_MAX : number_at(text.substr(at + kMark.size()));
}

std::unique_ptr<QueueWire> http_wire(size_t bytes) { return std::make_unique<HttpWire>(bytes); }
std::unique_ptr<QueueWire> resp_wire(size_t bytes) { return std::make_unique<RespWire>(bytes); }

}  // namespace quorate::bench
