// SPDX-License-Identifier: Apache-2.0
#include "server/node_runtime.h"

#include <unistd.h>

#include <algorithm>
#include <cctype>
#include <cstdlib>
#include <fstream>
#include <iterator>
#include <string>

#include "base/format.h"
#include "base/hash.h"
#include "base/prng.h"
#include "base/text.h"
#include "compat/compat.h"
#include "http/admin.h"
#include "http/bind_access.h"
#include "http/bind_console.h"
#include "http/docs_page.h"
#include "kv/frontend/describe.h"
#include "kv/frontend/http.h"
#include "resp/client/pipeline.h"
#include "resp/commands/families.h"
#include "server/access/audit.h"
#include "server/access/node_authenticator.h"
#include "server/access/principal_admin.h"
#include "server/access/secrets.h"
#include "server/access/startup_files.h"
#include "server/admin.h"
#include "server/backup/backups.h"
#include "server/config/processes.h"
#include "server/config/provisioning_spec.h"
#include "server/console/console.h"
#include "server/halted_commands.h"
#include "server/monitors/disk_monitor.h"
#include "server/monitors/long_command_monitor.h"
#include "server/monitors/memory_monitor.h"
#include "server/monitors/set_metric.h"
#include "server/services/all_frontends.h"
#include "server/services/all_services.h"
#include "server/services/cache_service_host.h"
#include "server/services/kv_work.h"
#include "server/services/resp_topology.h"
#include "server/skip_voting.h"
#include "server/version.h"
#include "service/cache/kv_rule.h"

