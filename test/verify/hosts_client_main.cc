// SPDX-License-Identifier: Apache-2.0
// The C++ client's rows of ./dev verify hosts. hosts_rows.py describes the modes.
//   hosts-client calls|watch|wait NAME HOST:PORT...
#include <chrono>
#include <cstdlib>
#include <iostream>
#include <string>
#include <thread>
#include <vector>

#include "quorate/client.h"
#include "quorate/queue.h"

namespace {

using quorate::Client;
using quorate::Duration;

template <class T>
T value_or_exit(quorate::Result<T> result) {
  if (!result.ok()) {
    std::cerr << result.status().to_string() << "\n";
    std::_Exit(1);
  }
  return std::move(*result);
}

void increment_forever(Client& client, const std::string& key) {
  while (true) {
    std::cout << value_or_exit(client.increment(key).wait()) << std::endl;
    std::this_thread::sleep_for(std::chrono::milliseconds(100));
  }
}

void watch_forever(Client& client, const std::string& key) {
  const auto watch = value_or_exit(client.watch({.prefix = key}).wait());
  while (true) {
    std::cout << value_or_exit(watch->next().wait()).value << std::endl;
  }
}

void consume_forever(Client& client, const std::string& name) {
  quorate::Queue queue(client, name);
  quorate::Queue::Messages messages;
  while (true) {
    messages = value_or_exit(queue
                                 .consume({.limit = 100,
                                           .lease = Duration::seconds(10),
                                           .wait = Duration::seconds(60),
                                           .ack = &messages})
                                 .wait());
    for (const quorate::QueueMessage& message : messages) {
      std::cout << message.body << std::endl;
    }
  }
}

}  // namespace

int main(int argc, char** argv) {
  const std::vector<std::string> words(argv + 1, argv + argc);
  if (words.size() < 3) {
    std::cerr << "Usage: hosts-client calls|watch|wait NAME HOST:PORT...\n";
    return 2;
  }
  const auto client = value_or_exit(Client::connect({.nodes = {words.begin() + 2, words.end()}}));
  if (words[0] == "calls") {
    increment_forever(*client, words[1]);
  } else if (words[0] == "watch") {
    watch_forever(*client, words[1]);
  } else {
    consume_forever(*client, words[1]);
  }
}
