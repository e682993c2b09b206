// SPDX-License-Identifier: Apache-2.0
// Fuzz targets for the state machines, with arbitrary commands, queries and time steps. A replica
// restored from a snapshot gets the same entries from then on, and must stay equal.
#include <algorithm>
#include <map>
#include <memory>
#include <string>

#include "coherence/state.h"
#include "kv/founded_test.h"
#include "kv/machine/state.h"
#include "meta/state.h"
#include "server/services/all_services.h"
#include "service/lock/state.h"
#include "service/queue/state.h"
#include "service/stream/state.h"
#include "service/task/state.h"
#include "state/group_machine.h"
#include "test/fuzz/any_verb_test.h"
#include "verb/api.h"
#include "verb/bytes.h"

namespace quorate::fuzz {
namespace {

using state::GroupMachine;
using state::ServiceId;

const state::Registry& all_machines() {
  static const state::Registry kRegistry = [] {
    state::Registry registry;
    server::register_all_machines(registry, nullptr);
    return registry;
  }();
  return kRegistry;
}

std::string image_of(GroupMachine& machine) {
  std::string image;
  for (const auto source = machine.freeze(); source->next(4'096, image);) {
  }
  return image;
}

Status restore(GroupMachine& machine, std::string_view image, size_t piece) {
  machine.restore_begin();
  for (size_t at = 0; at < image.size(); at += piece) {
    RETURN_IF_ERROR(machine.restore_piece(image.substr(at, piece)));
  }
  return machine.restore_end();
}

// The subjects that blocked clients wait for, each with its tag (verb/waiters.h).
using Subjects = std::map<std::string, uint64_t>;

class Replicas final : private state::AnswerSink {
 public:
  explicit Replicas(ServiceId service)
      : service_(service), group_(service == ServiceId::kMeta ? 0 : 1) {}

  [[nodiscard]] Stamp now() const { return now_; }
  [[nodiscard]] Subjects& subjects() { return subjects_; }

  void apply(std::string_view body, state::IdempotencyKey key = {}) {
    state::BatchWriter batch;
    batch.add({.service = service_, .key = key, .body = body});
    apply(batch);
  }
  void query(std::string_view body) {
    answers_.clear();
    ASSERT(first_.query(service_, body, now_, answers_).ok());
  }
  // Advances time, and applies due commands as the leader does.
  void pass(Duration time) {
    now_ = now_ + time;
    for (int round = 0; round < 20 && first_.next_due() <= now_; ++round) {
      state::BatchWriter batch;
      first_.add_due_commands(now_, batch);
      if (batch.empty()) {
        break;
      }
      apply(batch);
    }
  }
  void copy() {
    second_ = std::make_unique<GroupMachine>(all_machines(), group_);
    const Status status = restore(*second_, image_of(first_), 1'000);
    ASSERT(status.ok(), "a machine restores its own snapshot");
    ASSERT(second_->digest() == first_.digest());
  }
  // A damaged image must be rejected, and must leave the machine usable.
  void damage(Input& input) {
    const std::string image = input.changed(image_of(first_));
    GroupMachine machine(all_machines(), group_);
    // Restoring a large image in one-byte pieces would exceed the time limit for an input.
    const size_t piece = 1 + input.below(2'000) + image.size() / 20'000;
    if (restore(machine, image, piece).ok()) {
      ASSERT(machine.digest() == first_.digest());
    }
    machine.check_invariants();
  }
  void check() {
    first_.check_invariants();
    if (second_ != nullptr) {
      second_->check_invariants();
    }
  }

 private:
  void apply(state::BatchWriter& batch) {
    const std::string payload = batch.build();
    const state::ApplyContext context{now_, ++index_};
    Subjects idle = subjects_;
    std::erase_if(idle, [this](const auto& subject) { return is_ready(subject.first); });
    answers_.clear();
    ASSERT(first_.apply(payload, context, this).ok());
    const state::GroupChanges changes = first_.take_changes();
    for (const auto& [subject, tag] : idle) {
      ASSERT(!is_ready(subject) || changes.affects_all_of(service_) ||
                 std::ranges::count(changes.tags, tag, &state::ChangeTag::number) != 0,
             "a change that lets a blocked client continue has its tag");
    }
    ASSERT(first_.work_max() <= state::kCommandWorkMax, "every command keeps to the budget");
    if (second_ != nullptr) {
      const std::string answers = std::exchange(answers_, {});
      ASSERT(second_->apply(payload, context, this).ok());
      ASSERT(second_->digest() == first_.digest(), "a restored replica stays equal");
      ASSERT(answers_ == answers, "a restored replica gives the same answers");
    }
  }
  [[nodiscard]] bool is_ready(std::string_view subject) const {
    return first_.service(service_)->ready_count(subject) != 0;
  }
  void on_answer(size_t, const Status&, std::string_view answer) override {
    answers_.append(answer);
  }

  const ServiceId service_;
  const GroupId group_;
  GroupMachine first_{all_machines(), group_};
  std::unique_ptr<GroupMachine> second_;
  Stamp now_ = Stamp::from_millis(1'700'000'000'000);
  Index index_;
  std::string answers_;
  Subjects subjects_;
};

// Generates the encoded commands and queries of one service.
struct Speaker {
  ServiceId service;
  std::string (*command)(Input& input, Replicas& replicas);
  std::string (*query)(Input& input, Replicas& replicas);
};

template <class State, class Variant>
std::string any_bytes(Input& input, Replicas& replicas) {
  AnyVerb any(input, replicas.now());
  const Variant made = any.make<Variant>();
  std::visit(
      [&]<class V>(const V& each) {
        if constexpr (verb::MayBlock<V>) {
          replicas.subjects()[verb::subject_of_wait(each)] = verb::tag_of_wait<State>(each);
        }
      },
      made);
  std::string bytes;
  (void)verb::write_verb<Variant>(made, bytes);
  return bytes;
}

// Skips undecodable commands: they would halt the replica, and no node proposes them.
template <class State>
std::string any_command(Input& input, Replicas& replicas) {
  const std::string bytes = any_bytes<State, typename State::Command>(input, replicas);
  return State::decode_command(bytes).status().code() == Code::kCorrupted ? "" : bytes;
}

std::string any_place(Input& input, Replicas&) {
  using coherence::RegionEpoch;
  return coherence::State::encode_command(
      input.flag()
          ? coherence::State::Command{Duration::millis(input.byte())}
          : coherence::State::Command{
                .region = input.byte(),
                .region_epoch = RegionEpoch{
                    input.number(), static_cast<RegionEpoch::RegionStage>(input.below(3))}});
}

template <class State>
constexpr Speaker speaker_of(ServiceId service) {
  return {service, any_command<State>, any_bytes<State, typename State::Query>};
}
constexpr Speaker kSpeakers[] = {speaker_of<kv::State>(ServiceId::kKv),
                                 speaker_of<service::lock::State>(ServiceId::kLock),
                                 speaker_of<service::queue::State>(ServiceId::kQueue),
                                 speaker_of<service::task::State>(ServiceId::kTask),
                                 speaker_of<service::stream::State>(ServiceId::kStream),
                                 speaker_of<meta::State>(ServiceId::kMeta),
                                 {ServiceId::kCache, any_place, any_place}};

void drive(const Speaker& speaker, Input& input, Replicas& replicas) {
  constexpr Duration kPauses[] = {Duration::millis(1), Duration::millis(100), Duration::seconds(2),
                                  Duration::seconds(61), Duration::seconds(40 * 86'400)};
  if (speaker.service == ServiceId::kMeta && !input.flag()) {
    replicas.apply(kv::bootstrap_command(3));
  }
  for (int steps = 0; steps < 64 && !input.empty(); ++steps) {
    const size_t step = input.below(16);
    if (step < 11) {
      const auto key =
          step == 10 ? state::IdempotencyKey::of(input.text()) : state::IdempotencyKey();
      if (const std::string body = speaker.command(input, replicas); !body.empty()) {
        replicas.apply(body, key);
      }
    } else if (step < 13) {
      replicas.query(speaker.query(input, replicas));
    } else if (step < 15) {
      replicas.pass(input.one_of(kPauses));
    } else {
      replicas.copy();
    }
  }
}

void run_machine(Input& input, const Speaker& speaker) {
  Replicas replicas(speaker.service);
  drive(speaker, input, replicas);
  replicas.check();
  replicas.copy();
}

template <size_t kAt>
void run_service(Input& input) {
  run_machine(input, kSpeakers[kAt]);
}

// The choices for the damage come first, so that appending commands does not change them.
void run_images(Input& input) {
  Input damage(input.bytes(64));
  const Speaker& speaker = input.one_of(kSpeakers);
  Replicas replicas(speaker.service);
  drive(speaker, input, replicas);
  replicas.damage(damage);
}

}  // namespace

std::span<const Target> machine_targets() {
  static constexpr Target kTargets[] = {{"kv", run_service<0>},     {"lock", run_service<1>},
                                        {"queue", run_service<2>},  {"task", run_service<3>},
                                        {"stream", run_service<4>}, {"meta", run_service<5>},
                                        {"cache", run_service<6>},  {"images", run_images}};
  return kTargets;
}

}  // namespace quorate::fuzz
