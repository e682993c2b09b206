// SPDX-License-Identifier: Apache-2.0
// OwnedObjects: the objects that one run creates in a cluster, and their removal.
//
// Their names begin with the name of the run. Before the run creates objects of a kind, it records
// that in a file in the user's state directory, which it keeps locked. A file without a lock thus
// belongs to a run that was killed. Nothing is ever removed only because of how its name looks.
#pragma once

#include <boost/json/object.hpp>
#include <cstdint>
#include <string>
#include <vector>

#include "base/status.h"
#include "clients/http/http_client.h"
#include "programs/system/descriptor.h"

namespace quorate::bench {

enum class ObjectKind : uint8_t { kKeys, kKeyspace, kRegion, kQueues, kTasks, kStreamJob };

// Sends a request that is retried safely, and returns the response. `route` is a method and a path.
[[nodiscard]] Result<boost::json::object> call_json(client::HttpClient& http,
                                                    std::string_view route,
                                                    const boost::json::object& body = {});

class OwnedObjects {
 public:
  // `cluster` is the identity of the cluster. If it is empty, no file is written.
  OwnedObjects(client::HttpClient& http, const std::string& cluster, std::string name,
               std::string stream_pool);
  // Returns the objects of the runs against this cluster that were killed.
  [[nodiscard]] static std::vector<OwnedObjects> find_abandoned(client::HttpClient& http,
                                                                const std::string& cluster);

  // Must be called before objects of this kind are created. Fails if the user could not remove
  // them.
  [[nodiscard]] Status claim(ObjectKind kind);
  [[nodiscard]] Status remove_all();

  [[nodiscard]] const std::string& name() const { return name_; }
  [[nodiscard]] std::string key_prefix() const { return name_ + "/"; }
  [[nodiscard]] std::string keyspace() const { return name_ + "-keys"; }
  [[nodiscard]] std::string region() const { return name_ + "-cache"; }

 private:
  void save();
  [[nodiscard]] Status remove(ObjectKind kind);
  [[nodiscard]] Status remove_keys();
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
  std::vector<ObjectKind> kinds_;
  std::string path_;
  system::Descriptor file_;
};

}  // namespace quorate::bench
