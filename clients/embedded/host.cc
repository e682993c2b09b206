// SPDX-License-Identifier: Apache-2.0
#include "clients/embedded/host.h"

#include "os/loop.h"

namespace quorate {

Host::Host(server::Config config, Sink sink)
    : config_(std::move(config)),
      log_(
          clock_, config_.log_level, sink ? std::move(sink) : [](std::string_view) {}) {}

Result<std::shared_ptr<Host>> Host::start(server::Config config, Sink sink, bool http) {
  std::shared_ptr<Host> host(new Host(std::move(config), std::move(sink)));
  std::promise<Status> promise;
  std::future<Status> opened = promise.get_future();
  host->thread_ = std::thread([raw = host.get(), http, promise = std::move(promise)]() mutable {
    raw->run(http, std::move(promise));
  });
  RETURN_IF_ERROR(opened.get());
  return host;
}

// Everything of the node is made, used and destroyed on the one thread.
void Host::run(bool http, std::promise<Status> opened) {
  os::ignore_broken_pipes();
  server::Assembly::Options options;
  options.http = http;
  options.shared_cache = &line_lock_;
  Result<std::unique_ptr<server::Assembly>> made = server::Assembly::open(config_, log_, options);
  if (!made.ok()) {
    opened.set_value(made.status());
    return;
  }
  LocalWatches watches((*made)->kv(), (*made)->loop());
  watches_ = &watches;
  assembly_ = made->get();
  opened.set_value(Status::success());
  assembly_->run();
}

Host::~Host() {
  if (assembly_ != nullptr) {
    post([assembly = assembly_] { assembly->stop(); });
  }
  thread_.join();
}

}  // namespace quorate
