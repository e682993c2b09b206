// SPDX-License-Identifier: Apache-2.0
// Runs the transcripts of the queue machine. Each verb is encoded and decoded, as on a real node.
#include "service/queue/state.h"

#include <gtest/gtest.h>

#include <memory>
#include <optional>
#include <string>

#include "verb/machine_script_test.h"

namespace quorate::service::queue {
namespace {

using testing::Line;
using testing::TranscriptError;

std::string text(uint64_t number) { return std::to_string(number); }

std::string seconds(Duration duration) {
  const int64_t millis = duration.millis();
  return millis % 1'000 == 0 ? std::to_string(millis / 1'000) + "s" : std::to_string(millis) + "ms";
}

class QueueScript final : public MachineScript<State> {
  std::string run_verb(const Line& line) override {
    if (line.verb == "due") {
      return run_due<RunDueResult>();
    }
    if (line.verb == "ready") {
      std::string printed;
      for (const std::string_view queue : line.args) {
        printed += text(machine().ready_count(consumer_wait_key(queue, 1))) + " ";
      }
      return printed + "ready";
    }
    if (const std::optional<Query> query = make_query(line)) {
      return shown(ask(*query));
    }
    return shown(apply(make_command(line)));
  }

  // --- From a line to a command --------------------------------------------------------------

  static Produce::Message message_of(const Line& line, std::string_view body) {
    Produce::Message message{.body = body};
    message.key = line.has_option("key") ? line.option("key") : std::string_view();
    message.priority = line.option_number("priority", 0);
    message.delay = duration_of(line, "delay");
    message.ttl = duration_of(line, "ttl");
    message.dedup_id = line.has_option("id") ? line.option("id") : std::string_view();
    if (line.has_option("header")) {
      message.headers = {{"h", line.option("header")}};
    }
    return message;
  }

  static std::vector<Receipt> receipts_of(const Line& line) {
    std::vector<Receipt> receipts;
    for (size_t at = 1; at < line.args.size(); ++at) {
      const Result<Receipt> receipt = Receipt::parse(line.args[at]);
      if (!receipt.ok()) {
        throw TranscriptError(receipt.status().message());
      }
      receipts.push_back(*receipt);
    }
    return receipts;
  }

  // Parses a command on messages, with a fence if the line has fence=LOCK:TOKEN.
  static std::optional<Command> make_fenced(const Line& line) {
    Fenced fenced;
    if (line.verb == "produce") {
      Produce produce{line.arg(0), {}};
      for (size_t at = 1; at < line.args.size(); ++at) {
        produce.messages.push_back(message_of(line, line.args[at]));
      }
      fenced.op = produce;
    } else if (line.verb == "consume") {
      fenced.op = Consume{line.arg(0), line.option_number("limit", 1), duration_of(line, "lease")};
    } else if (line.verb == "ack") {
      fenced.op = Ack{line.arg(0), receipts_of(line)};
    } else if (line.verb == "nack") {
      fenced.op = Nack{line.arg(0), receipts_of(line), duration_of(line, "delay"),
                       line.has_option("unheard")};
    } else if (line.verb == "extend") {
      fenced.op = Extend{line.arg(0), receipts_of(line), duration_of(line, "lease")};
    } else {
      return std::nullopt;
    }
    if (line.has_option("fence")) {
      const std::string_view fence = line.option("fence");
      const size_t colon = fence.find(':');
      fenced.fence = {
          {}, fence.substr(0, colon), Token(testing::parse_number(fence.substr(colon + 1)))};
      return fenced;
    }
    return std::visit([](const auto& op) { return Command(op); }, fenced.op);
  }

