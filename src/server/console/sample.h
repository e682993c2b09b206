// SPDX-License-Identifier: Apache-2.0
// NodeSample: the metrics that a node sends to the others once a second, for the live data of the
// console. Format: docs/formats/console.md.
#pragma once

#include <cstdint>
#include <map>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/histogram.h"
#include "base/ids.h"
#include "base/status.h"
#include "base/time.h"
#include "server/console/event.h"
#include "state/machine.h"

namespace quorate::server {

// The activity of one service at this node.
struct ServiceSample {
  state::ServiceId service = {};
  uint64_t requests = 0;  // in the last second
  // The latencies of the last ten seconds, in nanoseconds. Blocking requests, such as a consume on
  // an empty queue, are excluded.
  Histogram latency;
  // Object counts by name. They cover this node's cache and the groups that it leads, so adding
  // them up over all nodes gives the cluster's totals. ServiceId::kNode has the counts of the node
  // itself, such as its free disk space and its Redis clients.
  std::vector<std::pair<std::string, uint64_t>> counts;
};

// The counts of ServiceId::kNode that have the traffic to and from other nodes.
inline constexpr std::string_view kSentRateName = "sent_bytes_per_second";
inline constexpr std::string_view kReceivedRateName = "received_bytes_per_second";

// LagSample says how far one follower lags in the groups that the reporting node leads.
struct LagSample {
  NodeId follower;
  Duration lag;
  std::vector<GroupId> groups;
};

struct NodeSample {
  NodeId node;
  std::string version;
  Stamp started_at;
  uint32_t cpu_permille = 0;  // 1,000: one core
  uint64_t memory_bytes = 0;
  Duration sync_p99;                  // p99 of the disk's syncs in the last ten seconds
  std::string unready_reason;         // why the node is not ready; empty if it is
  std::vector<std::string> warnings;  // see overload_warnings()
  std::vector<ServiceSample> services;
  std::vector<LagSample> lags;
  std::map<NodeId, uint64_t> round_trips_ms;  // to the live peers
  std::vector<ClusterEvent> events;           // those that the requester does not have yet
};

// The first byte of a request from one node to another says what the request asks for.
inline constexpr uint8_t kSampleRequestTag = 1;
inline constexpr uint8_t kLocksRequestTag = 2;     // busy_locks_handler.h
inline constexpr uint8_t kTransferRequestTag = 3;  // leadership_transfer.h
inline constexpr uint8_t kClientsRequestTag = 5;   // the lines of CLIENT LIST
inline constexpr uint8_t kMetricsRequestTag = 6;   // the text for Prometheus
inline constexpr uint8_t kCursorRequestTag = 7;    // a SCAN cursor (u64); returns its position
inline constexpr uint8_t kSentinelRequestTag = 8;  // returns the address of the Sentinel port
// Forwards CLIENT PAUSE. The request has the milliseconds (varint), and whether reads pause too
// (u8). The response is the single byte kPauseRequestTag.
inline constexpr uint8_t kPauseRequestTag = 9;
inline constexpr uint8_t kBackupRequestTag = 10;   // server/backup/backups.h
inline constexpr uint8_t kSlowLogRequestTag = 11;  // returns a JSON array
// Forwards CLIENT KILL or CLIENT UNBLOCK. The request has the command's words, each as a byte
// string. The response is the byte kInterruptRequestTag and the number of affected clients
// (varint).
inline constexpr uint8_t kInterruptRequestTag = 12;
inline constexpr uint8_t kSkipVoteRequestTag = 13;    // server/skip_voting.h
inline constexpr uint8_t kReplyPieceRequestTag = 14;  // resp/client/large_replies.h
inline constexpr uint8_t kLeadersRequestTag = 15;     // server/monitors/outage_tracker.h
inline constexpr uint8_t kObjectsRequestTag = 16;     // object_monitor.h
// The value 4 is taken by kCacheStatsRequestTag (server/services/cache_service_host.h).

struct SampleRequest {
  Stamp started_at;         // the asked node's start time, since event numbers restart with it
  uint64_t last_event = 0;  // the last event number already received
};

[[nodiscard]] std::string encode(const SampleRequest& request);
[[nodiscard]] Result<SampleRequest> decode_sample_request(std::string_view bytes);
[[nodiscard]] std::string encode(const NodeSample& sample);
[[nodiscard]] Result<NodeSample> decode_sample(std::string_view bytes);

}  // namespace quorate::server