namespace quorate::server {
namespace {

// Returns a number that identifies the starting point of the monotonic clock, or 0 if that is
// unknown. Processes with the same number can compare their monotonic times. The number changes at
// a reboot. It also depends on the clock offsets of the Linux time namespace, because a container's
// monotonic clock may be shifted from the host's.
uint64_t monotonic_clock_id() {
  std::ifstream boot_id_file("/proc/sys/kernel/random/boot_id");
  std::ifstream offsets("/proc/self/timens_offsets");
  std::string text(std::istreambuf_iterator<char>(boot_id_file), {});
  if (text.empty()) {
    return 0;
  }
  text.append(std::istreambuf_iterator<char>(offsets), {});
  return hash64(text);
}

constexpr Duration kHealthPollInterval = Duration::millis(50);
constexpr Duration kLagUpdateInterval = Duration::seconds(1);
constexpr Duration kUnreadyLogDelay = Duration::seconds(3);
constexpr Duration kProgressInterval = Duration::seconds(2);
constexpr Duration kRefusalLogInterval = Duration::seconds(30);
constexpr Duration kDropLogInterval = Duration::seconds(10);
constexpr Duration kAuditSyncInterval = Duration::seconds(1);
// How long a shutdown waits for other nodes to take over this node's leaderships, and for progress
// in saving write-back values. The rest of stop_timeout is left for requests in progress.
constexpr Duration kLeaderHandoverTimeout = Duration::seconds(3);
// How long a stopping node accepts writes to backed keyspaces, if it has not lost their groups.
constexpr Duration kBackedWritesTime = Duration::seconds(2);
// A stopping node asks more than once whether a peer is saving, whose signal may come a bit later.
constexpr int kSavingPeerChecks = 2;
constexpr Duration kSavingPeerCheckInterval = Duration::millis(100);
// How long clients have after the message MOVING. With the default drain time and stop_timeout, a
// stop takes at most 18 s, and the systemd unit allows 20 s.
constexpr Duration kMovingTime = Duration::seconds(3);
constexpr Duration kMovingPollInterval = Duration::millis(100);
constexpr Duration kStopPollInterval = Duration::millis(20);
// A deletion that is repeated within this time has one event, so that a loop cannot displace
// others. The drop of a keyspace always has its own.
constexpr Duration kEqualDeletionInterval = Duration::seconds(10);

// Quotes a client's text for a command that an operator will paste into a shell. Returns nullopt if
// the log or a terminal would escape it, or if it is too long for an event.
std::optional<std::string> as_shell_word(std::string_view text) {
  const auto is_escaped = [](unsigned char c) {
    return c < ' ' || c == 0x7f || c == '\'' || c == '"' || c == '\\';
  };
  // These are the C1 controls, and the blocks of UTF-8 that have the controls for text direction.
  const auto begins_control = [](unsigned char first, unsigned char second) {
    return (first == 0xc2 && second < 0xa0) || (first == 0xe2 && second <= 0x81);
  };
  if (text.size() > limits::kNameBytesMax || text.starts_with("--") || !is_utf8(text) ||
      std::ranges::any_of(text, is_escaped) ||
      std::ranges::adjacent_find(text, begins_control) != text.end()) {
    return std::nullopt;
  }
  const bool is_bare = !text.empty() && std::ranges::all_of(text, [](unsigned char c) {
    return std::isalnum(c) != 0 || std::string_view("-_.:/").contains(static_cast<char>(c));
  });
  return is_bare ? std::string(text) : str_format("'{}'", text);
}

wal::SyncPolicy sync_policy(const std::string& word) {
  if (word == "interval") {
    return wal::SyncPolicy::kInterval;
  }
  if (word == "never") {
    return wal::SyncPolicy::kNever;
  }
  return wal::SyncPolicy::kAlways;
}

// Returns the address at which others connect to this node: the configured advertise address
// (`advertise_address`) if there is one, and otherwise the address on which the node listens.
std::string advertised_address(const std::optional<Address>& advertise_address,
                               const Address& listen, uint16_t port) {
  if (advertise_address) {
    return advertise_address->text();
  }
  return Address{listen.host, port}.text();
}

Result<std::unique_ptr<os::Disk>> open_data_directory(const Config& config, os::Loop& loop) {
  os::Disk::Options options;
  options.engine = config.disk_engine == "plain" ? os::Disk::EngineKind::kBlocking
                                                 : os::Disk::EngineKind::kUring;
  return os::Disk::open(loop, config.data, options);
}

// The certificate that the listeners present to clients, and the CA that must have signed client
// certificates if those are required.
listener::TlsFiles client_tls(const Config& config) {
  const bool required = config.tls_clients == "required";
  return {config.tls_certificate, config.tls_key, required ? config.tls_authority : ""};
}

// Returns the memory limits for the state of one process. The processes of a machine together get
// half of the available memory by default, and at most three quarters. The rest is for
// fragmentation, snapshots, the log's cache and connections.
MemoryMonitor::Limits memory_limits(const Config& config) {
  const uint64_t available = os::memory_for_process();
  const uint64_t configured = config.state_memory_max > 0 ? config.state_memory_max : available / 2;
  return {.configured = configured / config.processes,
          .upper_bound = available / 4 * 3 / config.processes};
}

// Before a single node creates a new cluster, it waits this long for peers to connect, in case it
// belongs to an existing cluster and has lost its data directory. Such peers try to reconnect at
// least every second, and an attempt may take another second.
constexpr Duration kSingleNodeBootstrapDelay = Duration::millis(2'500);

std::vector<node::PeerAddresses> initial_nodes(const Config& config) {
  std::vector<node::PeerAddresses> peers;
  for (const ClusterNode& node : config.cluster_nodes) {
    peers.push_back({NodeId(node.id), node.raft.text(), node.http ? node.http->text() : "", ""});
  }
  if (peers.empty() && config.cluster_join.empty()) {
    peers.push_back({NodeId(config.node), config.raft_advertise.value_or(config.raft_listen).text(),
                     config.http_advertise.value_or(config.http_listen).text(), ""});
  }
  return peers;
}

bool has_write_back(const meta::State* catalogue) {
  const auto is_delayed = [](const meta::CatalogObject& region) {
    const auto settings = service::cache::decode_settings(region.options);
    return settings.ok() && settings->write_back_delay != Duration();
  };
  return catalogue != nullptr &&
         std::ranges::any_of(catalogue->objects(state::ServiceId::kCache), is_delayed);
}

node::PlacementOptions placement_options(const Config& config) {
  node::PlacementOptions placement;
  placement.location = {config.zone, config.host};
  if (config.cluster_replication == 0) {
    placement.initial_size =
        std::max(config.cluster_initial_size, static_cast<uint32_t>(config.cluster_nodes.size()));
  }
  placement.evict_after = config.cluster_replace_after;
  return placement;
}

// Returns a callback that logs the beginning of each phase of the node's startup, and then the
// phase's progress every few seconds.
node::Options::Progress progress_logger(const Logger& log, const env::Clock& clock) {
  return [&log, &clock, last_step = std::string_view(), next_at = Instant()](
             std::string_view step, uint64_t done, uint64_t total) mutable {
    if (std::exchange(last_step, step) != step || clock.now() >= next_at) {
      next_at = clock.now() + kProgressInterval;
      log.info("loading", {{"step", step}, {"percent", done * 100 / std::max<uint64_t>(total, 1)}});
    }
  };
}

void log_recovery_notes(node::Node& node, const Logger& log) {
  for (const std::string& note : node.storage().startup_messages()) {
    log.warning("recovery", {{"note", note}});
  }
  for (const auto& [command, is_confirmed] : node.replicas().skipped_commands()) {
    const node::Group* const group = node.group(command.group);
    if (!is_confirmed && group != nullptr && group->applied() < command.index) {
      log.warning(
          "recovery",
          {{"note",
            str_format(
                "a skip file will halt its group at command {} until all replicas agree to skip it",
                command.text())}});
    }
  }
}

// Looks at the catalogue directly, so that the polling does not count as a read.
bool default_has_local_reads(const meta::State* meta_state) {
  const std::optional<meta::CatalogObject> object =
      meta_state == nullptr
          ? std::nullopt
          : meta_state->object(state::ServiceId::kKv, std::string(kv::kDefaultKeyspace));
  if (!object.has_value()) {
    return false;
  }
  const Result<kv::KeyspaceSettings> settings = kv::decode_settings(object->options);
  return settings.ok() && settings->has_local_reads;
}

// Returns the value of the setting storage.engine that selects this kind.
std::string_view engine_name(os::Disk::EngineKind kind) {
  return kind == os::Disk::EngineKind::kBlocking ? "plain" : "uring";
}

}  // namespace

node::Options node_options(const Config& config) {
  node::Options options;
  options.id = NodeId(config.node);
  options.initial_members = initial_nodes(config);
  // A single node waits for peers before it creates a cluster, because it may be a member of an
  // existing cluster that has lost its disk. A node on a loopback address does not wait: it is part
  // of a local experiment, in which all data directories are usually deleted together.
  if (!config.raft_advertise.value_or(config.raft_listen).is_loopback()) {
    options.single_node_bootstrap_delay = kSingleNodeBootstrapDelay;
  }
  options.cluster_id = config.cluster_id;
  options.groups = config.cluster_groups;
  options.partitions = std::min(config.cluster_partitions, config.cluster_groups);
  if (config.cluster_replication != 0) {
    options.replication_factor = config.cluster_replication;
  }
  options.raft.election_timeout_min = config.election_timeout_min;
  options.raft.election_timeout_max = config.election_timeout_max;
  options.raft.heartbeat_interval = config.heartbeat_interval;
  options.raft.lease = config.lease;
  options.raft.lease_reads = config.lease_reads;
  if (config.minority_reads) {
    options.minority_read_service = state::ServiceId::kKv;
  }
  options.raft.quiet_after = config.quiet_after;
  options.wal.sync = sync_policy(config.sync);
  options.wal.sync_interval = config.sync_interval;
  options.wal.segment_bytes = config.segment_bytes;
  options.snapshot_log_bytes = config.snapshot_log_bytes;
  options.snapshot_log_percent = config.snapshot_state_percent;
  options.cache.rules.add(state::ServiceId::kKv, service::cache::kv_caching_rule());
  options.cost_estimators = kv_cost_estimators();
  options.fairness_key_of = sender_of;
  options.flow_of_query = flow_of_query;
  return options;
}

NodeRuntime::NodeRuntime(const Config& config, const Logger& log, const Options& options)
    : config_(config), options_(options), log_(log) {}

Result<std::unique_ptr<NodeRuntime>> NodeRuntime::open(const Config& config, const Logger& log,
                                                       const Options& options) {
  std::unique_ptr<NodeRuntime> runtime(new NodeRuntime(config, log, options));
  RETURN_IF_ERROR(runtime->reserve_descriptors());
  RETURN_IF_ERROR(runtime->open_loop());
  RETURN_IF_ERROR(runtime->open_node());
  RETURN_IF_ERROR(runtime->open_access());
  if (config.tls()) {
    Result<std::shared_ptr<listener::TlsServerContext>> tls =
        listener::TlsServerContext::load(client_tls(config));
    RETURN_IF_ERROR(tls);
    runtime->tls_ = std::move(*tls);
  }
  if (options.http) {
    RETURN_IF_ERROR(runtime->open_http());
  }
  if (options.resp && config.resp_listen.has_value()) {
    RETURN_IF_ERROR(runtime->open_resp());
    if (config.sentinel_listen.has_value()) {
      RETURN_IF_ERROR(runtime->open_sentinel());
    }
  }
  runtime->poll_health();
  return runtime;
}

NodeRuntime::~NodeRuntime() {
  // The callbacks of pending requests use the frontends, and the frontends use the node. So the
  // connections are closed first, then the node fails their requests, and only then are the
  // frontends and the node destroyed.
  http_.reset();
  for (resp::Frontend* const frontend : {resp_.get(), sentinel_.get()}) {
    if (frontend != nullptr) {
      frontend->close_connections();
    }
  }
  if (node_ != nullptr) {
    node_->shut_down();
  }
  resp_.reset();
  sentinel_.reset();
  if (spill_ != nullptr) {
    spill_->keep_files_on_shutdown();
  }
}

Status NodeRuntime::reserve_descriptors() {
  const DescriptorBudget::ProcessProfile process{.descriptor_limit = os::descriptor_limit(),
                                                 .owns_process = options_.owns_process,
                                                 .has_http = options_.http,
                                                 .has_resp = options_.resp};
  const Result<DescriptorBudget> budget = divide_descriptors(config_, process);
  RETURN_IF_ERROR(budget);
  descriptor_budget_ = *budget;
  if (descriptor_budget_.is_below_configured) {
    log_.warning(
        "descriptors",
        {{"limit", process.descriptor_limit},
         {"for_files", descriptor_budget_.reserved_for_files},
         {"for_peers", descriptor_budget_.reserved_for_peers},
         {"http_connections_max", descriptor_budget_.http_connections_max},
         {"resp_connections_max", descriptor_budget_.resp_connections_max},
         {"message",
          "the connection limits were lowered to fit the limit on file descriptors; if you "
          "need more connections, raise 'ulimit -n' or LimitNOFILE"}});
  }
  return Status::success();
}

Status NodeRuntime::open_net() {
  os::Net::Options net;
  net.self = NodeId(config_.node);
  net.cluster_id = config_.cluster_id;
  net.listen_address = config_.raft_listen.text();
  if (config_.tls()) {
    net.tls = os::TlsFiles{config_.tls_authority, config_.tls_certificate, config_.tls_key};
  }
  Result<std::unique_ptr<os::Net>> opened_net = os::Net::open(*loop_, net);
  RETURN_IF_ERROR(opened_net);
  net_ = std::move(*opened_net);
  compressing_net_ = std::make_unique<rpc::CompressingNet>(
      *net_, [this](NodeId peer) { return config_.raft_compress && is_in_other_zone(peer); });
  return Status::success();
}

bool NodeRuntime::is_in_other_zone(NodeId peer) const {
  const meta::ClusterMap* const map = placement_ == nullptr ? nullptr : placement_->map();
  const meta::Node* const node = map == nullptr ? nullptr : map->node(peer);
  return node != nullptr && node->location.zone != config_.zone;
}

Status NodeRuntime::prepare_crash_guard(node::Options& options) {
  options.name_of_command = name_of_command;
  options.save_command = [this](const node::CommandId& id, const state::BatchCommand& command) {
    const Result<std::string> saved_path = save_command(*disk_, id, command);
    log_.warning("recovery", {{"note", saved_path.ok() ? "saved a command in " + *saved_path
                                                       : "cannot save the command " + id.text()}});
    return saved_path;
  };
  const Result<std::vector<node::SkippedCommand>> skips = read_skip_files(*disk_);
  RETURN_IF_ERROR(skips);
  options.skipped_commands = *skips;
  Result<std::unique_ptr<os::MappedFile>> file =
      os::MappedFile::open(config_.data + "/crashes", sizeof(node::CrashFile));
  // Without this file the node cannot detect a crash loop. Start anyway: the disk may be full, and
  // the operator needs a running node to delete data.
  if (!file.ok()) {
    log_.warning("recovery", {{"note", "crash loop detection is off: " + file.status().message()}});
    // This process cannot advance the completion marks, so a later one must not find them.
    const Status removed = disk_->remove("crashes");
    if (removed.code() != Code::kNotFound) {
      RETURN_IF_ERROR(removed);
    }
    return disk_->sync_directory("");
  }
  crash_file_ = std::move(*file);
  options.crash_file = static_cast<node::CrashFile*>(crash_file_->data());
  options.crash_file->bind_to(crash_file_->identity());
  options.sync_crash_file = [file = crash_file_.get()] { return file->sync(); };
  return Status::success();
}

Status NodeRuntime::open_loop() {
  loop_ =
      std::make_unique<os::Loop>(os::Loop::Options{config_.loop_spin, options_.install_reactor});
  Result<std::unique_ptr<listener::IoThreads>> io_threads =
      listener::IoThreads::start(loop_->context(), config_.io_threads);
  RETURN_IF_ERROR(io_threads);
  io_threads_ = std::move(*io_threads);
  return Status::success();
}

void NodeRuntime::open_spill_files() {
  spill_ = std::make_unique<node::SpillFiles>(*disk_);
  spill_->set_exit_handler([this](const Status& error) {
    log_.error("failed", {{"reason", "the disk failed: " + error.message()}});
    node::CrashLoopGuard::on_disk_failure();
    std::_Exit(EXIT_FAILURE);
  });
  SpillMonitor::prepare(config_, MemoryMonitor::limit_at_start(memory_limits(config_), *disk_),
                        spill_->table_budget());
}

Status NodeRuntime::open_node() {
  const Instant started_at = clock_.now();
  Result<std::unique_ptr<os::Disk>> opened_disk = open_data_directory(config_, *loop_);
  RETURN_IF_ERROR(opened_disk);
  disk_ = std::move(*opened_disk);
  // A directory that this release refuses must stay unchanged, and the next steps write to it.
  RETURN_IF_ERROR(node::load_identity(*disk_));
  RETURN_IF_ERROR(open_net());

  open_spill_files();
  register_machines();
  node::Options options = node_options(config_);
  options.seed = mix64(static_cast<uint64_t>(clock_.wall().micros()) ^ config_.node);
  options.boot_id = monotonic_clock_id();
  options.program_version = kVersion;
  options.awaits_log_readers = true;
  options.cache.mutex = options_.cache_mutex;
  options.volatile_rules = kv::make_volatile_rules(large_replies_.get());
  options.on_progress = progress_logger(log_, clock_);
  options.make_room =
      std::bind_front(&state::TableSpillBudget::make_room_for_loading, &spill_->table_budget());
  RETURN_IF_ERROR(prepare_crash_guard(options));
  Result<std::unique_ptr<node::Node>> opened_node =
      node::Node::open({clock_, *loop_, *disk_, *compressing_net_, registry_}, options);
  RETURN_IF_ERROR(opened_node);
  node_ = std::move(*opened_node);
  RETURN_IF_ERROR(check_cluster_id(node_->identity().cluster_id));
  net_->set_cluster_id(node_->identity().cluster_id);
  log_recovery_notes(*node_, log_);
  node::PlacementOptions placement = placement_options(config_);
  placement.advertised_addresses = {
      advertised_address(config_.raft_advertise, config_.raft_listen, net_->port()),
      advertised_address(config_.http_advertise, config_.http_listen, config_.http_listen.port),
      config_.resp_listen ? resp_address() : ""};
  placement_ = std::make_unique<node::PlacementDriver>(*node_, clock_, *loop_, placement);
  kv_ = std::make_unique<kv::Api>(*node_);
  keyspace_binder_ = std::make_unique<DefaultKeyspaceBinder>(*node_, *kv_);
  open_monitors();
  skip_voting_ = std::make_unique<SkipVoting>(*node_, *disk_);
  backups_ = std::make_unique<Backups>(Backups::Dependencies{*node_, *kv_, *placement_, log_});
  placement_->set_log_keeper_lookup(std::bind_front(&Backups::find_log_keepers, backups_.get()));
  keyspaces_ = std::make_unique<kv::Keyspaces>(*kv_, *node_);
  services_ = std::make_unique<Services>(*node_, node_->clock(), *loop_);
  admin_ = std::make_unique<NodeAdmin>(NodeAdmin::Dependencies{
      config_, clock_, *loop_, *disk_, *net_, *compressing_net_, *node_, *placement_, *services_,
      metrics_, *long_commands_, *backups_, *io_threads_});
  caches_ =
      std::make_unique<CacheServiceHost>(services_->api_of<service::cache::Verbs>(), *node_,
                                         RedisLink::Environment{loop_->context(), *loop_, clock_},
                                         [this] { return live_peers(admin_->status()); });
  caches_->serve_local_reads(*kv_, *keyspaces_);
  open_console();
  admin_->set_metrics_view(console_->view());
  log_.info("open", {{"node", config_.node},
                     {"data", config_.data},
                     {"engine", engine_name(disk_->engine())},
                     {"raft", Address{config_.raft_listen.host, net_->port()}.text()},
                     {"groups", node_->groups()},
                     {"replicas", node_->group_ids().size()},
                     {"took_ms", (clock_.now() - started_at).millis()}});
  return Status::success();
}

void NodeRuntime::open_monitors() {
  spill_monitor_ = std::make_unique<SpillMonitor>(
      SpillMonitor::Dependencies{config_, *node_, spill_->table_budget(), metrics_, log_});
  memory_monitor_ = std::make_unique<MemoryMonitor>(
      MemoryMonitor::Dependencies{*node_, *disk_, *kv_, *spill_monitor_, metrics_, log_},
      memory_limits(config_));
  disk_monitor_ = std::make_unique<DiskMonitor>(
      DiskMonitor::Dependencies{config_, *node_, spill_->table_budget().blocks, metrics_, log_});
  long_commands_ = std::make_unique<LongCommandMonitor>(*node_, log_);
  subscription_monitor_ = std::make_unique<SubscriptionMonitor>(*node_, *net_, *kv_);
}

// Checks the configured cluster id against `cluster`, the id in the data directory. The default id
// is always accepted, because a node that has joined a cluster need not have that cluster's id in
// its configuration.
Status NodeRuntime::check_cluster_id(uint64_t cluster) const {
  if (config_.cluster_id == cluster || config_.cluster_id == Config().cluster_id) {
    return Status::success();
  }
  return Status(Code::kInvalidArgument,
                str_format("the data directory belongs to cluster {}, not to cluster {}", cluster,
                           config_.cluster_id));
}

Status NodeRuntime::open_access() {
  password_hasher_ = std::make_unique<PasswordHashWorker>(*loop_);
  if (config_.access_control) {
    const Result<std::string> token = read_root_token(config_.access_root_token_file);
    RETURN_IF_ERROR(token);
    root_token_hash_ = hash_token(*token);
    Result<std::unique_ptr<AuditLog>> audit =
        AuditLog::open(clock_, config_.data, config_.node, config_.audit_log_max);
    RETURN_IF_ERROR(audit);
    audit_ = std::move(*audit);
    audit_thread_ = std::make_unique<os::BackgroundThread>(*loop_);
    authenticator_ = std::make_unique<NodeAuthenticator>(
        NodeAuthenticator::Dependencies{node_->clock(), *node_, *placement_, *password_hasher_,
                                        *audit_},
        *token);
    audit_->record({.caller = "", .peer = "", .action = "start", .outcome = kVersion});
    sync_audit();
  }
  principal_admin_ = std::make_unique<PrincipalAdmin>(PrincipalAdmin::Dependencies{
      node_->clock(), *placement_, *node_, *password_hasher_, audit_.get()});
  Result<ProvisioningSpec> declarations = read_provisioning_spec(config_);
  RETURN_IF_ERROR(declarations);
  provisioner_ = std::make_unique<Provisioner>(
      Provisioner::Dependencies{*kv_, *keyspaces_, *placement_, *principal_admin_,
                                *password_hasher_, authenticator_.get(), log_},
      std::move(*declarations));
  return Status::success();
}

void NodeRuntime::sync_audit() {
  audit_->log_counts();
  if (!std::exchange(is_syncing_audit_, true)) {
    audit_thread_->run(audit_->begin_sync(), [this](const Status& status) {
      is_syncing_audit_ = false;
      audit_->end_sync(status);
      if (audit_->failed()) {
        log_.error("audit", {{"problem", "the audit log cannot be written"}});
      }
    });
  }
  set_gauge(metrics_, "quorate_audit_log_bytes", "Size of the files of the audit log.",
            audit_->bytes());
  loop_->start(clock_.now() + kAuditSyncInterval, [this] { sync_audit(); });
}

// Returns the function with which a frontend defers its responses to the end of the event loop's
// iteration. They are then sent together with the messages to other nodes: after the disk writes
// are submitted, and before the loop waits for those writes.
UniqueFunction<void(UniqueFunction<void()>)> NodeRuntime::end_of_iteration_scheduler() {
  return [this](UniqueFunction<void()> callback) {
    loop_->defer(os::Loop::Phase::kSend, std::move(callback));
  };
}

listener::ListenOptions NodeRuntime::listen_options(std::string_view port_name,
                                                    const Address& address) {
  listener::ListenOptions listen;
  listen.address = address.host;
  listen.port = address.port;
  listen.tls = tls_;
  listen.reuse_port = config_.processes > 1;
  listen.login_budget =
      &login_budgets_.try_emplace(port_name, clock_, *loop_, login::Budget::Options())
           .first->second;
  listen.io_threads = io_threads_.get();
  return listen;
}

Status NodeRuntime::open_http() {
  http::bind_kv({*kv_, *keyspaces_, node_->clock(), *loop_, long_commands_->http_batches()},
                router_);
  http::bind_keyspaces(*keyspaces_, *kv_, router_);
  server::bind_services({services_->apis(), node_->clock(), *loop_}, router_);
  http::bind_cluster(*admin_, router_);
  compat::bind_compat({services_->apis(), node_->clock(), *loop_}, *kv_, *admin_, router_);
  bind_backups(*backups_, router_);
  http::bind_access(*principal_admin_, router_);
  console_->bind(router_);
  http::bind_console(router_, config_.http_page);
  http::bind_docs(router_, kVersion);
  http::ServerOptions options;
  options.connections_max = descriptor_budget_.http_connections_max;
  if (config_.http_idle_timeout > Duration()) {
    options.idle_timeout = config_.http_idle_timeout;
  } else {
    options.idle_timeout = Duration::seconds(10LL * 366 * 86'400);  // in effect, never
  }
  options.authenticator = authenticator_.get();
  options.on_deletion = std::bind_front(&NodeRuntime::record_deletion, this);
  options.cluster_identity = [this] { return admin_->cluster_id(); };
  options.on_timeout = [this](GroupId group, Instant started_at, const http::RouteDoc& route,
                              const Caller* caller) {
    const auto has_path_prefix = [&](std::string_view path) {
      return route.pattern.starts_with(path);
    };
    resp::RequestKind request_kind = resp::RequestKind::kService;
    if (has_path_prefix("/v1/kv") || has_path_prefix("/v1/keyspaces")) {
      request_kind = resp::RequestKind::kKeys;
    } else if (has_path_prefix("/v1/caches")) {
      request_kind = resp::RequestKind::kCache;
    }
    node_->dispatcher().report_timeout(
        group,
        {started_at,
         !has_path_prefix("/v1/") || !resp::is_timeout_caused_by_cluster(caller, request_kind),
         user_hash_of(caller)});
  };
  // Validate the Host header to prevent DNS rebinding. That is unnecessary with authentication or
  // TLS, since either one already stops the attack.
  if (authenticator_ == nullptr && !config_.tls()) {
    options.host_allowlist.emplace(allowed_host_names(config_));
  }
  http_ = std::make_unique<http::Server>(loop_->context(), clock_, router_, options, &metrics_);
  http_->set_defer_function(end_of_iteration_scheduler());
  const Result<uint16_t> port = http_->listen(listen_options("http", config_.http_listen));
  RETURN_IF_ERROR(port);
  http_port_ = *port;
  log_.info("listen", {{"protocol", config_.tls() ? "https" : "http"},
                       {"address", Address{config_.http_listen.host, http_port_}.text()}});
  return Status::success();
}

// REQUIRES: this node serves Redis clients.
std::string NodeRuntime::resp_address() const {
  ASSERT(config_.resp_listen.has_value());
  return advertised_address(config_.resp_advertise, *config_.resp_listen,
                            config_.resp_listen->port);
}

void NodeRuntime::open_console() {
  console_ = std::make_unique<Console>(
      NodeMetricsSampler::Dependencies{clock_, *disk_, *net_, *node_, admin_->lag(),
                                       *long_commands_, metrics_, kVersion},
      *loop_, *admin_, services_->apis());
  console_->set_handler(kReplyPieceRequestTag, [this](std::string_view request) {
    return large_replies_->read_chunk(request.substr(1));
  });
  console_->set_handler(kBackupRequestTag,
                        std::bind_front(&Backups::handle_peer_request, backups_.get()));
  console_->set_handler(kSkipVoteRequestTag,
                        std::bind_front(&SkipVoting::handle_peer_request, skip_voting_.get()));
  console_->set_handler(kLeadersRequestTag,
                        [this](auto) { return admin_->outages().handle_peer_request(); });
}

// A node without a Redis port also needs a store for large replies, because it may lead a
// partition.
void NodeRuntime::register_machines() {
  const auto ask_peer = [this](NodeId peer, std::string_view request,
                               UniqueFunction<void(std::string_view)> done) {
    node_->dispatcher().query_node(
        peer, std::string(1, static_cast<char>(kReplyPieceRequestTag)).append(request),
        resp::LargeReplies::kIdleTimeout,
        [done = std::move(done)](const Status&, std::string_view response) mutable {
          done(response);
        });
  };
  const uint64_t seed = static_cast<uint64_t>(clock_.wall().micros()) ^ mix64(config_.node);
  large_replies_ = std::make_unique<resp::LargeReplies>(clock_, *loop_, seed, ask_peer);
  register_all_machines(registry_, spill_.get(), large_replies_.get());
}

// Returns the options that the Redis port and the Sentinel port share.
resp::Frontend::Options NodeRuntime::frontend_options() {
  resp::Frontend::Options options;
  // The processes of a machine share one port, so give each its own range of client ids. Otherwise
  // CLIENT KILL with an id from one process could hit a client of another.
  options.server.id_base = config_.processes > 1 ? resp::kIdsPerNode * config_.node : 0;
  options.server.connections_max = descriptor_budget_.resp_connections_max;
  options.server.idle_timeout = config_.resp_idle_timeout;
  options.server.defer_to_iteration_end = end_of_iteration_scheduler();
  options.version = kVersion;
  options.syncs_writes = sync_policy(config_.sync) == wal::SyncPolicy::kAlways;
  options.process_id = static_cast<uint64_t>(getpid());
  options.leader_uptime = [this](GroupId group) { return admin_->leader_uptime(group); };
  options.process_stats = [this, system_bytes = os::memory_for_process()] {
    const os::ProcessUsage usage = os::process_usage();
    return resp::ProcessStats{.resident_bytes = usage.resident_bytes,
                              .user_cpu_time = usage.user_time,
                              .system_cpu_time = usage.system_time,
                              .state_bytes = memory_monitor_->used_bytes(),
                              .state_bytes_max = memory_monitor_->bytes_max(),
                              .evicted_keys = memory_monitor_->evicted_keys(),
                              .expired_keys = memory_monitor_->expired_keys(),
                              .lazyfree_pending_keys = memory_monitor_->flushed_keys(),
                              .state_bytes_peak = memory_monitor_->used_bytes_peak(),
                              .system_memory_bytes = system_bytes,
                              .fences = memory_monitor_->fences().count,
                              .fence_bytes = memory_monitor_->fences().bytes,
                              .spilled_bytes = spill_monitor_->spilled_bytes(),
                              .spilled_bytes_max = spill_monitor_->spilled_bytes_max(),
                              .spill_file_bytes = spill_monitor_->file_bytes(),
                              .cold_reads = spill_monitor_->cold_reads()};
  };
  options.authenticator = authenticator_.get();
  return options;
}

Status NodeRuntime::open_resp() {
  resp::Frontend::Options options = frontend_options();
  options.large_replies = large_replies_.get();
  options.is_always_cluster = config_.resp_cluster;
  options.put_user = [this](const std::string& name, const std::string& password,
                            const PrincipalAdmin::Grants& grants,
                            UniqueFunction<void(Status)> done) {
    principal_admin_->put_user(name, password, grants, std::move(done));
  };
  options.set_memory_limit = [this](uint64_t bytes, UniqueFunction<void(const Status&)> done) {
    memory_monitor_->set_cluster_limit(bytes, std::move(done));
  };
  options.on_deletion = std::bind_front(&NodeRuntime::record_deletion, this);
  options.on_subscribers_dropped = [this](size_t count, std::string_view reason) {
    log_.warning("subscribers", {{"disconnected", count}, {"reason", reason}});
  };
  options.on_transaction_refused = [this](std::string_view peer, std::string_view error) {
    log_.warning("transaction_refused", {{"client", peer}, {"reason", error}});
  };
  options.on_timeout = [this](GroupId group, Instant started_at, const Caller* caller,
                              bool may_be_self_inflicted) {
    node_->dispatcher().report_timeout(group,
                                       {started_at, may_be_self_inflicted, user_hash_of(caller)});
  };
  const std::optional<Address>& sentinel = config_.sentinel_listen;
  resp_topology_ = std::make_unique<RespTopology>(
      *node_, *placement_, resp_address(),
      sentinel ? advertised_address(config_.sentinel_advertise, *sentinel, sentinel->port) : "");
  resp_ = std::make_unique<resp::Frontend>(
      resp::Frontend::Dependencies{loop_->context(), node_->clock(), *loop_, *kv_, *keyspaces_,
                                   services_->apis(), *resp_topology_, server::all_commands(),
                                   &metrics_},
      std::move(options));
  console_->set_redis_handler([this](std::string_view request) {
    return resp_topology_->handle_peer_request(*resp_, request);
  });
  const Result<uint16_t> port = resp_->listen(listen_options("resp", *config_.resp_listen));
  RETURN_IF_ERROR(port);
  resp_port_ = *port;
  console_->set_redis_port(*resp_, resp_port_);
  log_.info("listen", {{"protocol", config_.tls() ? "resps" : "resp"},
                       {"address", Address{config_.resp_listen->host, resp_port_}.text()}});
  return Status::success();
}

// REQUIRES: open_resp() has succeeded.
Status NodeRuntime::open_sentinel() {
  ASSERT(resp_topology_ != nullptr);
  resp::Frontend::Options options = frontend_options();
  options.sentinel_names = config_.sentinel_names;
  sentinel_ = std::make_unique<resp::Frontend>(
      resp::Frontend::Dependencies{loop_->context(), node_->clock(), *loop_, *kv_, *keyspaces_,
                                   services_->apis(), *resp_topology_, resp::sentinel_families(),
                                   nullptr},
      std::move(options));
  const Result<uint16_t> port =
      sentinel_->listen(listen_options("sentinel", *config_.sentinel_listen));
  RETURN_IF_ERROR(port);
  log_.info("listen", {{"protocol", "sentinel"},
                       {"address", Address{config_.sentinel_listen->host, *port}.text()}});
  return Status::success();
}

// The periodic housekeeping of the server. This includes logging when the node becomes ready or
// unready, because metrics are scraped too rarely to show the exact time.
void NodeRuntime::poll_health() {
  if (options_.stops_on_failure && !failure().ok()) {
    loop_->stop();  // the caller of run() reports the failure
    return;
  }
  if (authenticator_ != nullptr) {
    authenticator_->poll(node_->clock().now());
  }
  std::string reason;
  const bool ready = admin_->ready(reason);
  if (!stopping_) {  // stop() has already logged the shutdown
    log_readiness(ready, reason);
  }
  // A process that was removed from the cluster takes some seconds to exit. It stops listening on
  // the shared ports at once, so that clients and health checks reach the machine's other
  // processes.
  if (config_.processes > 1 && !stopping_ && placement_->is_removed()) {
    http_->drain([] {});
    for (resp::Frontend* const frontend : {resp_.get(), sentinel_.get()}) {
      if (frontend != nullptr) {
        frontend->server().drain([] {});
      }
    }
  }
  if (options_.stops_on_failure && !stopping_ && placement_->may_exit()) {
    record_removal(config_, log_);
    stop(PeerShutdown::kAlsoStopping);
  }
  if (const uint64_t diverged = node_->counters().replicas_diverged; diverged != diverged_logged_) {
    diverged_logged_ = diverged;
    log_.error("diverged", {{"replicas", diverged}, {"reason", reason}});
  }
  skip_voting_->poll();
  event_logger_.observe_halts(node_->replicas().halted());
  const Instant now = clock_.now();
  if (now >= next_lag_update_) {
    next_lag_update_ = now + kLagUpdateInterval;
    admin_->update_lag();
    admin_->update_outages();
    log_refused_connections(now);
    log_dropped_connections(now);
    log_lost_writes();
    report_emptied_keyspaces();
    if (tls_ != nullptr && certificate_watch_.poll(now)) {
      reload_certificates();
    }
    event_logger_.observe(admin_->status());
    event_logger_.observe_clock(clock_);
    event_logger_.observe(node_->counters(), node_->background_failures(), now);
  }
  if (ready) {
    provisioner_->poll(now);
    spill_monitor_->set_disk_room(disk_monitor_->state_bytes_max());
  }
  if (default_has_local_reads(node_->meta_state()) != kv_->has_local_reads(kv::KeyspaceId())) {
    keyspaces_->refresh_default_keyspace();
  }
  poll_memory(now);
  disk_monitor_->poll(now);
  subscription_monitor_->poll(now);
  backups_->poll(now,
                 disk_monitor_->is_low_on_space() ? 0 : config_.backup_log_max / config_.processes);
  long_commands_->poll(now, resp_ == nullptr ? nullptr : &resp_->server());
  loop_->start(now + kHealthPollInterval, [this] { poll_health(); });
}

// Logs when the node becomes ready or unready. `reason` is the reason for being unready. If the
// node is starting or was already unready, a new reason is logged only after kUnreadyLogDelay.
void NodeRuntime::log_readiness(bool ready, const std::string& reason) {
  const Instant now = clock_.now();
  // A reason is logged only after it has lasted for kUnreadyLogDelay. But `reason` may contain a
  // progress number that changes at every call, and would never last that long. So while the node
  // stays unready, the wait restarts only after a warning has been logged.
  const bool is_same_reason =
      reason == unready_reason_ || (!ready && !unready_reason_.empty() && !is_readiness_logged_);
  if (!is_same_reason || unready_reason_since_ == Instant()) {
    unready_reason_ = reason;
    unready_reason_since_ = now;
    is_readiness_logged_ = false;
  }
  if (is_readiness_logged_ ||
      (!ready && !ready_ && now - unready_reason_since_ < kUnreadyLogDelay)) {
    return;
  }
  is_readiness_logged_ = true;
  ready_ = ready;
  if (ready) {
    log_.info("ready", {{"node", config_.node}, {"leads", node_->replicas().leader_count()}});
  } else {
    log_.warning("unready", {{"node", config_.node}, {"reason", reason}});
  }
}

// Logs that connections between nodes were refused, at most once per kRefusalLogInterval. A refusal
// means that this node or the other one is misconfigured.
void NodeRuntime::log_refused_connections(Instant now) {
  const os::Net::Counters& net = net_->counters();
  const uint64_t refused = net.refused_hello + net.refused_tls + net.refused_duplicate_ids;
  if (refused == refusals_logged_ || now < next_refusal_log_at_) {
    return;
  }
  refusals_logged_ = refused;
  next_refusal_log_at_ = now + kRefusalLogInterval;
  log_.warning("refused",
               {{"links", refused},
                {"without_certificate", net.refused_tls},
                {"of_two_processes", net.refused_duplicate_ids},
                {"message",
                 "the other node belongs to another cluster, speaks another version of the "
                 "protocol, has a wrong or duplicate node id, or lacks the right certificate"}});
}

void NodeRuntime::log_dropped_connections(Instant now) {
  if (now < next_drop_log_at_) {
    return;
  }
  const auto log_port = [&](std::string_view port, login::Budget& login_budget) {
    if (const std::optional<login::DropReport> report = login_budget.take_report()) {
      next_drop_log_at_ = now + kDropLogInterval;
      log_.warning("connections", {{"port", port},
                                   {"refused", report->refused},
                                   {"displaced", report->evicted},
                                   {"login_timeouts", report->timed_out},
                                   {"throttled", report->throttled},
                                   {"last_address", report->last_address}});
    }
  };
  log_port("raft", net_->login_budget());
  for (auto& [port, login_budget] : login_budgets_) {
    log_port(port, login_budget);
  }
}

void NodeRuntime::poll_memory(Instant now) {
  for (resp::Frontend* const frontend : {resp_.get(), sentinel_.get()}) {
    if (frontend != nullptr) {
      frontend->context().tracking.set_state_memory_limit(memory_monitor_->bytes_max());
    }
  }
  memory_monitor_->poll(now);
}

void NodeRuntime::log_lost_writes() {
  const uint64_t lost = node_->cache().totals().lost_writes;
  if (lost != lost_writes_logged_) {
    log_.warning(
        "cache",
        {{"lost_writes", lost - std::exchange(lost_writes_logged_, lost)},
         {"message", "write_back values were dropped before they reached the backing store"}});
  }
}

void NodeRuntime::report_emptied_keyspaces() {
  const std::set<GroupId> groups = node_->take_emptied_groups();
  const meta::State* const meta_state = node_->meta_state();
  if (groups.empty() || meta_state == nullptr) {
    return;
  }
  for (const meta::CatalogObject& object : meta_state->objects(state::ServiceId::kKv)) {
    const Result<kv::KeyspaceSettings> settings = kv::decode_settings(object.options);
    const auto count = std::ranges::count_if(
        object.partitions, [&groups](GroupId group) { return groups.contains(group); });
    if (!settings.ok() || !settings->is_volatile || count == 0 ||
        settings->backing != kv::BackingMode::kNone) {
      continue;
    }
    const std::string message =
        object.partitions.size() == 1
            ? "It has a new leader, which starts without keys."
            : str_format("Partitions with a new leader, which starts without keys: {} of {}.",
                         count, object.partitions.size());
    log_.warning("emptied", {{"keyspace", object.name}, {"message", message}});
    console_->record_event(
        {.severity = ClusterEvent::Severity::kWarning,
         .kind = "emptied",
         .title = str_format("The volatile keyspace {} was emptied", object.name),
         .detail = message,
         .service = state::ServiceId::kKv});
  }
}

// The events are only in memory, so the log file gets the same text. It also gets the repetitions,
// because each may have deleted other keys.
void NodeRuntime::record_deletion(const Caller* caller, std::string_view peer,
                                  const listener::Deletion& deletion) {
  const std::string& action = deletion.action;
  const std::string title =
      str_format("{} sent {}", caller == nullptr ? "A client" : caller->name(),
                 is_utf8(action) ? action : percent_encode(action));
  const std::string detail = str_format("From {}.{}", peer, undo_advice(deletion));
  log_.warning("deleted", {{"message", str_format("{}. {}", title, detail)}});
  const Instant now = clock_.now();
  if (std::exchange(last_deletion_, title) == title && now < next_equal_deletion_at_ &&
      deletion.kind != listener::Deletion::Kind::kDropKeyspace) {
    return;
  }
  next_equal_deletion_at_ = now + kEqualDeletionInterval;
  console_->record_event({.severity = ClusterEvent::Severity::kWarning,
                          .kind = "deleted",
                          .title = title,
                          .detail = detail,
                          .service = state::ServiceId::kMeta});
}

// A restore also brings back the keys that were deleted on purpose since, such as finished jobs. So
// the command must select nothing beyond the range of the deletion.
std::string NodeRuntime::undo_advice(const listener::Deletion& deletion) {
  using enum listener::Deletion::Kind;
  // A request with an unknown outcome may have any text as its keyspace, which no shell must get.
  const std::optional<std::string> prefix = as_shell_word(deletion.prefix);
  // --prefix cannot be empty, and --missing takes the name of database 0 for all 16 databases.
  const bool is_whole_database_0 = deletion.kind == kPrefix && deletion.prefix.empty() &&
                                   kv::parse_database_name(deletion.keyspace) == 0;
  if (deletion.kind == kOther || as_shell_word(deletion.keyspace) != deletion.keyspace || !prefix ||
      is_whole_database_0) {
    return " No command restores exactly what it deleted; see docs/reference/backup.md, \"Bring "
           "back deleted keys\".";
  }
  if (const std::optional<kv::KeyspaceId> id = keyspaces_->resolve_locally(deletion.keyspace);
      id.has_value() && kv_->is_volatile(*id)) {
    return " No backup has the keys of a volatile keyspace.";
  }
  if (!backups_->has_archive()) {
    return " The cluster has no archive, so only an earlier backup has these keys.";
  }
  const env::Clock& cluster_clock = node_->clock();
  const Stamp received_at = cluster_clock.wall() - (cluster_clock.now() - deletion.started_at);
  const auto command = [&deletion](const std::string& selection, const std::string& point) {
    return str_format(
        "run quorate restore DIR {} --keyspace {} --at {} with the directory of the archive as "
        "DIR.",
        selection, deletion.keyspace, point);
  };
  // The restore searches the log from this time on, whose timestamps come from other clocks.
  const std::string search =
      format_timestamp(received_at - Duration::millis(Backups::kClockSkewMillisMax));
  switch (deletion.kind) {
    case kFlushAll: return " To undo it, " + command("--missing", "flushall:" + search);
    case kFlushDb: return " To undo it, " + command("--missing", "flushdb:" + search);
    case kDropKeyspace: return " To undo it, " + command("--missing", "drop:" + search);
    default:
      return " To bring back the keys, without the writes of the last milliseconds, " +
             command(deletion.prefix.empty() ? "--missing" : "--prefix " + *prefix,
                     format_timestamp(Stamp::from_millis(received_at.millis() - 1)));
  }
}

void NodeRuntime::check_root_token() {
  const Result<std::string> token = read_root_token(config_.access_root_token_file);
  if (config_.access_control && token.ok() && hash_token(*token) != root_token_hash_) {
    log_.warning("reload", {{"message",
                             "the root token has changed, but the old one stays valid until the "
                             "node is restarted"}});
  }
}

void NodeRuntime::reload_certificates() {
  check_root_token();
  const Status status = load_certificates();
  if (status.ok()) {
    log_.info("reload", {{"certificate", config_.tls_certificate}});
    return;
  }
  certificate_watch_.retry_later(clock_.now());
  log_.warning("reload", {{"message", "nothing was reloaded"}, {"reason", status.message()}});
}

Status NodeRuntime::load_certificates() {
  if (tls_ == nullptr) {
    return Status(Code::kPreconditionFailed, "this node has no certificate to load: TLS is off");
  }
  StartupFiles files{config_.data, config_.tls_authority, config_.tls_certificate, config_.tls_key};
  files.node = NodeId(config_.node);
  RETURN_IF_ERROR(check_files(files));
  RETURN_IF_ERROR(net_->reload_tls());
  RETURN_IF_ERROR(tls_->reload());
  admin_->reload_certificate_expiry();
  return Status::success();
}

void NodeRuntime::stop(PeerShutdown peer_shutdown) {
  if (stopping_) {
    log_.warning("stop", {{"how", "at once"}});
    return end_loop();
  }
  stopping_ = true;
  transfers_leadership_ = peer_shutdown == PeerShutdown::kKeepRunning;
  log_.info("stop", {{"leads", node_->replicas().leader_count()}});
  const resp::Frontend::Moving moving{
      clock_.wall().millis(), kMovingTime,
      config_.resp_load_balancer ? config_.resp_load_balancer->text() : ""};
  const bool drains = transfers_leadership_ && config_.resp_drain_time > Duration() &&
                      resp_ != nullptr && resp_->has_clients_to_move(moving);
  // A sibling may be draining, and a health check reaches any process of the machine. A 503 from
  // this one would make the load balancer close the sibling's connections.
  admin_->begin_stop(drains || config_.processes > 1);
  if (!drains) {
    return stop_serving();
  }
  admin_->find_ready_machine(
      [this, moving, at = clock_.now() + config_.resp_drain_time](bool is_found) {
        if (!is_found) {
          return stop_serving();
        }
        log_.info("drain", {{"for_ms", config_.resp_drain_time.millis()}});
        loop_->start(at, [this, moving, at] { move_clients(moving, at + kMovingTime); });
      });
}

// The load balancer has noticed the drain by now. The port closes, so that a client that connects
// directly cannot return. The message is repeated for clients that were in their handshake.
void NodeRuntime::move_clients(const resp::Frontend::Moving& moving, Instant deadline) {
  if (clock_.now() >= deadline || !resp_->has_clients_to_move(moving)) {
    return stop_serving();
  }
  resp_->move_clients(moving);
  loop_->start(clock_.now() + kMovingPollInterval,
               [this, moving, deadline] { move_clients(moving, deadline); });
}

void NodeRuntime::stop_serving() {
  loop_->start(clock_.now() + config_.stop_timeout, [this] {
    log_.warning("stop", {{"how", "timeout"}, {"leads", node_->replicas().leader_count()}});
    end_loop();
  });
  caches_->flush_write_back();
  hand_over(clock_.now() + kBackedWritesTime);
}

// The deadline moves while the unsaved values become fewer, so that a large backlog is not cut off.
bool NodeRuntime::may_wait_for_handover() {
  if (const size_t unsaved = caches_->unsaved_count(); unsaved < fewest_unsaved_) {
    fewest_unsaved_ = unsaved;
    handover_deadline_ = clock_.now() + kLeaderHandoverTimeout;
  }
  return clock_.now() < handover_deadline_;
}

bool NodeRuntime::can_transfer_leadership() const {
  const auto can_take_over = [this](const raft::PeerView& peer) {
    return peer.node != node_->id() && peer.active && !peer.learner;
  };
  for (const GroupId id : node_->group_ids()) {
    const node::Group& group = *std::as_const(*node_).group(id);
    const std::vector<raft::PeerView> peers = group.raft().peers();
    if (group.is_leader() && std::ranges::any_of(peers, can_take_over)) {
      return true;
    }
  }
  return false;
}

// Waits until other nodes have taken over the leaderships, and then closes the client connections.
// The node still forwards requests meanwhile.
void NodeRuntime::hand_over(Instant backed_writes_until) {
  const bool transfers =
      may_wait_for_handover() && transfers_leadership_ && can_transfer_leadership();
  // A transfer holds new writes back for the next leader. Without one, they must be refused.
  if (!transfers || clock_.now() >= backed_writes_until) {
    caches_->close_backings();
  }
  if (transfers) {
    // The transfer is requested again at each poll, because the chosen peer may be stopping too.
    node_->replicas().transfer_all_leaderships(/*saves_first=*/true);
    loop_->start(clock_.now() + kStopPollInterval, [=, this] { hand_over(backed_writes_until); });
    return;
  }
  keep_transferring_leadership();
  const int peer_checks = has_write_back(placement_->state()) ? kSavingPeerChecks : 0;
  drain_frontends([=, this] { finish_stop(peer_checks); });
}

// Waits for the write-back values of the groups that have stayed. If the whole cluster stops, a
// peer also needs this node's replicas to save its own values in a keyspace.
void NodeRuntime::finish_stop(int peer_checks) {
  if (caches_->unsaved_count() != 0 && may_wait_for_handover()) {
    loop_->start(clock_.now() + kStopPollInterval, [=, this] { finish_stop(peer_checks); });
    return;
  }
  if (peer_checks > 0) {
    return admin_->find_saving_peer([=, this](bool is_found) {
      loop_->start(clock_.now() + kSavingPeerCheckInterval,
                   [=, this] { finish_stop(is_found ? peer_checks : peer_checks - 1); });
    });
  }
  end_loop();
  log_.info("stopped", {{"node", config_.node}, {"leads", node_->replicas().leader_count()}});
}

void NodeRuntime::end_loop() {
  if (const uint64_t unsaved = caches_->unsaved_count(); unsaved != 0) {
    log_.error(
        "cache",
        {{"lost_writes", unsaved},
         {"message", "the node is stopping, and some write_back cache values could not be saved"}});
  }
  loop_->stop();
}

// Keeps giving up leaderships until the loop stops, because leader balancing may move some back to
// this node while it finishes its clients' requests.
void NodeRuntime::keep_transferring_leadership() {
  if (transfers_leadership_ && can_transfer_leadership()) {
    node_->replicas().transfer_all_leaderships(/*saves_first=*/may_wait_for_handover());
  }
  loop_->start(clock_.now() + Duration::millis(100), [this] { keep_transferring_leadership(); });
}

void NodeRuntime::drain_frontends(UniqueFunction<void()> done) {
  if (sentinel_ != nullptr) {
    sentinel_->drain([] {});
  }
  auto drain_resp = [this, done = std::move(done)]() mutable {
    if (resp_ == nullptr) {
      done();
    } else {
      resp_->drain(std::move(done));
    }
  };
  if (http_ == nullptr) {
    drain_resp();
  } else {
    http_->drain(std::move(drain_resp));
  }
}

}  // namespace quorate::server
