// SPDX-License-Identifier: Apache-2.0
#include "programs/worker/output_server.h"

#include <fcntl.h>
#include <netdb.h>
#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <cerrno>
#include <chrono>
#include <cstdint>
#include <cstring>
#include <utility>

#include "base/format.h"
#include "base/parse.h"
#include "base/text.h"
#include "programs/runner/plan/tracker.h"
#include "programs/runner/plan/words.h"
#include "programs/runner/process_pool.h"
#include "programs/system/descriptor.h"

namespace quorate::worker {
namespace {

constexpr auto kExitTimeout = std::chrono::seconds(30);
// For each test run, the worker keeps a session with pytest's logs until the client fetches them. A
// killed client never does, so the oldest session is evicted at this limit.
constexpr size_t kSessionsMax = 1'000;
// The logs of one test run (session) must fit into a single message to the client (PskStream).
constexpr size_t kSessionLogBytesMax = 60 * 1024 * 1024;
constexpr size_t kAllLogBytesMax = 4 * kSessionLogBytesMax;

}  // namespace

void PytestSessions::begin(const std::string& run, const std::string& key, int wake_fd) {
  const std::lock_guard lock(mutex_);
  if (sessions_.size() >= kSessionsMax && !sessions_.contains(run)) {
    sessions_.erase(
        std::min_element(sessions_.begin(), sessions_.end(), [](const auto& a, const auto& b) {
          return a.second.last_used_sequence < b.second.last_used_sequence;
        }));
  }
  Session& session = sessions_[run];
  // Run numbers are unique only within a cluster. If the secret key differs, the stored session
  // belongs to another cluster's run with the same number, so discard it.
  if (session.key != key) {
    session = {};
  }
  session.key = key;
  session.last_used_sequence = ++last_sequence_;
  session.wake_fd = wake_fd;
  session.has_processes = true;  // until finish_all_except() corrects it
}

void PytestSessions::add_error(const std::string& run, const std::string& text) {
  const std::lock_guard lock(mutex_);
  const auto found = sessions_.find(run);
  if (found != sessions_.end()) {
    found->second.errors += (found->second.errors.empty() ? "" : "\n") + text;
  }
}

void PytestSessions::add_log(const std::string& run, const std::string& log) {
  const std::lock_guard lock(mutex_);
  const auto found = sessions_.find(run);
  if (found == sessions_.end() || found->second.logs.size() + log.size() > kSessionLogBytesMax) {
    return;
  }
  found->second.logs += log + " ";
  evict_oldest_results();
}

void PytestSessions::store_text(const std::string& run, const std::string& name, std::string text) {
  const std::lock_guard lock(mutex_);
  const auto found = sessions_.find(run);
  if (found != sessions_.end() && text.size() <= kSessionLogBytesMax) {
    found->second.texts[name] = std::move(text);
    evict_oldest_results();
  }
}

std::string PytestSessions::extract_text(const std::string& run, const std::string& name) {
  const std::lock_guard lock(mutex_);
  const auto found = sessions_.find(run);
  if (found == sessions_.end()) {
    return "";
  }
  const auto text = found->second.texts.extract(name);
  if (!text) {
    return "";
  }
  return std::move(text.mapped());
}

// Drops the results (`logs` and `texts`) of the oldest sessions, until the remaining results fit
// into kAllLogBytesMax. The limit is needed because a killed client never fetches its results.
void PytestSessions::evict_oldest_results() {
  std::map<uint64_t, Session*, std::greater<>> newest_first;
  for (auto& [name, session] : sessions_) {
    newest_first[session.last_used_sequence] = &session;
  }
  size_t bytes = 0;
  for (const auto& [number, session] : newest_first) {
    bytes += session->logs.size();
    for (const auto& [name, text] : session->texts) {
      bytes += text.size();
    }
    if (bytes > kAllLogBytesMax) {
      session->texts.clear();
      std::string().swap(session->logs);
    }
  }
}

bool PytestSessions::is_end_requested(const std::string& run) const {
  const std::lock_guard lock(mutex_);
  const auto found = sessions_.find(run);
  return found != sessions_.end() && found->second.is_end_requested;
}

void PytestSessions::finish_all_except(const std::set<std::string>& live_runs) {
  const std::lock_guard lock(mutex_);
  for (auto& [run, session] : sessions_) {
    session.has_processes = live_runs.contains(run);
    session.is_end_requested = session.is_end_requested && session.has_processes;
  }
  changed_.notify_all();
}

void PytestSessions::close() {
  const std::lock_guard lock(mutex_);
  is_closed_ = true;
  changed_.notify_all();
}

std::string PytestSessions::key_of(const std::string& run) const {
  const std::lock_guard lock(mutex_);
  const auto found = sessions_.find(run);
  if (found == sessions_.end()) {
    return "";
  }
  return found->second.key;
}

Instant PytestSessions::last_request_at(const std::string& run) const {
  const std::lock_guard lock(mutex_);
  const auto found = sessions_.find(run);
  return found == sessions_.end() ? Instant() : found->second.last_request_at;
}

void PytestSessions::record_request(const std::string& run) {
  const std::lock_guard lock(mutex_);
  if (const auto found = sessions_.find(run); found != sessions_.end()) {
    found->second.last_request_at = runner::ProcessPool::now();
  }
}

void PytestSessions::request_end(Session& session) const {
  if (!is_closed_) {
    session.is_end_requested = true;
    const uint64_t one = 1;
    (void)!write(session.wake_fd, &one, sizeof(one));
  }
}

bool PytestSessions::poll_end(const std::string& run) {
  const std::lock_guard lock(mutex_);
  const auto found = sessions_.find(run);
  if (is_closed_ || found == sessions_.end() || !found->second.has_processes) {
    return true;
  }
  request_end(found->second);
  return false;
}

std::string PytestSessions::end(const std::string& run) {
  std::unique_lock lock(mutex_);
  const auto found = sessions_.find(run);
  if (found == sessions_.end()) {
    return "";
  }
  request_end(found->second);
  changed_.wait_for(lock, kExitTimeout, [&] {
    const auto session = sessions_.find(run);
    return is_closed_ || session == sessions_.end() || !session->second.is_end_requested;
  });
  const auto session = sessions_.find(run);
  if (session == sessions_.end()) {
    return "";
  }
  const std::string timeout_message =
      session->second.is_end_requested ? "pytest did not end in time\n" : "";
  return str_format("{}\n{}{}", std::exchange(session->second.logs, {}), timeout_message,
                    session->second.errors);
}

namespace {

constexpr int kAuthenticatedClientsMax = 64;
constexpr size_t kUnauthenticatedClientsMax = 64;
constexpr timeval kSocketTimeout = {10, 0};  // for clients that neither send nor receive
constexpr int kPollTimeoutMillis = 200;
constexpr Duration kConnectionDrainTimeout = Duration::seconds(30);
constexpr std::string_view kOutputRequest = "output ";
constexpr std::string_view kManifestRequest = "list ";
constexpr std::string_view kArtifactsRequest = "made ";
constexpr std::string_view kReadRequest = "read ";
constexpr std::string_view kTextRequest = "text ";
constexpr std::string_view kContentsRequest = "contents ";

using Addresses = std::unique_ptr<addrinfo, void (*)(addrinfo*)>;

// Resolves "host:port", with an IPv6 address in brackets.
Addresses resolve(const std::string& text, int type) {
  const Address address = parse_address(text).value_or(Address());
  addrinfo hints = {};
  hints.ai_socktype = type;
  hints.ai_flags = AI_PASSIVE | AI_NUMERICSERV;
  addrinfo* found = nullptr;
  if (getaddrinfo(address.host.c_str(), std::to_string(address.port).c_str(), &hints, &found) !=
      0) {
    found = nullptr;
  }
  return {found, [](addrinfo* each) {
            if (each != nullptr) {
              freeaddrinfo(each);
            }
          }};
}

// Returns the local host and port of a socket.
Address local_address_of(int socket) {
  sockaddr_storage address = {};
  socklen_t size = sizeof(address);
  std::array<char, NI_MAXHOST> host = {};
  std::array<char, NI_MAXSERV> port = {};
  auto* const raw = reinterpret_cast<sockaddr*>(&address);
  if (getsockname(socket, raw, &size) != 0 ||
      getnameinfo(raw, size, host.data(), host.size(), port.data(), port.size(),
                  NI_NUMERICHOST | NI_NUMERICSERV) != 0) {
    return {};
  }
  Address local = {host.data()};
  (void)parse_whole_number(port.data(), local.port);
  return local;
}

// Run numbers become part of file paths, so only digits are accepted.
bool is_number(std::string_view text) {
  return !text.empty() && std::ranges::all_of(text, [](char c) { return c >= '0' && c <= '9'; });
}

}  // namespace

std::string local_address_for_peer(const std::string& node) {
  const Addresses found = resolve(node, SOCK_DGRAM);
  for (const addrinfo* each = found.get(); each != nullptr; each = each->ai_next) {
    // Connecting a UDP socket sends nothing; it only selects the route.
    const system::Descriptor probe(
        socket(each->ai_family, each->ai_socktype | SOCK_CLOEXEC, each->ai_protocol));
    if (probe.is_open() && connect(probe.get(), each->ai_addr, each->ai_addrlen) == 0) {
      return Address{local_address_of(probe.get()).host, 0}.text();
    }
  }
  return "127.0.0.1:0";
}

Result<std::unique_ptr<OutputServer>> OutputServer::start(const std::string& address,
                                                          OutputStore& outputs,
                                                          UploadedInputs& inputs,
                                                          PytestSessions& sessions) {
  const Addresses found = resolve(address, SOCK_STREAM);
  for (const addrinfo* each = found.get(); each != nullptr; each = each->ai_next) {
    system::Descriptor listener(
        socket(each->ai_family, each->ai_socktype | SOCK_CLOEXEC, each->ai_protocol));
    const int on = 1;
    (void)setsockopt(listener.get(), SOL_SOCKET, SO_REUSEADDR, &on, sizeof(on));
    if (bind(listener.get(), each->ai_addr, each->ai_addrlen) == 0 &&
        listen(listener.get(), kAuthenticatedClientsMax) == 0) {
      Address bound = *parse_address(address);
      bound.port = local_address_of(listener.get()).port;
      return std::unique_ptr<OutputServer>(
          new OutputServer(std::move(listener), bound.text(), outputs, inputs, sessions));
    }
  }
  return Status(Code::kUnavailable,
                str_format("cannot listen at {}{}", address,
                           found ? ": " + std::string(std::strerror(errno)) : ""));
}

OutputServer::OutputServer(system::Descriptor listener, std::string address, OutputStore& outputs,
                           UploadedInputs& inputs, PytestSessions& sessions)
    : listener_(std::move(listener)),
      address_(std::move(address)),
      outputs_(outputs),
      inputs_(inputs),
      sessions_(sessions),
      psk_server_([this](const std::string& run) { return key_of(run); }),
      thread_([this] { accept_loop(); }) {}

OutputServer::~OutputServer() {
  is_stopping_ = true;
  thread_.join();
  const Instant until = runner::ProcessPool::now() + kConnectionDrainTimeout;
  // The connection threads are detached and use this object, so wait for all of them.
  while (thread_count_ > 0) {
    is_aborting_ = runner::ProcessPool::now() >= until;
    std::this_thread::sleep_for(std::chrono::milliseconds(10));
  }
}

void OutputServer::accept_loop() {
  while (!is_stopping_) {
    pollfd poll_fd = {listener_.get(), POLLIN, 0};
    if (poll(&poll_fd, 1, kPollTimeoutMillis) <= 0) {
      continue;
    }
    system::Descriptor connection(accept4(listener_.get(), nullptr, nullptr, SOCK_CLOEXEC));
    if (!connection.is_open()) {
      continue;
    }
    const uint64_t connection_id = add_unauthenticated(connection.get());
    ++thread_count_;
    std::thread([this, connection_id, owned_connection = std::move(connection)]() mutable {
      serve(std::move(owned_connection), connection_id);
      --thread_count_;
    }).detach();
  }
}

// Registers a connection that has not authenticated yet. If there are too many, the oldest is
// closed. Idle connections therefore cannot lock out a real client, which authenticates long before
// its connection becomes the oldest.
uint64_t OutputServer::add_unauthenticated(int socket) {
  const std::lock_guard lock(mutex_);
  if (unauthenticated_.size() >= kUnauthenticatedClientsMax) {
    (void)shutdown(unauthenticated_.begin()->second.get(), SHUT_RDWR);
    unauthenticated_.erase(unauthenticated_.begin());
  }
  unauthenticated_.emplace(++connection_count_,
                           system::Descriptor(fcntl(socket, F_DUPFD_CLOEXEC, 0)));
  return connection_count_;
}

std::string OutputServer::key_of(const std::string& run) const {
  if (!is_number(run)) {
    return "";
  }
  std::string key = inputs_.key_of(run);
  if (key.empty()) {
    key = sessions_.key_of(run);
  }
  if (key.empty()) {
    return outputs_.key_of(run);
  }
  return key;
}

void OutputServer::serve(system::Descriptor connection, uint64_t connection_id) {
  for (const int option : {SO_RCVTIMEO, SO_SNDTIMEO}) {
    (void)setsockopt(connection.get(), SOL_SOCKET, option, &kSocketTimeout, sizeof(kSocketTimeout));
  }
  const Result<PskStream> client = psk_server_.accept(std::move(connection));
  {
    const std::lock_guard lock(mutex_);
    unauthenticated_.erase(connection_id);
  }
  if (!client.ok()) {
    return;
  }
  if (++authenticated_count_ <=
      kAuthenticatedClientsMax) {  // otherwise disconnect; the client will retry
    serve(*client);
  }
  --authenticated_count_;
}

void OutputServer::serve(const PskStream& client) {
  while (!is_stopping_) {
    const Result<std::string> request = client.receive();
    if (!request.ok()) {
      return;
    }
    if (request->starts_with(kOutputRequest)) {
      send_output(client, std::string_view(*request).substr(kOutputRequest.size()));
      return;
    }
    const Result<std::string> response_text = respond(client.run(), *request);
    if (!client.send(response_text.ok() ? *response_text
                                        : "error " + response_text.status().message())) {
      return;
    }
  }
}

Result<std::string> OutputServer::respond(const std::string& run, std::string_view request) {
  sessions_.record_request(run);
  if (request.starts_with(kManifestRequest)) {
    const Result<std::vector<std::string>> missing =
        inputs_.accept_manifest(run, request.substr(kManifestRequest.size()));
    RETURN_IF_ERROR(missing);
    std::string response = "ok";
    for (const std::string& digest : *missing) {
      response += " " + digest;
    }
    return response;
  }
  if (request.starts_with(kContentsRequest)) {
    RETURN_IF_ERROR(inputs_.accept_contents(run, request.substr(kContentsRequest.size())));
    return std::string("ok");
  }
  if (request.starts_with(kArtifactsRequest) && request.size() > kArtifactsRequest.size()) {
    const std::vector<std::string> lines =
        runner::split_lines(request.substr(kArtifactsRequest.size()));
    const Result<FileManifest> artifacts =
        inputs_.find_artifacts(run, lines.front(), {lines.begin() + 1, lines.end()});
    RETURN_IF_ERROR(artifacts);
    return to_json(*artifacts);
  }
  const size_t path_separator = request.find(' ', kReadRequest.size());
  if (uint64_t offset = 0;
      request.starts_with(kReadRequest) && path_separator != std::string_view::npos &&
      parse_whole_number(request.substr(kReadRequest.size(), path_separator - kReadRequest.size()),
                         offset)) {
    return std::string(kDataResponsePrefix) +
           inputs_.read(run, std::string(request.substr(path_separator + 1)), offset);
  }
  if (request.starts_with(kTextRequest)) {
    return std::string(kDataResponsePrefix) +
           sessions_.extract_text(run, std::string(request.substr(kTextRequest.size())));
  }
  if (request == "exit") {
    return std::string(sessions_.poll_end(run) ? "exited" : "running");
  }
  if (request == "end") {
    return "ended " + sessions_.end(run);
  }
  // The only remaining request is "wanted", which asks if this worker needs the run's files.
  return std::string(inputs_.poll_needs_upload(run) ? "yes" : "no");
}

// Sends a task's output to the client. `request` is an attempt ID and a start offset, such as
// "3-17-4711 0". A client may only read the output of the run whose secret key it has presented.
void OutputServer::send_output(const PskStream& client, std::string_view request) {
  const size_t space = std::min(request.find(' '), request.size());
  const std::string batch = runner::batch_id_of(std::string(request.substr(0, space)));
  uint64_t offset = 0;
  const bool is_valid =
      batch.starts_with(client.run() + "-") &&
      is_number(std::string_view(batch).substr(client.run().size() + 1)) &&
      parse_whole_number(request.substr(std::min(space + 1, request.size())), offset);
  const std::string key = is_valid ? key_of(client.run()) : "";
  std::optional<OutputStore::OutputChunk> chunk;
  if (is_valid) {
    chunk = outputs_.read(batch, key, offset);
  }
  if (!client.send(chunk ? "ok" : "none") || !chunk) {
    return;
  }
  const uint64_t start_offset = offset;
  bool is_complete = false;
  for (; chunk && !is_complete && !is_aborting_; chunk = outputs_.read(batch, key, offset)) {
    offset += chunk->bytes.size();
    is_complete = chunk->is_last;
    if (chunk->bytes.empty() ? client.is_peer_closed() : !client.send(chunk->bytes)) {
      return;
    }
  }
  // An empty message tells the client that the output is complete. It is also sent if the task
  // ended without writing anything, in which case there is no file and `chunk` is unset.
  if (is_complete || (!chunk && offset == start_offset)) {
    (void)client.send("");
  }
}

}  // namespace quorate::worker
