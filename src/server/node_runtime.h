// SPDX-License-Identifier: Apache-2.0
// NodeRuntime: one running node with all of its parts, created from a Config. It is the only place
// that knows concrete types; the server command, the embedded library and the benches start here.
//
//   loop -> disk, net -> node (with the machines of all services) -> services' apis -> HTTP, RESP
//
// The parts are created from left to right, and destroyed in reverse order. open() blocks while the
// data directory is recovered. Thread rule: everything runs on the thread that calls run(), except
// loop().post(), loop().stop() and loop().try_run_inline().
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <string>

#include "base/function.h"
#include "base/metrics.h"
#include "base/status.h"
#include "http/router.h"
#include "http/server.h"
#include "kv/client/api.h"
#include "kv/client/keyspaces.h"
#include "listener/io_threads.h"
#include "login/budget.h"
#include "node/node.h"
#include "node/placement.h"
#include "node/storage/spill_files.h"
#include "os/clock.h"
#include "os/disk.h"
#include "os/file.h"
#include "os/loop.h"
#include "os/net.h"
#include "os/process.h"
#include "resp/client/large_replies.h"
#include "resp/frontend.h"
#include "rpc/compressing_net.h"
#include "server/access/certificate_watch.h"
#include "server/config/config.h"
#include "server/config/descriptor_budget.h"
#include "server/logger.h"
#include "server/monitors/cluster_event_logger.h"
#include "server/monitors/subscription_monitor.h"
#include "server/services/default_keyspace_binder.h"
#include "server/services/services.h"
#include "state/registry.h"

namespace quorate::server {

class AuditLog;
class Backups;
class Console;
class Provisioner;
class DiskMonitor;
class LongCommandMonitor;
class SkipVoting;
class MemoryMonitor;
class SpillMonitor;
class PrincipalAdmin;
class NodeAdmin;
class CacheServiceHost;
class NodeAuthenticator;
class PasswordHashWorker;
class RespTopology;

[[nodiscard]] node::Options node_options(const Config& config);

class NodeRuntime {
 public:
  struct Options {
    bool http = true;  // an embedded node may run without HTTP
    bool resp = true;
    // Controls what happens when the node fails or is removed from the cluster. If true, run()
    // returns. If false, the node keeps running and reports why it is not ready.
    bool stops_on_failure = false;
    // True if the process runs only this node. The node may then use all file descriptors.
    bool owns_process = false;
    os::Loop::InstallReactor install_reactor = nullptr;  // see os::Loop::Options
    // The lock for the node's cache if other threads read that cache, and null otherwise.
    coherence::CacheMutex* cache_mutex = nullptr;
  };

  // `log` must outlive the NodeRuntime.
  [[nodiscard]] static Result<std::unique_ptr<NodeRuntime>> open(const Config& config,
                                                                 const Logger& log,
                                                                 const Options& options);
  ~NodeRuntime();
  NodeRuntime(const NodeRuntime&) = delete;
  NodeRuntime& operator=(const NodeRuntime&) = delete;

  // Runs the event loop until stop() has finished or loop().stop() is called. See also
  // Options::stops_on_failure.
  void run() { loop_->run(); }
  enum class PeerShutdown { kKeepRunning, kAlsoStopping };
  // Shuts down gracefully: transfers leaderships (unless the other nodes stop too), finishes
  // requests in progress, and then ends run(). That takes at most Config::stop_timeout. Before it,
  // Redis clients that have asked for notice get Config::resp_drain_time and 3 s more to move to
  // other nodes. A second call stops at once.
  void stop(PeerShutdown peer_shutdown = PeerShutdown::kKeepRunning);
  // Reloads the TLS certificate, its key and the CA certificate, and logs the result. If loading
  // fails, the previous certificates and key stay in use. Open connections are not affected. The
  // node also reloads these files automatically when they change.
  void reload_certificates();

  [[nodiscard]] os::Loop& loop() { return *loop_; }
  [[nodiscard]] node::Node& node() { return *node_; }
  // Returns the disk error after which the process must exit, or success if there is none.
  [[nodiscard]] const Status& failure() const {
    if (!node_->failure().ok()) {
      return node_->failure();
    }
    return spill_->read_error();
  }
  [[nodiscard]] Metrics& metrics() { return metrics_; }
  [[nodiscard]] kv::Api& kv() { return *kv_; }
  [[nodiscard]] kv::Keyspaces& keyspaces() { return *keyspaces_; }
  [[nodiscard]] Services& services() { return *services_; }
  // Returns the node's in-memory cache. If Options::cache_mutex is set, any thread may call
  // try_read_cached() on it.
  [[nodiscard]] coherence::NodeCacheApi& local_cache() { return node_->cache(); }
  [[nodiscard]] NodeAdmin& admin() { return *admin_; }
  [[nodiscard]] const Config& config() const { return config_; }
  // These return the ports on which the node listens. If the configuration specifies port 0, the
  // system chooses them.
  [[nodiscard]] uint16_t http_port() const { return http_port_; }
  [[nodiscard]] uint16_t resp_port() const { return resp_port_; }

 private:
  NodeRuntime(const Config& config, const Logger& log, const Options& options);

