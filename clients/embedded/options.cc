// SPDX-License-Identifier: Apache-2.0
#include "clients/embedded/options.h"

namespace quorate {

static_assert(static_cast<int>(ReadLevel::kEventual) ==
              static_cast<int>(state::Consistency::kEventual));

namespace {

// Converts the fields that both kinds of options have.
template <class Options>
kv::WriteOptions common_options(const Options& options) {
  kv::WriteOptions write;
  write.timeout = options.timeout;
  write.fence = {verb::DomainId(options.fence.domain), options.fence.lock,
                 Token(options.fence.token)};
  if (!options.idempotency_key.empty()) {
    write.key = state::CommandKey::of(options.idempotency_key);
  }
  return write;
}

}  // namespace

kv::WriteOptions write_options(const WriteOptions& options) { return common_options(options); }
kv::WriteOptions write_options(const PutOptions& options) { return common_options(options); }

kv::ReadOptions read_options(const GetOptions& options) {
  kv::ReadOptions read;
  read.mode.consistency = static_cast<state::Consistency>(options.level);
  read.mode.bound = options.bound;
  if (options.timeout != Duration()) {
    read.timeout = options.timeout;
  }
  return read;
}

kv::Lifetime lifetime_of(const PutOptions& options) {
  if (options.keep_ttl) {
    return kv::Lifetime::keep();
  }
  return options.ttl == Duration() ? kv::Lifetime() : kv::Lifetime::lasting(options.ttl);
}

kv::Lifetime lifetime_of(Duration ttl) {
  return ttl <= Duration() ? kv::Lifetime::until(Stamp::from_micros(0))
                           : kv::Lifetime::lasting(ttl);
}

Result<kv::Condition> condition_of(const PutOptions& options) {
  using Kind = kv::Condition::Kind;
  kv::Condition condition;
  int wanted = 0;
  const auto want = [&](bool is_wanted, const kv::Condition& each) {
    condition = is_wanted ? each : condition;
    wanted += is_wanted ? 1 : 0;
  };
  want(options.if_absent, {Kind::kAbsent});
  want(options.if_present, {Kind::kPresent});
  want(options.if_version != 0, {Kind::kVersion, options.if_version});
  want(options.if_revision != 0, {Kind::kModified, options.if_revision});
  if (options.if_value.has_value()) {
    want(true, {Kind::kValue, 0, *options.if_value});
  }
  if (wanted > 1) {
    return Status(Code::kInvalidArgument, "a write takes one condition");
  }
  return condition;
}

Entry entry_of(const kv::Item& item, const state::Origin& origin) {
  return {std::string(item.value),
          item.version,
          item.modified.value(),
          item.expires,
          origin.staleness,
          std::string(redis::name_of(item.type)),
          item.count};
}

}  // namespace quorate
