// SPDX-License-Identifier: Apache-2.0
// OwnedObjects: the objects that one run creates in a cluster, and their removal.
//
// Their names begin with the name of the run. Before the run creates objects of a kind, it records
// that in a file in the user's state directory, which it keeps locked. A file without a lock thus
// belongs to a run that was killed, or could not clean up. Nothing is ever removed only because of
// how its name looks.
#pragma once

#include <boost/json/object.hpp>
#include <cstdint>
#include <set>
#include <string>
#include <vector>

#include "base/status.h"
#include "clients/http/http_client.h"
#include "programs/system/descriptor.h"

namespace quorate::bench {

enum class ObjectKind : uint8_t {
  kKeys,
  kKeyspace,
  kRegion,
  kLocks,
  kQueues,
  kTasks,
  kStreamJob,
  kDirectory,  // the files of temporary clusters
};

// The directories of temporary clusters are recorded as if they belonged to a cluster of this name.
inline const std::string kThisHost = "this-host";

// Sends a request that is retried safely, and returns the response. `route` is a method and a path.
[[nodiscard]] Result<boost::json::object> call_json(client::HttpClient& http,
                                                    std::string_view route,
                                                    const boost::json::object& body = {});

class OwnedObjects {
 public:
  // `cluster` is the identity of the cluster. If it is empty, no file is written.
  OwnedObjects(client::HttpClient& http, const std::string& cluster, std::string name,
               std::string stream_pool);
  // Returns the objects of the runs against this cluster that have ended without removing them.
  [[nodiscard]] static std::vector<OwnedObjects> find_abandoned(client::HttpClient& http,
                                                                const std::string& cluster);

  // Must be called before objects of this kind are created. Fails if the user could not remove
  // them. `place` is the domain of locks, or the absolute path of a directory.
  [[nodiscard]] Status claim(ObjectKind kind, std::string place = {});
  [[nodiscard]] Status remove_all();

  [[nodiscard]] const std::string& name() const { return name_; }
  [[nodiscard]] std::string key_prefix() const { return name_ + "/"; }
  [[nodiscard]] std::string keyspace() const { return name_ + "-keys"; }
  [[nodiscard]] std::string region() const { return name_ + "-cache"; }
  [[nodiscard]] std::string lock_prefix() const { return name_ + "-lock"; }
  // Returns the path of the claimed directory, or an empty string.
  [[nodiscard]] std::string directory() const;

 private:
  struct Claim {
    ObjectKind kind;
    std::string place;
  };

  void save();
  [[nodiscard]] Status remove(const Claim& claim);
  [[nodiscard]] Status remove_keys();
  [[nodiscard]] Status remove_locks(const std::string& domain);
  // Returns the owners of this run that hold or await one of its first locks.
  [[nodiscard]] Result<std::set<std::string>> find_lock_owners(const std::string& domain);
  [[nodiscard]] Status remove_queues();
  [[nodiscard]] Status remove_tasks();
  [[nodiscard]] Status remove_stream_job();
  // Like call_json(), but an object that does not exist is no error.
  [[nodiscard]] Status remove_one(std::string_view route, const boost::json::object& body = {});
  // Returns the names in the list `field` of a response.
  [[nodiscard]] Result<std::vector<std::string>> list_names(std::string_view route,
                                                            std::string_view field);

  client::HttpClient* http_;
  std::string name_;
  std::string stream_pool_;
  std::vector<Claim> claims_;
  std::string path_;
  system::Descriptor file_;
};

}  // namespace quorate::bench