  static Command make_command(const Line& line) {
    if (const std::optional<Command> command = make_fenced(line)) {
      return *command;
    }
    const MessageId through(line.option_number("through", 0));
    if (line.verb == "append") {
      Append append{line.arg(0), line.arg(1), testing::parse_number(line.arg(2)), {}};
      append.bodies.assign(line.args.begin() + 3, line.args.end());
      return append;
    }
    if (line.verb == "purge") {
      return Purge{line.arg(0), line.has_option("dead"), through};
    }
    if (line.verb == "redrive") {
      return Redrive{line.arg(0), through};
    }
    if (line.verb == "drop") {
      return Drop{line.arg(0)};
    }
    if (line.verb != "configure") {
      throw TranscriptError("unknown verb " + line.verb);
    }
    Configure configure{.queue = line.arg(0)};
    const auto number = [&line](std::string_view name) {
      return line.has_option(name) ? std::optional<uint64_t>(line.option_number(name, 0))
                                   : std::nullopt;
    };
    const auto duration = [&line](std::string_view name) {
      return line.has_option(name) ? std::optional<Duration>(duration_of(line, name))
                                   : std::nullopt;
    };
    const auto flag = [&line](std::string_view name) {
      return line.has_option(name) ? std::optional<bool>(line.option(name) == "yes") : std::nullopt;
    };
    configure.lease = duration("lease");
    configure.ttl = duration("ttl");
    configure.dedup_window = duration("dedup");
    configure.deliveries_max = number("deliveries");
    configure.messages_max = number("messages");
    configure.bytes_max = number("bytes");
    configure.drops_oldest = flag("drops");
    configure.paused = flag("paused");
    return configure;
  }

  static std::optional<Query> make_query(const Line& line) {
    if (line.verb == "info") {
      return Info{line.arg(0)};
    }
    if (line.verb == "list") {
      return List{line.has_arg(0) ? line.arg(0) : std::string_view(),
                  line.has_option("after") ? line.option("after") : std::string_view(),
                  line.option_number("limit", 0)};
    }
    if (line.verb == "peek") {
      return Peek{line.arg(0), line.has_option("dead"), MessageId(line.option_number("after", 0)),
                  line.option_number("limit", 100)};
    }
    if (line.verb == "stats") {
      return Stats{};
    }
    return std::nullopt;
  }

  // --- From an answer to lines ---------------------------------------------------------------

  std::string shown(const Answer& answer) {
    return std::visit([&](const auto& fields) { return show(fields); }, answer);
  }

