// SPDX-License-Identifier: Apache-2.0
// Keyspaces: finds keyspaces by their names, and creates, changes and drops them.
//
// The names are stored in the catalogue, which lives in the meta group. The quotas and keys are
// stored in the data groups. No atomic commit spans several Raft groups, so a change takes three
// idempotent steps, which any client may repeat:
//
//                      to create or change                     to drop
//   1. catalogue       store the settings, marked "settling"   mark the keyspace "dropping"
//   2. every group     SetKeyspace, SetCompression             DropKeyspace
//   3. catalogue       mark the keyspace "ready"               remove the keyspace
//
// A client that finds a keyspace marked "settling" completes the steps before using it, so that the
// quota is in force before the first write. A keyspace that is being dropped is invisible to
// clients. As with Api, all calls must come from the node's event loop.
#pragma once

#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/caller.h"
#include "base/function.h"
#include "base/limits.h"
#include "base/time.h"
#include "kv/client/api.h"
#include "meta/api.h"

namespace quorate::kv {

// If the settings of a cache region begin with this version, the name of its backing follows.
inline constexpr char kRegionWithBackingKeyspace = 3;

// The default keyspace always exists. Its keys are spread over all groups by slot.
inline constexpr std::string_view kDefaultKeyspace = Caller::kDefaultScopeName;

// Returns the name by which a Redis database can be addressed like a keyspace. Databases 1 to 15
// are "db1" to "db15" in the default keyspace, and "shop:db1" to "shop:db15" in the keyspace
// "shop". Database 0 is the keyspace itself. Databases 1 to 15 share the keyspace's settings, exist
// as long as the keyspace does, and are not in the catalogue.
[[nodiscard]] std::string name_of_database(uint32_t number,
                                           std::string_view keyspace = kDefaultKeyspace);
// Returns the database number in a name such as "shop:db3", or 0 if the name has none.
[[nodiscard]] redis::DbIndex parse_database_name(std::string_view name);
// Returns the keyspace of a database: "shop" for "shop:db3". Other names are returned unchanged.
[[nodiscard]] std::string parent_name(std::string_view name);

struct KeyspaceSettings {
  // Says how far the creation, change or removal of the keyspace has got. New settings are stored
  // in the catalogue as kPropagating, then sent to the data groups, and then marked kReady. A crash
  // can interrupt these steps, so any client that finds kPropagating or kDropping may complete
  // them.
  enum class LifecycleStage : uint8_t { kPropagating = 0, kReady = 1, kDropping = 2 };
  LifecycleStage stage = LifecycleStage::kPropagating;
  uint64_t revision = 1;  // grows with each change
  uint64_t keys_max = 0;  // the quota for all groups together; 0: no quota
  uint64_t bytes_max = 0;
  // Values of at least this size are compressed. 0 turns compression off.
  uint64_t compress_above = limits::kKvCompressThresholdDefault;
  // The keys are only in the memory of their leaders. This never changes, so a node cannot route a
  // request by an outdated value.
  bool is_volatile = false;
  // Plain reads use the coherent cache. Nodes need not agree on this, because every write
  // invalidates the copies that exist.
  bool has_local_reads = false;
  // Only the cache sets this, for a volatile keyspace. The only change is to kClosed.
  BackingMode backing = BackingMode::kNone;
  bool operator==(const KeyspaceSettings&) const = default;
};

struct Keyspace {
  std::string name;
  KeyspaceId id = {};
  uint64_t catalog_id = 0;  // id in the catalogue; 0 if not catalogued
  // The group of each partition. If empty, the keys are spread over all groups by hash slot. The
  // groups of a volatile keyspace are volatile (state/volatile_group.h).
  std::vector<GroupId> partitions = {};
  KeyspaceSettings settings = {};
  Stamp created_at = {};
};

[[nodiscard]] std::string encode(const KeyspaceSettings& settings);
[[nodiscard]] Result<KeyspaceSettings> decode_settings(std::string_view bytes);

class Keyspaces {
 public:
  template <class T>
  using Done = UniqueFunction<void(const Status&, const T&)>;

