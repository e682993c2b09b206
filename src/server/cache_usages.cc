// SPDX-License-Identifier: Apache-2.0
#include "server/cache_usages.h"

#include <algorithm>
#include <memory>
#include <utility>

#include "base/codec.h"
#include "verb/bytes.h"

namespace quorate::server {
namespace {

using service::cache::Usage;

constexpr Duration kUsageTimeout = Duration::seconds(1);

Usage usage_here(const node::Node& node, kv::KeyspaceId region) {
  Usage usage = service::cache::usage_of(node.cache(), region);
  usage.node = node.id().value();
  return usage;
}

}  // namespace

std::string answer_usage(const node::Node& node, std::string_view question) {
  Reader reader(question);
  (void)reader.u8();  // its kind
  const auto region = reader.id<kv::KeyspaceId>();
  std::string answer;
  if (reader.done()) {
    verb::write_value(usage_here(node, region), answer);
  }
  return answer;
}

void gather_usages(node::Node& node, const std::vector<NodeId>& peers, kv::KeyspaceId region,
                   service::cache::Caches::Usages done) {
  struct Gathered {
    std::vector<Usage> usages;
    size_t left;
    service::cache::Caches::Usages done;
  };
  const auto all = std::make_shared<Gathered>(
      Gathered{{usage_here(node, region)}, peers.size() + 1, std::move(done)});
  const auto finish_one = [all] {
    if (--all->left == 0) {
      std::sort(all->usages.begin(), all->usages.end(),
                [](const Usage& one, const Usage& other) { return one.node < other.node; });
      all->done(std::move(all->usages));
    }
  };
  std::string question;
  Writer writer(question);
  writer.u8(kAsksForCache);
  writer.id(region);
  for (const NodeId peer : peers) {
    node.requests().ask(peer, question, kUsageTimeout,
                        [all, finish_one](const Status& status, std::string_view answer) {
                          Usage usage;
                          if (status.ok() && verb::read_value(answer, usage)) {
                            all->usages.push_back(usage);
                          }
                          finish_one();
                        });
  }
  finish_one();
}

}  // namespace quorate::server
