// SPDX-License-Identifier: Apache-2.0
// PskStream: a direct connection between a worker and the client of a run. It uses TLS 1.3 with
// the run's key, which both sides know, as a pre-shared key. No certificates are needed, and a peer
// without the key cannot connect.
//
// Each message is a 4-byte little-endian length followed by that many bytes. The requests of the
// client and the responses of the worker are:
//
//   output ATTEMPT FROM   "ok", then the task's output from byte FROM as it is written, then an
//                         empty message when the task has ended. "none" if there is no output.
//   wanted                "yes" if a task is waiting for the files of the run
//   list JSON             "ok" and the digests of the missing contents (file_manifest.h)
//   contents PIECES       "ok"
//   exit                  asks the run's pytest processes to exit; "running" or "exited"
//   end                   ends the run's pytest processes; "ended", their logs, and the errors
//                         of their sessions
//   text NAME             "ok " and a text that is too long to store in the cluster. If NAME is an
//                         attempt, the text has all its records. If NAME is kMachineErrorTextName,
//                         the text says why the worker cannot run the tasks.
//   made FOLDER GLOBS     (one per line) the list of matching files that tasks have changed
//   read OFFSET PATH      "ok " and a chunk of such a file
//
// A rejected request gets "error " and a message.
#pragma once

#include <openssl/ssl.h>

#include <functional>
#include <memory>
#include <mutex>
#include <set>
#include <string>
#include <string_view>

#include "base/status.h"
#include "programs/system/descriptor.h"

namespace quorate::worker {

// The prefix of a successful response that carries raw data. Without it, data that happens to begin
// with "error " would be mistaken for an error response.
inline constexpr std::string_view kDataResponsePrefix = "ok ";
inline constexpr std::string_view kMachineErrorTextName = "defect";

// Lets one thread abort the blocking socket calls of other threads.
class SocketCanceller {
 public:
  // Shuts down all current and future connections that use this object.
  void cancel_all();

 private:
  friend class PskStream;
  // Registers a socket for cancel_all() to shut down, until the returned handle is destroyed.
  [[nodiscard]] std::shared_ptr<void> add(int socket);

  std::mutex mutex_;  // guards everything below
  std::set<int> sockets_;
  bool is_cancelled_ = false;
};

class PskStream {
 public:
  // Connects to the worker at `address` (host:port). The run number `run` is sent as the PSK
  // identity, by which the worker looks up its copy of `key`. Each blocking call fails after
  // `timeout`, or when another thread calls canceller->cancel_all(). `canceller` must outlive the
  // stream.
  [[nodiscard]] static Result<PskStream> connect(const std::string& address, const std::string& run,
                                                 const std::string& key, Duration timeout,
                                                 SocketCanceller* canceller = nullptr);
  // Returns false if the connection is lost.
  [[nodiscard]] bool send(std::string_view message) const;
  // Returns kUnavailable if the connection is closed, and kTimeout if nothing arrives in time.
  [[nodiscard]] Result<std::string> receive() const;
  // Sends a request and returns the response. An "error" response becomes a Status.
  [[nodiscard]] Result<std::string> call(std::string_view request) const;
  // Returns true if the peer has closed the connection.
  // REQUIRES: no further message is expected from the peer.
  [[nodiscard]] bool is_peer_closed() const;
  [[nodiscard]] const std::string& run() const { return run_; }

 private:
  friend class PskServer;
  struct SslDeleter {
    void operator()(SSL* tls) const { SSL_free(tls); }
  };
  PskStream(system::Descriptor socket, SSL_CTX* context);
  [[nodiscard]] Status read(char* bytes, size_t size) const;

  std::string run_;
  system::Descriptor socket_;
  // Registers socket_ with a SocketCanceller. Declared after socket_ so that it is destroyed first;
  // otherwise cancel_all() could shut down a descriptor number that has been reused.
  std::shared_ptr<void> cancel_registration_;
  std::unique_ptr<SSL, SslDeleter> tls_;
};

class PskServer {
 public:
  // `find_key` returns the key of a run, or "" if it is unknown. It must be thread-safe.
  explicit PskServer(std::function<std::string(const std::string& run)> find_key);
  // Performs the TLS handshake. Blocks for up to the socket's timeout.
  [[nodiscard]] Result<PskStream> accept(system::Descriptor socket) const;

 private:
  const std::function<std::string(const std::string&)> find_key_;
  const std::shared_ptr<SSL_CTX> context_;
};

// Returns the run number of an attempt ID: "3" for "3-17-4711".
[[nodiscard]] std::string run_number_of(std::string_view attempt);

}  // namespace quorate::worker
