// SPDX-License-Identifier: Apache-2.0
// KeyedStream: a connection between a worker and the client of a run. Both have the key of the run
// from the cluster. It encrypts the connection (TLS 1.3) and takes the place of certificates: a
// side that does not know the key gets no connection.
//
// Both sides send messages: their size in four bytes, the lowest first, and so many bytes. A client
// sends one of these:
//
//   output ATTEMPT FROM   "ok", and the output of the task from this byte on, as it comes; an empty
//                         message when the task has ended. "none": there is no output.
//   wanted                "yes" if a task waits for the files of the run
//   list JSON             "ok", and the digests of the contents that are missing (bundle.h)
//   contents PIECES       "ok"
//   end                   "ended" when the pytest processes of the run have ended, their logs, and
//                         the errors of their sessions
//   text NAME             "ok " and a text that is too long for the cluster: for an attempt, all
//                         its records; for kDefectText, why the worker has left the run
//   made FOLDER GLOBS     one per line: the list of the matching files that tasks have changed
//   read OFFSET PATH      "ok " and a piece of such a file
//
// "error" and a text: the request was refused.
#pragma once

#include <openssl/ssl.h>

#include <functional>
#include <memory>
#include <mutex>
#include <set>
#include <string>
#include <string_view>

#include "base/status.h"
#include "programs/runner/child.h"

namespace quorate::tasks {

// A response with arbitrary bytes begins with this.
inline constexpr std::string_view kPieceMark = "ok ";
inline constexpr std::string_view kDefectText = "defect";

// Ends the waits of other threads for silent workers.
class Hangup {
 public:
  // Closes all connections that were made with this object, and those that will be.
  void hang_up();

 private:
  friend class KeyedStream;
  // hang_up() reaches the socket until the result is destroyed.
  [[nodiscard]] std::shared_ptr<void> add(int socket);

  std::mutex mutex_;  // of everything below
  std::set<int> sockets_;
  bool has_ended_ = false;
};

class KeyedStream {
 public:
  // `address`: host:port of a worker. `run`: the number of the run, by which it knows the key. All
  // waits end after `timeout` at the latest, or by `hangup`, which must outlive the connection.
  [[nodiscard]] static Result<KeyedStream> connect(const std::string& address,
                                                   const std::string& run, const std::string& key,
                                                   Duration timeout, Hangup* hangup = nullptr);
  // Returns false if the other side has gone.
  [[nodiscard]] bool send(std::string_view message) const;
  // Nothing comes any more: unavailable. Nothing came for too long: timeout.
  [[nodiscard]] Result<std::string> receive() const;
  // Sends a request and returns the response. Fails if the request was refused.
  [[nodiscard]] Result<std::string> ask(std::string_view request) const;
  // Returns whether the other side has closed the connection. It must have nothing left to say.
  [[nodiscard]] bool has_gone() const;
  [[nodiscard]] const std::string& run() const { return run_; }

 private:
  friend class KeyedServer;
  struct Free {
    void operator()(SSL* tls) const { SSL_free(tls); }
  };
  KeyedStream(runner::Descriptor socket, SSL_CTX* context);
  [[nodiscard]] Status read(char* bytes, size_t size) const;

  std::string run_;
  runner::Descriptor socket_;
  std::shared_ptr<void> hangup_;  // must be destroyed before the socket is closed
  std::unique_ptr<SSL, Free> tls_;
};

class KeyedServer {
 public:
  // `find_key` returns the key of a run, or nothing. It is called by several threads.
  explicit KeyedServer(std::function<std::string(const std::string& run)> find_key);
  // Waits for the handshake, as long as the socket allows.
  [[nodiscard]] Result<KeyedStream> accept(runner::Descriptor socket) const;

 private:
  const std::function<std::string(const std::string&)> find_key_;
  const std::shared_ptr<SSL_CTX> context_;
};

// "3" of "3-17-4711".
[[nodiscard]] std::string run_of(std::string_view attempt);

}  // namespace quorate::tasks