  static std::string show(const Status& status) { return status.to_string(); }
  static std::string show(const ConfigureResult& answer) {
    return answer.created ? "made" : "changed";
  }
  static std::string show(const ProduceResult& answer) {
    std::string printed = "sent";
    for (const ProduceResult::ProducedId& place : answer.messages) {
      printed += " " + text(place.id.value()) + (place.is_new ? "" : " (known)");
    }
    return printed;
  }
  [[nodiscard]] std::string show_message(const MessageView& message) const {
    std::string printed = std::string(message.body);
    printed += message.key.empty() ? "" : " key " + std::string(message.key);
    printed += message.priority == 0 ? "" : " priority " + text(message.priority);
    for (const MessageHeader& header : message.headers) {
      printed += " " + std::string(header.name) + "=" + std::string(header.value);
    }
    printed += message.deliveries < 2 ? "" : ", delivered " + text(message.deliveries) + " times";
    return printed;
  }
  std::string show(const ConsumeResult& answer) {
    if (answer.messages.empty()) {
      return "nothing";
    }
    std::string printed;
    for (const MessageView& message : answer.messages) {
      printed += text_of(answer.receipt_of(message)) + " " + show_message(message) + "\n";
    }
    return printed;
  }
  std::string show(const ReceiptBatchResult& answer) {
    std::string printed = text(answer.processed_count) + " done";
    printed += answer.lease_end == Stamp() ? "" : ", for " + seconds(answer.lease_end - now());
    for (const Receipt& receipt : answer.stale_receipts) {
      printed += ", stale " + text_of(receipt);
    }
    return printed;
  }
  static std::string show(const BulkOperationResult& answer) {
    return text(answer.count) + " moved" +
           (answer.more ? ", more through " + text(answer.last_message_id.value()) : "");
  }
  static std::string show(const DropResult&) { return "gone"; }
  static std::string show(const RunDueResult& answer) { return text(answer.count); }
  static std::string show(const MessageCounts& counts) {
    std::string printed;
    const auto show_one = [&](std::string_view name, uint64_t number, const Rule&) {
      printed +=
          number == 0 ? "" : (printed.empty() ? "" : ", ") + text(number) + " " + std::string(name);
    };
    MessageCounts::fields(counts, show_one);
    return printed.empty() ? "nothing" : printed;
  }
  std::string show(const QueueDetails& answer) {
    return show(answer.counts) + "\nlease " + seconds(answer.settings.lease) + ", oldest " +
           (answer.oldest_produced_at == Stamp() ? "none"
                                                 : seconds(now() - answer.oldest_produced_at)) +
           (answer.settings.is_paused ? ", paused" : "");
  }
  static std::string show(const QueuePage& answer) {
    std::string printed;
    for (const QueuePage::Summary& queue : answer.queues) {
      printed += std::string(queue.name) + ": " + show(queue.counts) + "\n";
    }
    return printed + (answer.more ? "more" : "end");
  }
  std::string show(const MessagePage& answer) {
    std::string printed;
    for (const MessageView& message : answer.messages) {
      const bool lasts =
          message.state == MessageState::kDelayed || message.state == MessageState::kInFlight;
      printed += text(message.id.value()) + " " +
                 std::string(kNamesOf<MessageState>[static_cast<size_t>(message.state)]) +
                 (lasts ? " for " + seconds(message.state_timestamp - now()) : "") + ": " +
                 show_message(message) + "\n";
    }
    return printed + (answer.more ? "more" : "end");
  }
  static std::string show(const ExportPage& answer) {
    return text(answer.messages.size()) + " copied";
  }
  static std::string show(const PartitionMismatch& answer) {
    return "it has " + text(answer.partitions) + " partitions";
  }
  static std::string show(const PartitionList& answer) {
    return "partition " + text(answer.partitions.front().partition);
  }
  static std::string show(const QueueStats& answer) {
    return text(answer.queues) + " queues: " + show(answer.counts);
  }
};

void check_transcripts_at(uint8_t level) {
  testing::check_transcripts(QUORATE_TESTDATA, [level] {
    auto script = std::make_unique<QueueScript>();
    script->set_level(level);
    return script;
  });
}

TEST(queue_state, behaviour_matches_the_transcripts) {
  state::expect_steps(5'130, [] { check_transcripts_at(2); });
  state::expect_steps(5'130, [] { check_transcripts_at(3); });
}

TEST(queue_state, an_empty_state_machine_has_a_zero_digest) { EXPECT_EQ(State().digest(), 0u); }

TEST(queue_state, a_damaged_snapshot_leaves_an_empty_state_machine) {
  State state;
  const ApplyContext context{Stamp::from_millis(1), Index(1)};
  (void)state.apply(
      Produce{"q",
              {{.body = "a", .key = "k", .ttl = Duration::seconds(9), .dedup_id = "id"},
               {.body = "b", .delay = Duration::seconds(1)}}},
      context);
  (void)state.apply(Consume{.queue = "q"}, context);
  expect_cut_images_to_be_refused(state);
}

// A purge proceeds in bounded steps, and spares messages that arrive after it began.
TEST(queue_state, a_large_queue_is_purged_incrementally) {
  State state;
  const ApplyContext context{Stamp::from_millis(1), Index(1)};
  constexpr size_t kMessages = 2'500;
  (void)state.apply(Produce{"q", std::vector<Produce::Message>(kMessages, {.body = "x"})}, context);
  Purge purge{.queue = "q"};
  size_t steps = 0;
  size_t count = 0;
  for (bool more = true; more; ++steps) {
    const BulkOperationResult moved = std::get<BulkOperationResult>(state.apply(purge, context));
    (void)state.apply(Produce{"q", {{.body = "new"}}}, context);
    purge.through_id = moved.last_message_id;
    count += moved.count;
    more = moved.more;
  }
  EXPECT_EQ(count, kMessages);
  EXPECT_EQ(steps, 3u);
  EXPECT_EQ(state.ready_count(consumer_wait_key("q", 1)), steps);
  state.check_invariants();
}

// Redriving reads and rewrites each message, so large ones are moved a few at a time.
TEST(queue_state, large_dead_letters_are_redriven_incrementally) {
  State state;
  const ApplyContext context{Stamp::from_millis(1), Index(1)};
  const std::string body(3 * 1024 * 1024, 'x');
  constexpr size_t kMessages = 5;
  (void)state.apply(Configure{.queue = "q", .deliveries_max = 1}, context);
  for (size_t message = 0; message < kMessages; ++message) {
    (void)state.apply(Produce{"q", {{.body = body}}}, context);
    const auto taken = std::get<ConsumeResult>(state.apply(Consume{.queue = "q"}, context));
    (void)state.apply(Nack{"q", {taken.receipt_of(taken.messages.front())}}, context);
  }
  Redrive redrive{.queue = "q"};
  std::vector<uint64_t> counts;
  for (bool more = true; more;) {
    const BulkOperationResult moved = std::get<BulkOperationResult>(state.apply(redrive, context));
    redrive.through_id = moved.last_message_id;
    counts.push_back(moved.count);
    more = moved.more;
  }
  EXPECT_EQ(counts, (std::vector<uint64_t>{3, 2}));
  EXPECT_EQ(state.ready_count(consumer_wait_key("q", 1)), kMessages);
  state.check_invariants();
}

// Each lock that fences a write leaves a mark, which uses memory. Acknowledgements free memory.
TEST(queue_state, a_full_queue_can_be_drained_under_a_fence_but_stores_a_bounded_number_of_fences) {
  State state({.bytes_max = 100'000});
  const ApplyContext context{Stamp::from_millis(1), Index(1)};
  const auto code_of = [&](const Command& command) {
    const Answer answer = state.apply(command, context);
    const Status* const refusal = std::get_if<Status>(&answer);
    return refusal == nullptr ? Code::kOk : refusal->code();
  };
  const auto fenced = [](std::string_view lock, uint64_t token, const Fenced::Op& op) {
    return Fenced{{.lock = lock, .token = Token(token)}, op};
  };
  uint64_t locks = 0;
  const auto fence_off_all = [&] {
    while (locks < 10'000 && code_of(fenced("lock " + std::to_string(++locks), 1,
                                            Consume{.queue = "none"})) == Code::kOk) {
    }
  };
  while (code_of(Produce{"q", {{.body = "x"}}}) == Code::kOk) {
  }
  ASSERT_EQ(code_of(fenced("consumer", 5, Consume{.queue = "q"})), Code::kOk);
  const auto taken = std::get<ConsumeResult>(state.apply(Consume{.queue = "q"}, context));
  const Ack ack{"q", {taken.receipt_of(taken.messages.front())}};

  fence_off_all();
  ASSERT_LT(locks, 10'000u);
  const uint64_t digest = state.digest();
  EXPECT_EQ(code_of(fenced("new", 5, Extend{"other", ack.receipts})), Code::kQuotaExceeded);
  EXPECT_EQ(state.digest(), digest) << "a refusal changes nothing";
  EXPECT_EQ(code_of(fenced("consumer", 5, Extend{"q", ack.receipts})), Code::kOk);

  EXPECT_EQ(code_of(fenced("new", 5, ack)), Code::kOk);
  EXPECT_EQ(code_of(fenced("new", 4, ack)), Code::kPreconditionFailed) << "it has left its mark";
  fence_off_all();
  EXPECT_EQ(code_of(fenced("newest", 5, ack)), Code::kQuotaExceeded) << "it would free nothing";
  state.check_invariants();
}

}  // namespace
}  // namespace quorate::service::queue