  [[nodiscard]] Status reserve_descriptors();
  [[nodiscard]] Status open_net();
  [[nodiscard]] bool is_in_other_zone(NodeId peer) const;
  [[nodiscard]] Status prepare_crash_guard(node::Options& options);
  void open_spill_files();
  void register_machines();
  void open_monitors();
  void open_console();
  [[nodiscard]] Status open_loop();
  [[nodiscard]] Status open_node();
  [[nodiscard]] Status check_cluster_id(uint64_t cluster) const;
  [[nodiscard]] Status open_access();
  [[nodiscard]] UniqueFunction<void(UniqueFunction<void()>)> end_of_iteration_scheduler();
  [[nodiscard]] Status open_http();
  void sync_audit();
  [[nodiscard]] Status open_resp();
  [[nodiscard]] Status open_sentinel();
  [[nodiscard]] resp::Frontend::Options frontend_options();
  [[nodiscard]] listener::ListenOptions listen_options(std::string_view port_name,
                                                       const Address& address);
  [[nodiscard]] std::string resp_address() const;
  [[nodiscard]] Status load_certificates();
  void poll_health();
  void log_readiness(bool ready, const std::string& reason);
  void log_refused_connections(Instant now);
  void log_dropped_connections(Instant now);
  void poll_memory(Instant now);
  void log_lost_writes();
  void report_emptied_keyspaces();
  void record_deletion(const Caller* caller, std::string_view peer,
                       const listener::Deletion& deletion);
  [[nodiscard]] std::string undo_advice(const listener::Deletion& deletion);
  void check_root_token();
  void move_clients(const resp::Frontend::Moving& moving, Instant deadline);
  void stop_serving();
  [[nodiscard]] bool may_wait_for_handover();
  void hand_over(Instant backed_writes_until);
  void keep_transferring_leadership();
  void finish_stop(int peer_checks);
  void end_loop();
  void drain_frontends(UniqueFunction<void()> done);
  // True if this node leads a group in which another node could take over the leadership.
  [[nodiscard]] bool can_transfer_leadership() const;

  const Config config_;
  const Options options_;
  const Logger& log_;
  CertificateWatch certificate_watch_{
      std::vector{config_.tls_authority, config_.tls_certificate, config_.tls_key}};
  DescriptorBudget descriptor_budget_;
  os::Clock clock_;
  Metrics metrics_;
  // Callbacks that are still queued in the loop release their replies when it is destroyed.
  std::unique_ptr<resp::LargeReplies> large_replies_;
  std::unique_ptr<os::Loop> loop_;
  std::unique_ptr<listener::IoThreads> io_threads_;
  std::unique_ptr<os::Disk> disk_;
  std::unique_ptr<os::Net> net_;
  std::unique_ptr<rpc::CompressingNet> compressing_net_;  // wraps net_ with compression
  std::unique_ptr<node::SpillFiles> spill_;
  state::Registry registry_;
  std::unique_ptr<os::MappedFile> crash_file_;
  std::unique_ptr<node::Node> node_;
  std::unique_ptr<SpillMonitor> spill_monitor_;
  std::unique_ptr<MemoryMonitor> memory_monitor_;
  std::unique_ptr<DiskMonitor> disk_monitor_;
  std::unique_ptr<LongCommandMonitor> long_commands_;
  std::unique_ptr<SkipVoting> skip_voting_;
  std::unique_ptr<node::PlacementDriver> placement_;
  std::unique_ptr<Backups> backups_;
  std::unique_ptr<Services> services_;
  std::unique_ptr<CacheServiceHost> caches_;
  std::unique_ptr<NodeAdmin> admin_;
  std::unique_ptr<Console> console_;
  std::unique_ptr<PasswordHashWorker> password_hasher_;
  // Null if access control is off; `authenticator_` is then null too.
  std::unique_ptr<AuditLog> audit_;
  // This is not the disk's own thread, on which a sync would wait for whole snapshots.
  std::unique_ptr<os::BackgroundThread> audit_thread_;
  bool is_syncing_audit_ = false;
  std::unique_ptr<NodeAuthenticator> authenticator_;
  std::unique_ptr<PrincipalAdmin> principal_admin_;
  std::unique_ptr<kv::Api> kv_;
  std::unique_ptr<DefaultKeyspaceBinder> keyspace_binder_;  // tells kv_ which groups store the keys
  std::unique_ptr<kv::Keyspaces> keyspaces_;
  std::unique_ptr<SubscriptionMonitor> subscription_monitor_;
  std::shared_ptr<listener::TlsServerContext> tls_;          // for clients; null without TLS
  std::map<std::string_view, login::Budget> login_budgets_;  // by the name of the client port
  http::Router router_;
  std::unique_ptr<http::Server> http_;
  uint16_t http_port_ = 0;
  std::unique_ptr<RespTopology> resp_topology_;
  std::unique_ptr<resp::Frontend> resp_;
  uint16_t resp_port_ = 0;
  std::unique_ptr<resp::Frontend> sentinel_;  // null without a Sentinel port
  std::unique_ptr<Provisioner> provisioner_;
  ClusterEventLogger event_logger_{log_};
  bool ready_ = false;                  // the readiness that was last logged
  std::string unready_reason_ = "new";  // the reason for being unready; empty if ready
  Instant unready_reason_since_;
  bool is_readiness_logged_ = false;
  Instant next_lag_update_;  // next update of the replication lag
  uint64_t refusals_logged_ = 0;
  uint64_t lost_writes_logged_ = 0;
  uint64_t diverged_logged_ = 0;  // diverged replicas already logged
  Instant next_refusal_log_at_;   // earliest time to log refused links again
  Instant next_drop_log_at_;      // earliest time to log dropped connections again
  std::string root_token_hash_;
  std::string last_deletion_;  // the title of its event
  Instant next_equal_deletion_at_;
  bool stopping_ = false;
  bool transfers_leadership_ = false;
  size_t fewest_unsaved_ = SIZE_MAX;  // the lowest number of write-back values during the stop
  Instant handover_deadline_;
};

}  // namespace quorate::server
