// SPDX-License-Identifier: Apache-2.0
// The responses of the key-value service, as HTTP clients and the command line see them.
//
// The state machine's result types (answers.h) are shared by several requests, and have more fields
// than a client needs. So a request may name one of these structs as its Response. The route's
// JSON, its example in /openapi.json and the CLI's parser are generated from that struct.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <type_traits>
#include <vector>

#include "kv/verbs/results.h"

namespace quorate::kv {

inline constexpr Rule kOmitIfEmpty = {.omit_default = true};

// The request's parameters that are needed to turn the state machine's result into a response.
struct ResponseOptions {
  bool with_values = true;
  std::vector<std::string> keys = {};
};

struct ResponseItem {
  static constexpr Rule kKey = {.example = R"("greeting")", .omit_default = true};
  static constexpr Rule kValue = {.example = R"("hello")"};
  std::string_view key = {};
  std::string_view value = {};
  std::string_view type = {};  // only set for a collection, which has a count but no value
  uint64_t count = 0;
  uint64_t version = 0;  // 0: there is no such key
  Revision created = {};
  Revision modified = {};
  uint64_t bytes = 0;
  Stamp expires = Stamp::never();
  bool has_value = true;
  bool is_null = false;

  [[nodiscard]] static ResponseItem of(std::string_view key, const Item& item, bool with_value);
  static void fields(auto& self, auto& io) {
    io("key", self.key, kKey);
    io("type", self.type, kOmitIfEmpty);
    io("count", self.count, self.type.empty() ? kOmitIfEmpty : kAnyValue);
    if (self.has_value) {
      io("value", self.value, kValue);
    }
    io("version", self.version);
    io("created", self.created);
    io("modified", self.modified);
    io("bytes", self.bytes);
    io("expires_at", self.expires, kExpiry);
  }
  bool operator==(const ResponseItem&) const = default;
};

struct PutResponse {
  uint64_t version = 0;
  Revision revision = {};
  ResponseItem previous = {};
  [[nodiscard]] static PutResponse of(const PutResult& put_result, const ResponseOptions&);
  static void fields(auto& self, auto& io) {
    io("version", self.version);
    io("revision", self.revision);
    io("previous", self.previous, kOmitIfEmpty);
  }
};

struct ValueSizeResponse {
  uint64_t version = 0;
  uint64_t bytes = 0;
  Revision revision = {};
  [[nodiscard]] static ValueSizeResponse of(const PutResult& put_result, const ResponseOptions&) {
    return {put_result.version, put_result.value_bytes, put_result.revision};
  }
  static void fields(auto& self, auto& io) {
    io("version", self.version);
    io("bytes", self.bytes);
    io("revision", self.revision);
  }
};

struct DeleteResponse {
  uint64_t count = 0;
  Revision revision = {};
  ResponseItem previous = {};
  [[nodiscard]] static DeleteResponse of(const DeleteResult& removed, const ResponseOptions&);
  static void fields(auto& self, auto& io) {
    io("count", self.count);
    io("revision", self.revision);
    io("previous", self.previous, kOmitIfEmpty);
  }
};

// The response to a request with many keys. It has no revision, because the keys may be in several
// Raft groups, and each group numbers its revisions separately.
struct CountResponse {
  uint64_t count = 0;
  [[nodiscard]] static CountResponse of(const auto& answer, const ResponseOptions&) {
    return {answer.count};
  }
  static void fields(auto& self, auto& io) { io("count", self.count); }
};

struct DeleteRangeResponse {
  uint64_t count = 0;
  bool more = false;
  [[nodiscard]] static DeleteRangeResponse of(const DeleteResult& removed, const ResponseOptions&) {
    return {removed.count, removed.more};
  }
  static void fields(auto& self, auto& io) {
    io("count", self.count);
    io("more", self.more);
  }
};

struct ChangedResponse {
  bool changed = false;
  [[nodiscard]] static ChangedResponse of(const AdminResult& result, const ResponseOptions&) {
    return {result.steps > 0};
  }
  static void fields(auto& self, auto& io) { io("changed", self.changed); }
};

struct ItemsResponse {
  std::vector<ResponseItem> items = {};
  [[nodiscard]] static ItemsResponse of(const GetManyResult& found, const ResponseOptions& options);
  static void fields(auto& self, auto& io) { io("items", self.items); }
};

struct PageResponse {
  static constexpr Rule kResume = {.example = R"("greeting")", .omit_default = true};
  std::vector<ResponseItem> items = {};
  std::string_view resume = {};
  [[nodiscard]] static PageResponse of(const ScanPage& page, const ResponseOptions& options);
  [[nodiscard]] static PageResponse of(const FindResult& page, const ResponseOptions& options);
  static void fields(auto& self, auto& io) {
    io("items", self.items);
    io("resume", self.resume, kResume);
  }
};

struct IndexesResponse {
  struct Index {
    static constexpr Rule kName = {.example = R"("ages")"};
    static constexpr Rule kPath = {.example = R"("user.age")"};
    std::string_view name = {};
    std::string_view path = {};
    bool unique = false;
    IndexStage stage = IndexStage::kReady;
    uint64_t entries = 0;
    std::string_view conflicting_key = {};  // the key whose value made the build of the index fail
    static void fields(auto& self, auto& io) {
      io("index", self.name, kName);
      io("field", self.path, kPath);
      io("unique", self.unique);
      io("state", self.stage);
      io("entries", self.entries);
      io("conflict", self.conflicting_key, kOmitIfEmpty);
    }
    bool operator==(const Index&) const = default;
  };
  std::vector<Index> indexes = {};
  [[nodiscard]] static IndexesResponse of(const IndexList& list, const ResponseOptions&);
  static void fields(auto& self, auto& io) { io("indexes", self.indexes); }
};

// ResponseOf<V> is the type that clients receive for the command or query V: V::Response if V
// declares one, and otherwise V::Answer.
template <class V>
struct ResponseType : std::type_identity<typename V::Answer> {};
template <class V>
  requires requires { typename V::Response; }
struct ResponseType<V> : std::type_identity<typename V::Response> {};
template <class V>
using ResponseOf = typename ResponseType<V>::type;

template <class V>
[[nodiscard]] ResponseOptions response_options_of(const V& verb) {
  ResponseOptions options;
  if constexpr (requires { verb.with_values; }) {
    options.with_values = verb.with_values;
  }
  if constexpr (std::same_as<ResponseOf<V>, ItemsResponse>) {
    options.keys.assign(verb.keys.begin(), verb.keys.end());
  }
  return options;
}

// Builds the response for a client. `answer` and `options` must outlive the response, which points
// into them.
template <class V>
[[nodiscard]] ResponseOf<V> response_of(const typename V::Answer& answer,
                                        const ResponseOptions& options) {
  if constexpr (std::same_as<ResponseOf<V>, typename V::Answer>) {
    return answer;
  } else {
    return ResponseOf<V>::of(answer, options);
  }
}

}  // namespace quorate::kv
