// SPDX-License-Identifier: Apache-2.0
// OutputServer: serves the complete output of running and finished tasks to their clients, and
// receives the files that clients upload. See programs/worker/psk_stream.h for the protocol.
//
// There are few clients, so it uses one thread per connection.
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
#include "base/time.h"
#include "programs/system/descriptor.h"
#include "programs/worker/inputs.h"
#include "programs/worker/output_store.h"
#include "programs/worker/psk_stream.h"

namespace quorate::worker {

// Lets the client of a run end the run's pytest processes and collect their results.
//
// A pytest process stays alive after its last test, because more tests may arrive. Session-scoped
// fixtures are torn down when it exits, and may fail then. The client therefore ends the session
// before it reports the outcome of the run.
//
// A session also stores texts for the client that are too long to send through the cluster (see
// store_text()). This feature is not limited to pytest runs.
class PytestSessions {
 public:
  // ---- for the thread that runs the tasks ----
  // Opens the session of the run with the number `run` and the secret key `key`. `wake_fd` is an
  // eventfd that is signalled when a client asks to end the session.
  void begin(const std::string& run, const std::string& key, int wake_fd);
  void add_error(const std::string& run, const std::string& text);
  // Stores `text` under `name` until the run's client fetches it. An oversized text is dropped.
  void store_text(const std::string& run, const std::string& name, std::string text);
  // Stores the session log that a pytest process sends when it exits (see PytestController). The
  // client needs the log to verify the teardown of that process. If the run's logs would exceed
  // their size limit, the log is dropped, and the client reruns the tests of that process.
  void add_log(const std::string& run, const std::string& log);
  [[nodiscard]] bool is_end_requested(const std::string& run) const;
  // Returns the time of the last request of the run's client, which polls for as long as it runs.
  [[nodiscard]] Instant last_request_at(const std::string& run) const;
  // `live_runs` lists the runs that still have pytest processes. Marks the sessions of all other
  // runs as finished, and wakes the threads that wait for those sessions in end().
  void finish_all_except(const std::set<std::string>& live_runs);
  // Called on shutdown. Pending and future calls of end() return immediately.
  void close();

  // ---- for the connection threads ----
  // Returns the run's secret key, or "" if the run has no session on this worker.
  [[nodiscard]] std::string key_of(const std::string& run) const;
  // Removes and returns the text that store_text() stored under `name`. Returns "" if there is
  // none.
  [[nodiscard]] std::string extract_text(const std::string& run, const std::string& name);
  void record_request(const std::string& run);
  // Asks the run's pytest processes to exit, and returns true if they have.
  [[nodiscard]] bool poll_end(const std::string& run);
  // Asks the run's pytest processes to exit, and waits for a limited time. The first line of the
  // result has their session logs (see add_log()), each followed by a space. The other lines are
  // errors.
  [[nodiscard]] std::string end(const std::string& run);

 private:
  struct Session {
    std::string key;
    std::string errors;
    std::string logs;
    std::map<std::string, std::string> texts;
    // Sequence number of the last begin(); the lowest is evicted first.
    uint64_t last_used_sequence = 0;
    int wake_fd = -1;
    Instant last_request_at;
    bool has_processes = false;
    bool is_end_requested = false;
  };

  void evict_oldest_results();
  void request_end(Session& session) const;

  mutable std::mutex mutex_;  // guards everything below
  std::condition_variable changed_;
  std::map<std::string, Session> sessions_;  // by run
  uint64_t last_sequence_ = 0;
  bool is_closed_ = false;
};

class OutputServer {
 public:
  // `address` is host:port; port 0 picks a free port. The other arguments must outlive the server.
  [[nodiscard]] static Result<std::unique_ptr<OutputServer>> start(const std::string& address,
                                                                   OutputStore& outputs,
                                                                   UploadedInputs& inputs,
                                                                   PytestSessions& sessions);
  // Waits for a limited time until clients have received the outputs that they are reading.
  ~OutputServer();
  // Returns the server's host:port. If start() was given port 0, this has the port that was picked.
  [[nodiscard]] const std::string& address() const { return address_; }

 private:
  OutputServer(system::Descriptor listener, std::string address, OutputStore& outputs,
               UploadedInputs& inputs, PytestSessions& sessions);
  void accept_loop();
  [[nodiscard]] uint64_t add_unauthenticated(int socket);
  void serve(system::Descriptor connection, uint64_t connection_id);
  void serve(const PskStream& client);
  [[nodiscard]] std::string key_of(const std::string& run) const;
  void send_output(const PskStream& client, std::string_view request);
  [[nodiscard]] Result<std::string> respond(const std::string& run, std::string_view request);

  const system::Descriptor listener_;
  const std::string address_;
  OutputStore& outputs_;
  UploadedInputs& inputs_;
  PytestSessions& sessions_;
  const PskServer psk_server_;
  std::atomic<bool> is_stopping_ = false;
  std::atomic<bool> is_aborting_ = false;
  std::atomic<int> thread_count_ = 0;
  std::atomic<int> authenticated_count_ = 0;  // connections that are authenticated
  std::mutex mutex_;                          // guards the two fields below
  // A dup() of each connection that has not completed the TLS handshake, oldest first. The copy
  // lets the accepting thread shut down the oldest connection when there are too many.
  std::map<uint64_t, system::Descriptor> unauthenticated_;
  uint64_t connection_count_ = 0;
  std::thread thread_;
};

// Returns this machine's address on the interface that leads to `node`, with port 0.
[[nodiscard]] std::string local_address_for_peer(const std::string& node);

}  // namespace quorate::worker
