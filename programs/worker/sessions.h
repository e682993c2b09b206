// SPDX-License-Identifier: Apache-2.0
// Sessions: the pytest processes of runs, for the clients that wait for their end.
//
// A pytest process outlives its last test, because more tests may come. The fixtures of its session
// end with it, and may fail then. So the client of a run asks for the end before it reports.
//
// The session of any run may also hold texts for its client that are too long for the cluster.
#pragma once

#include <condition_variable>
#include <cstdint>
#include <map>
#include <mutex>
#include <set>
#include <string>

namespace quorate::worker {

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

}  // namespace quorate::worker
