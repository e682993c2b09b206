// SPDX-License-Identifier: Apache-2.0
// OutputServer: serves the whole output of tasks to their clients, also while they run, and takes
// the files that the clients send. programs/worker/keyed_stream.h has the requests.
//
// It is a server for few clients: one thread for each.
#pragma once

#include <atomic>
#include <map>
#include <memory>
#include <mutex>
#include <string>
#include <string_view>
#include <thread>

#include "base/status.h"
#include "programs/worker/inputs.h"
#include "programs/worker/keyed_stream.h"
#include "programs/worker/outputs.h"
#include "programs/worker/sessions.h"

namespace quorate::worker {

class OutputServer {
 public:
  // `address`: host:port; port 0 takes any that is free. All others must outlive the server.
  [[nodiscard]] static Result<std::unique_ptr<OutputServer>> start(const std::string& address,
                                                                   Outputs& outputs, Inputs& inputs,
                                                                   Sessions& sessions);
  // Clients that read an output get the rest of it first, unless they take too long.
  ~OutputServer();
  // host:port, with the port that it got.
  [[nodiscard]] const std::string& address() const { return address_; }

 private:
  OutputServer(runner::Descriptor listener, std::string address, Outputs& outputs, Inputs& inputs,
               Sessions& sessions);
  void accept_all();
  [[nodiscard]] uint64_t add_stranger(int socket);
  void serve(runner::Descriptor connection, uint64_t number);
  void serve(const tasks::KeyedStream& client);
  [[nodiscard]] std::string key_of(const std::string& run) const;
  void send_output(const tasks::KeyedStream& client, std::string_view request);
  [[nodiscard]] Result<std::string> respond(const std::string& run, std::string_view request);

  const runner::Descriptor listener_;
  const std::string address_;
  Outputs& outputs_;
  Inputs& inputs_;
  Sessions& sessions_;
  const tasks::KeyedServer keyed_;
  std::atomic<bool> ends_ = false;
  std::atomic<bool> gives_up_ = false;
  std::atomic<int> threads_ = 0;
  std::atomic<int> readers_ = 0;  // threads whose clients have shown a key
  std::mutex mutex_;              // of the two below
  // Copies of the connections that have not shown a key yet, the oldest first.
  std::map<uint64_t, runner::Descriptor> strangers_;
  uint64_t connections_ = 0;
  std::thread thread_;
};

// The address of this machine by which others in the network of `node` (host:port) reach it.
[[nodiscard]] std::string own_host_towards(const std::string& node);

}  // namespace quorate::worker
