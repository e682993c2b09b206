// SPDX-License-Identifier: Apache-2.0
// OutputServer: serves the whole output of tasks to their clients, also while they run, and takes
// the files that the clients send. programs/worker/keyed_stream.h has the requests.
//
// It is a server for few clients: one thread for each.
#pragma once

#include <atomic>
#include <condition_variable>
#include <cstdint>
#include <map>
#include <memory>
#include <mutex>
#include <set>
#include <string>
#include <string_view>
#include <thread>

#include "base/status.h"
#include "programs/worker/inputs.h"
#include "programs/worker/keyed_stream.h"
#include "programs/worker/outputs.h"

namespace quorate::worker {

// Sessions: the pytest processes of runs, for the clients that wait for their end.
//
// A pytest process outlives its last test, because more tests may come. The fixtures of its session
// end with it, and may fail then. So the client of a run asks for the end before it reports.
//
// The session of any run may also hold texts for its client that are too long for the cluster.

class Sessions {
 public:
  // ---- for the thread that runs the tasks ----
  // `run`: its number. `wake`: an eventfd that is set when a client wants the end of a session.
  void begin(const std::string& run, const std::string& key, int wake);
  void add_error(const std::string& run, const std::string& text);
  // Keeps a text until the client takes it. One that does not fit is dropped.
  void keep(const std::string& run, const std::string& name, std::string text);
  // A log that does not fit is dropped. The client notices that it is missing.
  void add_log(const std::string& run, const std::string& log);
  [[nodiscard]] bool must_end(const std::string& run) const;
  // `living`: runs that have pytest processes.
  void finish_others(const std::set<std::string>& living);
  // Nobody runs tests here any more, so that no client has to wait.
  void close();

  // ---- for the threads of clients ----
  // Empty if the run has no session here.
  [[nodiscard]] std::string key_of(const std::string& run) const;
  // Empty if there is no such text.
  [[nodiscard]] std::string extract_text(const std::string& run, const std::string& name);
  // Returns a line with the logs of the processes, separated by spaces, and then their errors.
  [[nodiscard]] std::string end(const std::string& run);

 private:
  struct Session {
    std::string key;
    std::string errors;
    std::string logs;
    std::map<std::string, std::string> texts;
    uint64_t number = 0;  // grows with each session that begins
    int wake = -1;
    bool must_end = false;
  };

  void make_room();

  mutable std::mutex mutex_;  // of everything below
  std::condition_variable changed_;
  std::map<std::string, Session> sessions_;  // by run
  uint64_t begun_ = 0;
  bool is_closed_ = false;
};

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
