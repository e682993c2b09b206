// SPDX-License-Identifier: Apache-2.0
#include "verb/api.h"

#include <algorithm>

namespace quorate::verb {

ApiBase::ApiBase(Proposer& proposer, ServiceId service)
    : proposer_(proposer),
      service_(service),
      waiters_(proposer, service, limits::kQueueWaitersMax) {}

ApiBase::~ApiBase() = default;

GroupId ApiBase::group_of(std::string_view name) const {
  return proposer_.group_of_slot(slot_of(name));
}

Status ApiBase::admit_options(const CallOptions& options, bool can_be_fenced, bool may_grow) const {
  if (!options.fence.none()) {
    RETURN_IF_ERROR(permit_fence(options.caller, options.fence));
    if (!can_be_fenced) {
      return Status(Code::kInvalidArgument, "this command does not support a fence");
    }
    RETURN_IF_ERROR(check(options.fence));
  }
  if (may_grow && proposer_.is_short_of_memory(service_)) {
    return proposer_.memory_shortage_error(service_);
  }
  return Status::success();
}

void ApiBase::send_command(GroupId group, Encodable command, const CallOptions& options,
                           Done&& done) {
  // Take the buffer out of scratch_ while it is in use. `done` may run before propose() returns and
  // send another command, which would otherwise overwrite the buffer.
  std::string body = std::exchange(scratch_, {});
  body.clear();
  // The active level enables the limits that older releases lack (ApplyContext::level).
  const uint8_t level = std::max(command.encode(command.verb, body), proposer_.active_level());
  const state::Command proposal = {.group = group,
                                   .service = service_,
                                   .session = {},
                                   .body = body,
                                   .timeout = options.timeout,
                                   .key = options.key,
                                   .level = level,
                                   .is_internal = options.is_internal,
                                   .claim = options.claim};
  if (options.is_internal) {
    proposer_.propose_despite_overload(proposal, std::move(done));
  } else {
    proposer_.propose(proposal, std::move(done));
  }
  scratch_ = std::move(body);
}

Query ApiBase::encode_query(GroupId group, Encodable query, const CallOptions& options,
                            std::string& body) const {
  query.encode(query.verb, body);
  return {.group = group,
          .service = service_,
          .mode = options.mode,
          .body = body,
          .timeout = options.timeout,
          .user_hash = options.user_hash(),
          .is_internal = options.is_internal};
}

void ApiBase::send_query(GroupId group, Encodable query, const CallOptions& options, Done&& done) {
  std::string body;
  proposer_.query(encode_query(group, query, options, body), std::move(done));
}

void ApiBase::send_heartbeat(GroupId group, Encodable query, const CallOptions& options,
                             Done&& done) {
  std::string body;
  proposer_.heartbeat(encode_query(group, query, options, body), std::move(done));
}

void ApiBase::send_to_all(Encodable query, const CallOptions& options,
                          WhenAll<GatheredAnswers>& all) {
  std::string body;
  Query request = encode_query({}, query, options, body);
  for (uint32_t number = 1; number <= proposer_.groups(); ++number) {
    request.group = GroupId(number);
    gather(proposer_, request, all);
  }
}

}  // namespace quorate::verb
