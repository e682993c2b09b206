// SPDX-License-Identifier: Apache-2.0
// FakeQueue: a fake node in this process, with one queue that never runs out of messages.
#pragma once

#include <algorithm>
#include <atomic>
#include <boost/asio/io_context.hpp>
#include <boost/asio/ip/tcp.hpp>
#include <boost/asio/read_until.hpp>
#include <boost/asio/write.hpp>
#include <deque>
#include <mutex>
#include <string>
#include <thread>
#include <vector>

namespace quorate::stream {

class FakeQueue {
 public:
  using Words = std::vector<std::string>;

  explicit FakeQueue(uint64_t partitions)
      : partitions_(partitions),
        acceptor_(loop_, {boost::asio::ip::make_address("127.0.0.1"), 0}),
        thread_([this] { accept(); }) {}
  // REQUIRES: the client that uses this queue has been destroyed.
  ~FakeQueue() {
    ended_ = true;
    boost::system::error_code ignored;
    boost::asio::ip::tcp::socket knock(loop_);
    knock.connect(acceptor_.local_endpoint(), ignored);
    thread_.join();
    for (std::thread& talk : talks_) {
      talk.join();
    }
  }
  FakeQueue(const FakeQueue&) = delete;
  FakeQueue& operator=(const FakeQueue&) = delete;

  [[nodiscard]] std::string address() const {
    return "127.0.0.1:" + std::to_string(acceptor_.local_endpoint().port());
  }
  // Returns the commands received since the last call.
  [[nodiscard]] std::vector<Words> heard() {
    const std::lock_guard lock(mutex_);
    return std::exchange(heard_, {});
  }

  std::atomic<uint64_t> taken_by_others = 0;
  std::atomic<bool> has_later_attempt = false;  // the attempt with token 7 was superseded

 private:
  void accept() {
    while (true) {
      boost::asio::ip::tcp::socket socket(loop_);
      acceptor_.accept(socket);
      if (ended_) {
        return;
      }
      talks_.emplace_back([this, it = std::move(socket)]() mutable { talk(it); });
    }
  }

  void talk(boost::asio::ip::tcp::socket& socket) {
    std::string bytes;
    boost::system::error_code error;
    const auto line = [&] {
      const size_t size =
          boost::asio::read_until(socket, boost::asio::dynamic_buffer(bytes), "\r\n", error);
      const std::string text = bytes.substr(0, error ? 0 : size - 2);
      bytes.erase(0, error ? 0 : size);
      return text;
    };
    for (std::string head = line(); !error; head = line()) {
      Words words;
      for (int left = std::stoi(head.substr(1)); left > 0 && !error; --left) {
        (void)line();  // skip the length line
        words.push_back(line());
      }
      boost::asio::write(socket, boost::asio::buffer(answer(words)), error);
    }
  }

  std::string answer(const Words& words) {
    const std::lock_guard lock(mutex_);
    heard_.push_back(words);
    const bool is_fenced = words.front() == "FENCE";
    const auto verb = std::find_if(words.begin(), words.end(), [](const std::string& word) {
      return word.starts_with("QUEUE.") || word.starts_with("STREAM.");
    });
    if (is_fenced && partitions_ > 1) {
      return "-ERR a queue with partitions does not support a fence\r\n";
    }
    if (is_fenced && has_later_attempt) {
      return "-PRECONDITION fenced off\r\n";
    }
    if (verb == words.end()) {
      return "-ERR no map\r\n";
    }
    if (*verb == "STREAM.BEAT") {
      return has_later_attempt ? "*0\r\n" : "*1\r\n*2\r\n$5\r\ntoken\r\n:7\r\n";
    }
    if (*verb == "QUEUE.PARTITIONS") {
      std::string text = "*2\r\n$10\r\npartitions\r\n*" + std::to_string(partitions_) + "\r\n";
      for (uint64_t left = partitions_; left > 0; --left) {
        const uint64_t in_flight = left == 1 ? taken_by_others + held_ : 0;
        text += "*2\r\n$9\r\nin_flight\r\n:" + std::to_string(in_flight) + "\r\n";
      }
      return text;
    }
    const uint64_t count = *verb == "QUEUE.CONSUME" ? std::stoull(*(verb + 3)) : 0;
    return *verb == "QUEUE.CONSUME" ? messages(count) : ":1\r\n";
  }

  // Returns `count` messages from a single partition, as a real node does.
  std::string messages(uint64_t count) {
    const uint64_t partition = turns_++ % partitions_;
    const uint64_t first = turns_ / partitions_ * count + 1;  // receipts never contain a 0
    held_ += count;
    std::string text = "*" + std::to_string(count) + "\r\n";
    for (uint64_t number = first; number < first + count; ++number) {
      const std::string receipt = std::to_string(partition + 1) + "-" +
                                  std::to_string(number * partitions_ + partition) + "-" +
                                  std::to_string(number + 1);
      text += "*4\r\n$7\r\nreceipt\r\n$" + std::to_string(receipt.size()) + "\r\n" + receipt +
              "\r\n$4\r\nbody\r\n$30\r\n{\"seen\":\"2026-01-01 00:00:01\"}\r\n";
    }
    return text;
  }

  const uint64_t partitions_;
  uint64_t turns_ = 0;
  uint64_t held_ = 0;  // messages delivered to clients
  std::mutex mutex_;
  std::vector<Words> heard_;
  std::atomic<bool> ended_ = false;
  boost::asio::io_context loop_;
  boost::asio::ip::tcp::acceptor acceptor_;
  std::deque<std::thread> talks_;
  std::thread thread_;
};

}  // namespace quorate::stream
