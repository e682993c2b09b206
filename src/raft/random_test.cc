// SPDX-License-Identifier: Apache-2.0
// Randomized tests with message loss, delay, reordering and duplication, partitions, crashes that
// lose unsynced data, restarts, membership changes, snapshots, leadership transfers and unreadable
// entries. After each step, the test checks each replica's invariants and these properties:
//   election safety       there is at most one leader per term
//   log matching          logs with the same term at an index are identical up to that index
//   leader completeness   a committed entry is in the log of every later leader
//   state machine safety  every machine applies the same entry at the same index
//   linearizable reads    a read's index covers every write acknowledged before the read began
// The seed determines the whole history, so it is enough to reproduce a failure.
#include <gtest/gtest.h>

#include <algorithm>
#include <cstdlib>

#include "base/hash.h"
#include "raft/cluster_test.h"
#include "raft/config_change.h"

namespace quorate::raft::testing {
namespace {

// One random history. It records the first violation that it finds.
class History {
 public:
  explicit History(uint64_t seed, bool singly = false) : random_(seed) {
    cluster_.singly = singly;
    build();
  }

  void walk(int steps) {
    for (int i = 0; i < steps && failure_.empty(); ++i) {
      step();
      examine();
    }
  }
  void run(int steps) {
    walk(steps);
    if (failure_.empty()) {
      heal();
    }
  }
  [[nodiscard]] const std::string& failure() const { return failure_; }
  [[nodiscard]] uint64_t committed() const { return committed_.size(); }
  [[nodiscard]] uint64_t reads() const { return reads_served_; }
  [[nodiscard]] bool was_excused() const { return excused_; }
  [[nodiscard]] uint64_t singles() const { return cluster_.singles; }
  // A digest of the replicas' states and messages after each step.
  [[nodiscard]] uint64_t digest() const { return digest_; }

 private:
  struct Asked {
    uint32_t replica;
    Index floor;  // the highest index applied anywhere when the read began
  };

  void build();
  void step();
  void act();
  void deliver_some();
  void change_membership();
  void ask_read(uint32_t id);
  void crash_or_start();
  void lose_entries();
  void partition();
  void examine();
  void take_down();
  void examine_leader(uint32_t id);
  void examine_lease(uint32_t id);
  void examine_changes(uint32_t id);
  void note_applied(uint32_t id, const Entry& entry);
  void note_read(const ReadIndexResult& read);
  void heal();
  [[nodiscard]] bool excused();
  void fail(const std::string& what) {
    if (failure_.empty()) {
      failure_ = what;
      for (auto& [id, replica] : cluster_.replicas) {
        failure_ += "\n" + (up(id) ? replica.node->describe() : std::to_string(id) + ": down");
      }
    }
  }
  [[nodiscard]] uint32_t any() { return static_cast<uint32_t>(1 + random_.below(size_)); }
  [[nodiscard]] bool up(uint32_t id) { return cluster_.at(id).node != nullptr; }
  [[nodiscard]] uint32_t any_up();

