// SPDX-License-Identifier: Apache-2.0
// Tests of the task verbs: their encoding, which old logs and snapshots contain, and the rights
// that they need.
#include "service/task/verbs.h"

#include <gtest/gtest.h>

#include <string>
#include <vector>

#include "base/prng.h"
#include "service/task/state.h"
#include "testing/seed.h"
#include "verb/check.h"
#include "verb/declared_test.h"
#include "verb/permit.h"
#include "verb/records_test.h"

namespace quorate::service::task {
namespace {

constexpr Duration kSecond = Duration::seconds(1);
const Stamp kAt = Stamp::from_micros(99);
const AttemptId kLeased = {RunNumber(3), TaskNumber(17), Sequence(300)};

Submit::Task full_task() {
  return {.name = "t",
          .payload = "x",
          .family = "f",
          .cpu = 2,
          .memory = 3,
          .slots = {{"g", 1}},
          .locks = {"l"},
          .labels = {"b"},
          .is_exclusive = true,
          .after = {TaskNumber(1)},
          .after_success = {TaskNumber(2)},
          .expected_duration = kSecond,
          .time_limit = kSecond,
          .retries = 4,
          .arguments = "a"};
}

TaskResult result() { return {kLeased, Verdict::kFailed, kSecond, 1, "m", "o", 5, "v", true}; }

std::vector<GoldenEncoding<Command>> commands() {
  return {
      {Submit{"r", "p", 4, {full_task()}, true, {.priority = 7}},
       "0001720170040101740178016602030101670101016c0101620101010102c0843dc0843d0104"
       "016101010700000000000000000000"},
      {Configure{"r", "p", {.weight = 2, .suite = "s"}}, "010172017000010200000000000101730000"},
      {Cancel{"r", "p", {TaskNumber(2)}, "w"}, "020172017001020177"},
      {Cancel{.run = kRollingRun, .pool = "p", .name = "t"}, "42057461736b73017000000174"},
      {Drop{"r", "p"}, "0301720170"},
      {Register{"w", "p", 2, 3, {{"g", 1}}, {"b"}, kSecond, "a:1", "s", {{"n", "v"}}},
       "0401770170020301016701010162c0843d03613a31017301016e0176"},
      {LeaseTasks{"w", "p", Sequence(7), 8, 9, {kLeased}, true},
       "05017701700708090103"
       "11ac0201"},
      {ReturnTasks{"p", {kLeased}, true, "y"}, "060170010311ac02010179"},
      {Report{"p", {result()}}, "070170010311ac0205c0843d01016d016f05017601"},
      {Drain{"w", "p", true}, "080177017001"},
      {Leave{"w", "p"}, "0901770170"},
      {RunDue{kAt, 5, {{"s", kSecond}}}, "0a630000000000000005010173c0843d"},
      {Rerun{"r", "p", {TaskNumber(2)}}, "0b017201700102"},
      {UpdateStatus{"w", "p", "s", {{"n", "v"}}}, "0c0177017001017301016e0176"},
  };
}

std::vector<GoldenEncoding<Query>> queries() {
  return {{Info{"r", "p"}, "0001720170"},
          {Wait{"r", "p"}, "0101720170"},
          {List{"r", "p", 3, 4, List::StateFilter::kFailed}, "0201720170030402"},
          {ListResults{"r", "p", ListResults::StateFilter::kFlaky, true, 3, 4, true, "t"},
           "030172017002010304010174"},
          {ListEvents{"r", "p", Sequence(3), true, 4, true}, "040172017003010401"},
          {ListWorkers{"p", "w", 4}, "050170017704"},
          {Audit{"r", "p", 3, 4}, "06017201700304"},
          {History{"s", "p", true, "t", 4},
           "0701730170010174"
           "04"},
          {Heartbeat{"w", "p", Sequence(7), {kLeased}}, "080177017007010311ac02"},
          {Stats{}, "09"},
          {FetchAssigned{"w", "p", Sequence(7), Sequence(8)}, "0a017701700708"}};
}

std::vector<Answer> answers() {
  const TaskCounts counts{1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13};
  const RunView run{
      "r",     "p", RunNumber(3), RunState::kEnded, RunOutcome::kFailed,  "why", 4, 5, 6, counts,
      kSecond, kAt, kAt,          {"w: no"},        {{{"busy"}, true, 2}}};
  const TaskView view{TaskNumber(1),
                      "t",
                      TaskState::kEnded,
                      true,
                      2,
                      Sequence(3),
                      "w",
                      "a",
                      kAt,
                      result(),
                      {{result(), true, "w", kAt}},
                      "a",
                      "x",
                      {"busy"},
                      kAt};
  return {
      Status(Code::kLeaseLost, "it has ended"),
      SubmitResult{1, 2, 3},
      ConfigureResult{true},
      CancelResult{2},
      DropResult{},
      RegisterResult{Sequence(7)},
      LeaseResult{{{kLeased, "t", "x", 1, kSecond}}, {{RunNumber(3), "r", "s"}}, Sequence(4)},
      ReturnTasksResult{1},
      ReportResult{{ResultDisposition::kCounted, ResultDisposition::kSuperseded}},
      DrainResult{1},
      LeaveResult{1},
      RunDueResult{2},
      HeartbeatResult{{kLeased}, true},
      run,
      WaitResult{true, RunOutcome::kPassed, counts},
      RunPage{{run}, true},
      TaskPage{{view}, true, 7},
      EventPage{{view}, true},
      WorkerPage{{{"w", "p", Sequence(7), 1, 2, 3, 4, {{"g", 1}}, {"b"}, "a", true, 5, 6, 7, kAt}},
                 true},
      AuditPage{RunState::kEnded,
                1,
                1,
                {{TaskNumber(1), Verdict::kPassed, Sequence(3), Sequence(4), 1, 2}},
                true},
      HistoryPage{{{"t", kSecond, 1, 2, 3, "pFf"}}, true, "t"},
      TaskStats{1, 2, 3, counts},
      RerunResult{"r"},
      UpdateStatusResult{true}};
}

TEST(task_verbs, the_encoding_of_commands_is_stable) { expect_golden(commands()); }
TEST(task_verbs, the_encoding_of_queries_is_stable) { expect_golden(queries()); }

TEST(task_verbs, tasks_of_closed_rolling_runs_are_found_by_name_after_a_snapshot) {
  State state;
  uint64_t index = 0;
  for (const char* const name : {"a", "b"}) {
    (void)state.apply(
        Submit{
            .run = kRollingRun, .tasks = {{.name = name}}, .seals_run = true, .is_rolling = true},
        {kAt, Index(++index)});
    state.check_invariants();
  }
  std::string image;
  for (const auto source = state.freeze(); source->next(4'096, image);) {
  }
  State restored;
  restored.restore_begin();
  ASSERT_TRUE(restored.restore_piece(image).ok() && restored.restore_end().ok());
  for (const char* const name : {"a", "b"}) {
    const Answer found = restored.query(ListResults{.run = kRollingRun, .name = name}, kAt);
    EXPECT_EQ(std::get<TaskPage>(found).tasks.at(0).name, name);
  }
}

TEST(task_verbs, records_of_all_releases_are_read) {
  expect_record<GroupCounters>({"010203040166"});
  expect_record<WorkerRecord>(
      {"01020301016606010169016a0a0b00000000000000010d010f1011120000000000000001740101760177"});
  expect_record<RunRecord>(
      {"0162016303040506070809016b0b0204016f01101112131415161718191a1b1c1d1e1f20210000"
       "000000000022000000000000002300000000000000"});
  expect_record<UnfitWorkerRecord>({"010163"});
  expect_record<Submit::Task>({"01620163016404050101680801016b01016d01010f0111121301150177",
                               "01620163016404050101680801016b01016d01010f011112130115017717",
                               "01620163016404050101680801016b01016d01010f011112130115017717"
                               "011900000000000000"});
  expect_record<TaskStatus>(
      {"040103040506070000000000000008016a0a010c000000000000000a010f1001720173130175",
       "040103040506070000000000000008016a0a010c000000000000000a010f100172017313017501",
       "040103040506070000000000000008016a0a010c000000000000000a010f100172017313017501"
       "1600000000000000"});
  expect_record<AttemptRecord>({"010163030105000000000000000a010809016b016c0c016e"});
  expect_record<TestHistoryRecord>({"0102030401660600000000000000"});
}

TEST(task_verbs, every_field_is_encoded) {
  expect_all_fields<Command>();
  expect_all_fields<Query>();
}

TEST(task_verbs, responses_round_trip_and_truncation_is_detected) {
  expect_answers_round_trip(answers());
}

TEST(task_verbs, the_number_of_tasks_per_submit_is_limited) {
  Submit submit = {.run = "r", .tasks = std::vector<Submit::Task>(1'000, {.name = "t"})};
  EXPECT_TRUE(check(submit).ok());
  submit.tasks.push_back(submit.tasks.front());
  EXPECT_EQ(check(submit).code(), Code::kTooLarge);
}

TEST(task_verbs, an_attempt_id_is_written_as_a_single_word) {
  EXPECT_EQ(text_of(kLeased), "3-17-300");
  EXPECT_EQ(*AttemptId::parse("3-17-300"), kLeased);
  for (const std::string_view wrong :
       {"", "3", "3-17", "3-17-", "3-17-0", "3-17-300-", "3-17-300x", "3--300", "-3-17-300",
        "3-4294967296-300", "99999999999999999999-1-1"}) {
    EXPECT_FALSE(AttemptId::parse(wrong).ok()) << wrong;
  }
}

TEST(task_verbs, arbitrary_bytes_are_handled_safely) {
  Prng prng(testing::seed(1));
  State state;
  uint64_t applied = 0;
  const std::vector<GoldenEncoding<Command>> all = commands();
  for (int round = 0; round < 30'000; ++round) {
    std::string bytes = noise(prng);
    if (prng.bernoulli(1, 2)) {
      bytes = verb_bytes(all[prng.below(all.size())].verb);
      bytes[prng.below(bytes.size())] = static_cast<char>(prng.below(256));
    }
    (void)read_answer<Answer>(bytes);
    const ApplyContext context{Stamp::from_micros(round), Index(static_cast<uint64_t>(round) + 1)};
    if (const Result<Command> command = State::decode_command(bytes); command.ok()) {
      (void)state.apply(*command, context);
      ++applied;
    }
    if (const Result<Query> query = State::decode_query(bytes); query.ok()) {
      (void)state.query(*query, context.at);
    }
    (void)state.ready_count(bytes);
  }
  EXPECT_GT(applied, 1'000u);
  state.check_invariants();
}

// Clients need rights on the run and its pool, and workers on their pool.
TEST(task_verbs, each_command_needs_its_rights) {
  const auto with = [](uint8_t bits) {
    return Caller{"ada", {{static_cast<uint8_t>(ServiceId::kTask), false, 0, "a/", bits}}};
  };
  const struct {
    Command command;
    uint8_t needs;
  } kRows[] = {
      {Submit{.run = "a/r", .pool = "a/p"}, rights::kWrite},
      {Configure{.run = "a/r", .pool = "a/p"}, rights::kWrite},
      {Cancel{.run = "a/r", .pool = "a/p"}, rights::kWrite},
      {Rerun{.run = "a/r", .pool = "a/p"}, rights::kWrite},
      {Drop{.run = "a/r", .pool = "a/p"}, rights::kAdmin | rights::kWrite},
      {Register{.worker = "w", .pool = "a/p"}, kWorkerRights},
      {LeaseTasks{.worker = "w", .pool = "a/p"}, kWorkerRights},
      {Report{.pool = "a/p"}, kWorkerRights},
      {Leave{.worker = "w", .pool = "a/p"}, kWorkerRights},
  };
  for (const auto& row : kRows) {
    for (const uint8_t right : {rights::kRead, rights::kWrite, rights::kAdmin}) {
      const Caller less = with(static_cast<uint8_t>(rights::kAll & ~right));
      const Code expected = (row.needs & right) != 0 ? Code::kPermissionDenied : Code::kOk;
      EXPECT_EQ(permit(&less, ServiceId::kTask, row.command).code(), expected)
          << row.command.index();
    }
  }
  const Caller ada = with(rights::kAll);
  EXPECT_FALSE(permit(&ada, ServiceId::kTask, Submit{.run = "b", .pool = "a/p"}).ok());
  EXPECT_FALSE(permit(&ada, ServiceId::kTask, Submit{.run = "a/r", .pool = "b"}).ok());
  EXPECT_FALSE(permit(&ada, ServiceId::kTask, Command(RunDue{})).ok());
}

// Checks each verb that has a pool. The caller has all rights, except on the pool "prod".
template <class... Verbs>
size_t refuse_foreign_pool(std::type_identity<std::variant<Verbs...>>) {
  const Caller ada{"ada", {{static_cast<uint8_t>(ServiceId::kTask), false, 0, "a/", rights::kAll}}};
  size_t attempted = 0;
  const auto try_one = [&]<class V>(V verb) {
    if constexpr (requires { verb.pool = std::string_view(); }) {
      auto name_all = [](std::string_view, auto& value, const auto&...) {
        if constexpr (std::same_as<decltype(value), std::string_view&>) {
          value = "a/x";
        }
      };
      V::fields(verb, name_all);
      EXPECT_TRUE(permit(&ada, ServiceId::kTask, verb).ok()) << V::kVerb.name;
      verb.pool = "prod";
      EXPECT_FALSE(permit(&ada, ServiceId::kTask, verb).ok()) << V::kVerb.name;
      ++attempted;
    }
  };
  (try_one(Verbs()), ...);
  return attempted;
}

TEST(task_verbs, no_command_can_access_a_pool_without_permission) {
  EXPECT_GE(refuse_foreign_pool(std::type_identity<Command>()), 10u);
  EXPECT_GE(refuse_foreign_pool(std::type_identity<Query>()), 10u);
}

TEST(task_verbs, commands_with_fields_of_maximum_length_can_be_applied) {
  const std::string name(limits::kNameBytesMax, 'n');
  const std::string payload(limits::kTaskPayloadBytesMax, 'p');
  const std::string task_name(limits::kTaskNameBytesMax, 't');
  const std::string output(limits::kTaskOutputBytesMax, 'o');
  const std::string message(limits::kTaskMessageBytesMax, 'm');
  const std::vector<std::string_view> names(limits::kTaskRequirementsMax, name);
  const std::vector<ResourceAmount> slots(limits::kTaskRequirementsMax, {name, 1});
  State state;
  uint64_t index = 0;
  const auto run = [&](const Command& command) {
    return code_from_bytes(state, command, {Stamp::from_millis(1), Index(++index)});
  };
  Submit submit{.run = name, .pool = name, .tasks = std::vector<Submit::Task>(40)};
  submit.settings = {.retries = 2, .suite = name, .shared_data = payload};
  for (size_t at = 0; at < submit.tasks.size(); ++at) {
    submit.tasks[at] = {.name = task_name, .payload = payload, .family = name};
  }
  submit.tasks.front().slots = {{name, 1}};
  submit.tasks.front().locks = names;
  submit.tasks.front().labels = names;
  EXPECT_EQ(run(submit), Code::kOk);
  const std::vector<TaskNumber> others(limits::kTaskDependenciesMax, TaskNumber(1));
  EXPECT_EQ(run(Submit{.run = name,
                       .pool = name,
                       .tasks = {{.name = "t", .after = others, .after_success = others}}}),
            Code::kOk);
  EXPECT_EQ(run(Register{.worker = name,
                         .pool = name,
                         .slots = slots,
                         .labels = names,
                         .address = std::string_view(name).substr(0, limits::kAddressBytesMax)}),
            Code::kOk);
  EXPECT_EQ(run(LeaseTasks{.worker = name, .pool = name}), Code::kOk);
  const AttemptId attempt{RunNumber(1), TaskNumber(1), Sequence(index)};
  EXPECT_EQ(run(Report{.pool = name,
                       .results = {{.attempt = attempt,
                                    .verdict = Verdict::kFailed,
                                    .message = message,
                                    .output = output,
                                    .value = payload}}}),
            Code::kOk);
  EXPECT_EQ(run(LeaseTasks{.worker = name, .pool = name}), Code::kOk);
  const AttemptId second{RunNumber(1), TaskNumber(1), Sequence(index)};
  EXPECT_EQ(
      run(ReturnTasks{.pool = name, .attempts = {second}, .refuses_runs = true, .reason = name}),
      Code::kOk);
  EXPECT_EQ(run(Cancel{.run = name, .pool = name, .reason = name}), Code::kOk);
  state.check_invariants();
}

TEST(task_verbs, a_page_does_not_end_between_workers_of_the_same_name) {
  const WorkerPage page = ListWorkers{.limit = 1}.merge(
      {{.workers = {{.name = "a", .pool = "p"}}},
       {.workers = {{.name = "a", .pool = "q"}, {.name = "b", .pool = "q"}}}});
  EXPECT_EQ(page.workers.size(), 2u);
  EXPECT_TRUE(page.more);
}

}  // namespace
}  // namespace quorate::service::task