  // Requested settings. An unset field leaves its setting unchanged.
  struct SettingsUpdate {
    std::optional<uint64_t> keys_max = {};
    std::optional<uint64_t> bytes_max = {};
    std::optional<uint64_t> compress_above = {};
    std::optional<bool> has_local_reads = {};
    std::optional<bool> is_volatile = {};  // update() accepts only the current value
    std::optional<BackingMode> backing = {};
  };
  struct CreateRequest {
    std::string name;
    uint32_t partitions = 1;
    SettingsUpdate requested = {};
    IdempotencyKey key = {};  // idempotency key, so that a retry does not get already_exists
    std::vector<GroupId> groups = {};  // one for each partition; empty: the emptiest groups
  };
  struct KeyspacePage {
    std::vector<Keyspace> keyspaces = {};
    bool more = false;
  };

  Keyspaces(Api& api, Proposer& proposer) : api_(api), proposer_(proposer), meta_(proposer) {}
  Keyspaces(const Keyspaces&) = delete;
  Keyspaces& operator=(const Keyspaces&) = delete;

  // Maps a name to a keyspace id, and registers the keyspace's groups with the Api. This runs for
  // every request, so it tries the local copy of the catalogue before asking the meta group.
  // For `is_internal`, see state::Command::is_internal.
  void resolve(const std::string& name, Done<KeyspaceId> done, bool is_internal = false);
  // Like resolve(), but returns nothing if the local copy of the catalogue is not enough.
  [[nodiscard]] std::optional<KeyspaceId> resolve_locally(const std::string& name);
  // REQUIRES: the keyspace has been resolved.
  [[nodiscard]] bool is_volatile(KeyspaceId keyspace) const { return api_.is_volatile(keyspace); }
  [[nodiscard]] BackingMode backing_of(KeyspaceId keyspace) const;
  // Lets resolve() find backed keyspaces, which only the cache may use.
  void allow_backed_keyspaces() { allows_backed_ = true; }
  // Tells the Api the settings of the default keyspace, for which resolve() does not look. Should
  // be called several times a second.
  void refresh_default_keyspace();
  // Sets a function that is called with the name of each resolved keyspace that has local reads.
  void set_local_reads_observer(UniqueFunction<void(const std::string&)> observer) {
    local_reads_observer_ = std::move(observer);
  }
  // Reads the current state of the keyspace from the catalogue.
  void find(const std::string& name, Done<Keyspace> done);
  // Lists the keyspaces in the order of their names. The list includes the default keyspace, but
  // not the Redis databases 1 to 15.
  void list(const std::string& after, uint32_t limit, Done<KeyspacePage> done, ReadMode mode = {});

  void create(const CreateRequest& create_request, Done<Keyspace> done);
  void update(const std::string& name, const SettingsUpdate& requested, Done<Keyspace> done);
  void drop(const std::string& name, Done<Keyspace> done);

 private:
  using SharedCallback = std::shared_ptr<Done<Keyspace>>;

  [[nodiscard]] std::optional<Keyspace> find_locally(const std::string& name) const;
  void find_in_catalog(const std::string& name, Done<Keyspace> done, bool is_internal = false);
  void register_keyspace(const Keyspace& keyspace);
  [[nodiscard]] bool is_refused(const Keyspace& keyspace) const {
    return keyspace.settings.backing != BackingMode::kNone && !allows_backed_;
  }
  void finish_resolve(const Keyspace& found, const SharedCallback& done);
  void apply_settings(const Keyspace& keyspace, const SharedCallback& done);
  void finish_applying_settings(const Keyspace& keyspace, const SharedCallback& done);
  void drop_unless_cached(const Keyspace& keyspace, const std::string& after,
                          const SharedCallback& done);
  void begin_drop(const Keyspace& keyspace, const SharedCallback& done);
  void finish_drop(const Keyspace& keyspace, const SharedCallback& done);
  void store_settings(const Keyspace& keyspace, const KeyspaceSettings& settings,
                      Done<Keyspace> done);
  void broadcast_command(const Keyspace& keyspace, const Command& command,
                         UniqueFunction<void(const Status&)> done);
  [[nodiscard]] Status check_placement(const CreateRequest& create_request) const;
  void create_object(const CreateRequest& create_request, const SharedCallback& done);
  void measure_groups(meta::CreateKeyspace command, UniqueFunction<void(meta::Command)> done);

  Api& api_;
  Proposer& proposer_;
  meta::Api meta_;
  UniqueFunction<void(const std::string&)> local_reads_observer_;
  bool allows_backed_ = false;
  std::map<KeyspaceId, BackingMode> backing_modes_;  // of the backed keyspaces
};

}  // namespace quorate::kv