  Prng random_;
  Cluster cluster_;
  uint32_t size_ = 0;
  std::string failure_;
  std::map<uint64_t, uint32_t> leaders_;  // term -> replica
  std::map<uint64_t, Entry> committed_;   // index -> entry, as first applied
  std::map<uint64_t, Asked> asked_;       // read context -> pending read
  std::set<uint32_t> examined_;           // leaders whose log was checked in their term
  std::map<uint32_t, std::pair<uint64_t, std::string>> seen_;  // the last changes() and describe()
  Index newest_applied_;
  uint64_t digest_ = 0;
  uint64_t next_word_ = 0;
  uint64_t next_read_ = 0;
  uint64_t reads_served_ = 0;
  bool excused_ = false;
  bool stormy_ = false;
  bool slow_disk_ = false;
  std::set<uint64_t> lost_once_;  // indexes that some replica lost
};

void History::build() {
  stormy_ = random_.bernoulli(1, 2);
  slow_disk_ = random_.bernoulli(1, 2);
  size_ = random_.bernoulli(1, 3) ? 5 : 3;
  const uint32_t voters = size_ == 5 && random_.bernoulli(1, 2) ? 3 : size_;
  Config config;
  for (uint32_t id = 1; id <= voters; ++id) {
    config.voters.push_back(NodeId(id));
  }
  for (uint32_t id = 1; id <= size_; ++id) {
    Options options;
    options.id = NodeId(id);
    options.priority = static_cast<int>(random_.below(3));
    options.append_bytes_max = random_.bernoulli(1, 2) ? 100 : 100'000;
    options.inflight_messages_max = 1 + random_.below(8);
    options.cached_bytes_max = random_.bernoulli(1, 2) ? 256 : 100'000;
    options.snapshot_chunk_bytes = 16;
    options.quiet_after = Duration::millis(random_.bernoulli(1, 3) ? 120 : 0);
    cluster_.add(options, config);
  }
  cluster_.auto_persist = false;
  cluster_.auto_io = false;
  cluster_.on_apply = [this](uint32_t id, const Entry& entry) { note_applied(id, entry); };
  cluster_.on_read = [this](uint32_t, const ReadIndexResult& read) { note_read(read); };
  for (uint32_t id = 1; id <= size_; ++id) {
    cluster_.start(id);
  }
}

uint32_t History::any_up() {
  for (int tries = 0; tries < 8; ++tries) {
    const uint32_t id = any();
    if (up(id)) {
      return id;
    }
  }
  return 0;
}

void History::step() {
  cluster_.events.clear();
  deliver_some();
  for (uint32_t id = 1; id <= size_; ++id) {
    if (up(id) && random_.bernoulli(1, slow_disk_ ? 8 : 2) && cluster_.persist_one(id)) {
      cluster_.drain(id);
    }
    if (up(id) && random_.bernoulli(1, 2) && cluster_.io_one(id)) {
      cluster_.drain(id);
    }
  }
  if (random_.bernoulli(1, 4)) {
    cluster_.advance(Duration::millis(random_.between(1, 40)), false);
  }
  act();
}

// Messages mostly arrive in order, but are sometimes reordered, duplicated or lost.
void History::deliver_some() {
  auto& network = cluster_.network;
  uint64_t count = random_.below(network.size() + 1);
  while (count-- > 0 && !network.empty()) {
    const size_t place = random_.bernoulli(1, 10) ? random_.below(network.size()) : 0;
    Message message = network[place];
    if (!random_.bernoulli(1, 20)) {
      network.erase(network.begin() + static_cast<std::ptrdiff_t>(place));
    }
    if (!random_.bernoulli(1, 20)) {
      cluster_.deliver(std::move(message));
    }
  }
  while (network.size() > 300) {
    network.pop_front();
  }
}

void History::act() {
  const uint32_t id = any_up();
  if (id == 0) {
    return crash_or_start();
  }
  Node& node = cluster_.node(id);
  // During a storm, most steps are crashes, partitions and elections.
  const uint64_t dice = stormy_ ? 480 + random_.below(170) : random_.below(1000);
  if (dice < 400) {
    const uint32_t target =
        random_.bernoulli(3, 4) && cluster_.leader() != 0 ? cluster_.leader() : id;
    cluster_.propose(target, Buffer::adopt("w" + std::to_string(++next_word_)));
  } else if (dice < 500) {
    ask_read(id);
  } else if (dice < 530) {
    change_membership();
  } else if (dice < 550) {
    crash_or_start();
  } else if (dice < 565) {
    partition();
  } else if (dice < 580) {
    node.campaign(cluster_.now);
  } else if (dice < 595) {
    (void)node.transfer_leadership(NodeId(any()), cluster_.now);
  } else if (dice < 620 && cluster_.at(id).io.empty() && node.applied() >= node.first_index()) {
    cluster_.take_snapshot(id, node.applied());
  } else if (dice < 640) {
    node.on_link(NodeId(any()), random_.bernoulli(1, 2), cluster_.now);
  } else if (dice < 650) {
    node.wake(cluster_.now);
  } else if (dice < 653) {
    lose_entries();
  }
  cluster_.drain(id);
}

void History::ask_read(uint32_t id) {
  Node& node = cluster_.node(id);
  const uint64_t context = random_.bernoulli(1, 4) && next_read_ > 0 ? next_read_ : ++next_read_;
  const ReadKind kind = random_.bernoulli(1, 2) ? ReadKind::kQuorum : ReadKind::kLeaseOrQuorum;
  // A context may be reused. Its result must then be fresh enough for the latest request.
  const auto known = asked_.find(context);
  if (known != asked_.end() && known->second.replica != id) {
    return;
  }
  std::erase_if(cluster_.at(id).reads,
                [&](const ReadIndexResult& read) { return read.context == context; });
  if (node.read(context, kind, cluster_.now).ok()) {
    asked_[context] = {id, newest_applied_};
  }
  cluster_.drain(id);
}

void History::note_read(const ReadIndexResult& read) {
  const auto asked = asked_.find(read.context);
  if (!read.ok || asked == asked_.end()) {
    return;
  }
  ++reads_served_;
  if (read.index < asked->second.floor) {
    fail("read " + std::to_string(read.context) + " at " + std::to_string(read.index.value()) +
         " misses entry " + std::to_string(asked->second.floor.value()));
  }
}

void History::change_membership() {
  const uint32_t leader = cluster_.leader();
  if (leader == 0) {
    return;
  }
  ConfigChange change;
  change.joint = random_.bernoulli(1, 4);
  const uint64_t count = 1 + random_.below(3);
  for (uint64_t i = 0; i < count; ++i) {
    const NodeId node(any());
    const auto kind = static_cast<ChangeKind>(1 + random_.below(3));
    change.changes.push_back({kind, node});
  }
  (void)cluster_.node(leader).propose_config(change, Stamp(), cluster_.now);
  cluster_.drain(leader);
}

void History::crash_or_start() {
  const uint32_t id = any();
  if (up(id)) {
    cluster_.crash(id);
    std::erase_if(asked_, [&](const auto& entry) { return entry.second.replica == id; });
  } else {
    cluster_.start(id);
  }
}

// A group whose only copy of an entry is unreadable must wait rather than elect a leader.
bool History::excused() {
  return std::any_of(cluster_.replicas.begin(), cluster_.replicas.end(),
                     [](const auto& each) { return each.second.node->has_holes(); });
}

// At most one copy of an entry is ever lost, and only if there is another.
void History::lose_entries() {
  const uint32_t id = any();
  if (up(id) || cluster_.at(id).durable.log.empty()) {
    return;
  }
  Disk& disk = cluster_.at(id).durable;
  auto at = disk.log.begin();
  std::advance(at, random_.below(disk.log.size()));
  for (int i = 0; i < 3 && at != disk.log.end(); ++i, ++at) {
    const bool copied =
        std::any_of(cluster_.replicas.begin(), cluster_.replicas.end(), [&](const auto& other) {
          const auto copy = other.second.durable.log.find(at->first);
          return other.first != id && copy != other.second.durable.log.end() &&
                 copy->second == at->second;
        });
    if (copied && lost_once_.insert(at->first).second) {
      disk.lost.insert(at->first);
    }
  }
  cluster_.start(id);
}

void History::partition() {
  cluster_.cuts.clear();
  if (random_.bernoulli(1, 2)) {
    return;
  }
  const uint32_t alone = any();
  for (uint32_t other = 1; other <= size_; ++other) {
    cluster_.cuts.insert({alone, other});
    if (random_.bernoulli(2, 3)) {
      cluster_.cuts.insert({other, alone});
    }
  }
}

void History::note_applied(uint32_t id, const Entry& entry) {
  const auto [known, fresh] = committed_.try_emplace(entry.index.value(), entry);
  newest_applied_ = std::max(newest_applied_, entry.index);
  if (!fresh && known->second != entry) {
    fail("replica " + std::to_string(id) + " applies another entry at " +
         std::to_string(entry.index.value()));
  }
}

void History::take_down() {
  const auto add = [this](const std::string& text) { digest_ = hash64(text, digest_); };
  for (auto& [id, replica] : cluster_.replicas) {
    add(up(id) ? replica.node->describe() : "down");
    add(up(id) ? std::to_string(replica.node->deadline().nanos()) : "");
    add(replica.machine.words);
    add(std::to_string(replica.unsynced.size()));
  }
  for (const Message& message : cluster_.network) {
    std::string bytes;
    encode(message, bytes);
    add(render(message) + bytes);
  }
}

void History::examine() {
  take_down();
  for (uint32_t id = 1; id <= size_; ++id) {
    if (up(id)) {
      examine_changes(id);
    } else {
      seen_.erase(id);
    }
    if (up(id) && cluster_.node(id).has_diverged()) {
      fail("a leader lacks what is committed at " + std::to_string(id));
    }
    if (up(id) && cluster_.node(id).role() == Role::kLeader) {
      examine_leader(id);
      examine_lease(id);
    }
  }
}

// A caller may skip a replica whose changes() has not increased, so every change must be counted.
void History::examine_changes(uint32_t id) {
  const Node& node = cluster_.node(id);
  const auto [known, fresh] = seen_.try_emplace(id, node.change_count(), node.describe());
  if (!fresh && known->second.first == node.change_count() &&
      known->second.second != node.describe()) {
    fail("a change of " + std::to_string(id) + " was not counted");
  }
  known->second = {node.change_count(), node.describe()};
}

// A replica that may read under a lease must see every acknowledged write.
void History::examine_lease(uint32_t id) {
  const std::optional<Index> index = cluster_.node(id).lease_read_index(cluster_.now);
  if (index.has_value() && *index < newest_applied_) {
    fail("a lease read of " + std::to_string(id) + " at " + std::to_string(index->value()) +
         " misses entry " + std::to_string(newest_applied_.value()));
  }
}

void History::examine_leader(uint32_t id) {
  const Node& node = cluster_.node(id);
  const auto [known, fresh] = leaders_.try_emplace(node.term().value(), id);
  if (!fresh) {
    if (known->second != id) {
      fail("two leaders in term " + std::to_string(node.term().value()));
    }
    return;
  }
  // An entry that was applied anywhere must be in the log of every leader elected since.
  for (auto at = committed_.lower_bound(node.first_index().value()); at != committed_.end(); ++at) {
    if (node.term_at(Index(at->first)) != at->second.term) {
      fail("leader " + std::to_string(id) + " of term " + std::to_string(node.term().value()) +
           " lacks entry " + std::to_string(at->first));
      return;
    }
  }
}

// Once the faults stop, the group must recover by itself: one leader, equal logs, equal machines.
void History::heal() {
  cluster_.cuts.clear();
  cluster_.auto_persist = cluster_.auto_io = true;
  for (uint32_t id = 1; id <= size_; ++id) {
    if (!up(id)) {
      cluster_.start(id);
    }
    cluster_.persist(id);
    while (cluster_.io_one(id)) {
    }
    cluster_.node(id).wake(cluster_.now);
    cluster_.drain(id);
  }
  cluster_.run_until_idle();
  cluster_.advance(Duration::seconds(6), true);
  // Lost snapshot chunks are resent with a backoff of up to a minute.
  const auto sends_snapshot = [this] {
    const std::vector<PeerView> peers =
        cluster_.leader() == 0 ? std::vector<PeerView>() : cluster_.node(cluster_.leader()).peers();
    return std::any_of(peers.begin(), peers.end(), [](auto& peer) { return peer.snapshotting; });
  };
  for (int round = 0; round < 10 && sends_snapshot(); ++round) {
    cluster_.advance(Duration::seconds(6), true);
  }
  const uint32_t leader = cluster_.leader();
  if (leader == 0) {
    if (!excused()) {
      return fail("no leader without faults");
    }
    excused_ = true;
    return;
  }
  const Config config = cluster_.node(leader).config();
  for (uint32_t id = 1; id <= size_; ++id) {
    const Replica& replica = cluster_.at(id);
    const bool member = std::binary_search(config.voters.begin(), config.voters.end(), NodeId(id));
    if (member && !replica.node->has_holes() &&
        replica.machine.words != cluster_.at(leader).machine.words) {
      return fail("replica " + std::to_string(id) + " does not catch up");
    }
  }
}

uint64_t number_from_environment(const char* name, uint64_t fallback) {
  const char* text = std::getenv(name);
  return text == nullptr ? fallback : std::strtoull(text, nullptr, 10);
}

TEST(random_histories, preserve_all_raft_invariants) {
  choose_mutant();
  const uint64_t first = number_from_environment("RAFT_SEED", 1);
  const uint64_t seeds = number_from_environment("RAFT_SEEDS", 300);
  uint64_t committed = 0;
  uint64_t reads = 0;
  uint64_t excused = 0;
  for (uint64_t seed = first; seed < first + seeds; ++seed) {
    History history(seed);
    history.run(1500);
    ASSERT_EQ(history.failure(), "") << "replay with RAFT_SEED=" << seed << " RAFT_SEEDS=1";
    committed += history.committed();
    reads += history.reads();
    excused += history.was_excused() ? 1 : 0;
  }
  // The histories must commit and read enough, or they would prove nothing.
  EXPECT_GT(committed, seeds * 30);
  EXPECT_GT(reads, seeds * 5);
  EXPECT_LT(excused, seeds / 20 + 1);
  std::printf("%llu histories: %llu entries, %llu reads, %llu rightly without a leader\n",
              static_cast<unsigned long long>(seeds), static_cast<unsigned long long>(committed),
              static_cast<unsigned long long>(reads), static_cast<unsigned long long>(excused));
}

// The single-append fast path bypasses Ready. The replicas must reach the same states and send the
// same messages with and without it.
TEST(random_histories, are_identical_with_the_fast_path_for_single_appends) {
  const uint64_t first = number_from_environment("RAFT_SEED", 1);
  const uint64_t seeds = number_from_environment("RAFT_SEEDS", 100);
  uint64_t singles = 0;
  for (uint64_t seed = first; seed < first + seeds; ++seed) {
    History usual(seed, false);
    History singly(seed, true);
    for (int block = 0; block < 50; ++block) {
      usual.walk(20);
      singly.walk(20);
      ASSERT_EQ(singly.digest(), usual.digest())
          << "seed " << seed << ", before step " << 20 * (block + 1);
    }
    singles += singly.singles();
  }
  EXPECT_GT(singles, seeds * 15);
}

}  // namespace
}  // namespace quorate::raft::testing
