// SPDX-License-Identifier: Apache-2.0
// Runs the transcripts of the key-value machine. Each verb is encoded and decoded, as on a real
// node.
#include "kv/machine/state.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <functional>
#include <map>
#include <memory>
#include <string>

#include "kv/client/redis_translator.h"
#include "kv/machine/result_printer_test.h"
#include "kv/verbs/index_key.h"
#include "kv/verbs/json_field.h"
#include "state/restart_test.h"
#include "testing/transcript.h"

namespace quorate::kv {
namespace {

using testing::Line;
using testing::TranscriptError;

class KvScript final : public testing::TranscriptInterpreter {
 public:
  KvScript() : machine_(make()) {}

  std::string run(const Line& line) override {
    if (line.verb == "advance") {
      now_ = now_ + Duration::micros(testing::parse_duration_micros(line.arg(0)));
      return "";
    }
    if (line.verb == "due") {
      return run_due();
    }
    if (line.verb == "restart") {
      return restart(machine_, make());
    }
    if (const auto query = make_query(line); query.has_value()) {
      std::string bytes;
      std::string answer;
      encode(*query, bytes);
      machine_->query(bytes, now_, answer);
      return shown(decode_answer(answer));
    }
    if (const std::optional<TranslatedRequest> request = make_request(line); request.has_value()) {
      return apply(line, *request);
    }
    return shown(apply(line, make_command(line)));
  }

 private:
  static std::unique_ptr<AnyMachine> make() {
    return make_machine_adapter<State>(State::Options{.history_bytes_max = 4'096});
  }

  Answer apply(const Line& line, const Command& command) {
    std::string bytes;
    encode(line.has_option("fence") ? under(make_fence(line), command) : command, bytes);
    answer_.clear();
    machine_->apply(bytes, {now_, ++index_}, &answer_);
    machine_->check_invariants();
    return decode_answer(answer_);
  }

  // Sends the request as a RedisBatch, as the Api does.
  std::string apply(const Line& line, const TranslatedRequest& request) {
    if (const Status status = check(request); !status.ok()) {
      return status.to_string();
    }
    const RedisTranslator operations(request);
    const Answer answer = apply(line, Command(operations.batch()));
    const RedisBatchResult* const result = std::get_if<RedisBatchResult>(&answer);
    return result == nullptr ? shown(answer)
                             : AnswerPrinter(now_).text_of(operations.decoder().decode(*result));
  }

  // Applies due commands as the leader does, until none is left.
  std::string run_due() {
    uint64_t count = 0;
    uint64_t steps = 0;
    while (machine_->next_due() <= now_) {
      answer_.clear();
      machine_->apply(machine_->due_command(now_), {now_, ++index_}, &answer_);
      const Answer response = decode_answer(answer_);
      if (const auto* expired = std::get_if<ExpireResult>(&response)) {
        count += expired->count;
      } else {
        steps += std::get<AdminResult>(response).steps;
      }
    }
    machine_->check_invariants();
    return "expired " + std::to_string(count) +
           (steps == 0 ? "" : ", tended in " + std::to_string(steps) + " steps");
  }

  // --- From a line to a command --------------------------------------------------------------

  static KeyspaceId keyspace_of(const Line& line) {
    return KeyspaceId(static_cast<uint32_t>(line.option_number("keyspace", 0)));
  }
  static bool has_word(const Line& line, std::string_view word) {
    return std::find(line.args.begin(), line.args.end(), word) != line.args.end();
  }
  static Expiration lifetime_of(const Line& line, Expiration otherwise) {
    if (line.has_option("ttl")) {
      return {Expiration::Kind::kRelativeTtl, testing::parse_duration_micros(line.option("ttl"))};
    }
    if (line.has_option("until")) {
      return {Expiration::Kind::kUntil, testing::parse_duration_micros(line.option("until"))};
    }
    return has_word(line, "keep") ? Expiration::keep_ttl() : otherwise;
  }
  static WriteCondition condition_of(const Line& line) {
    if (line.has_option("version")) {
      return {WriteCondition::Kind::kVersion, line.option_number("version"), {}};
    }
    if (line.has_option("modified")) {
      return {WriteCondition::Kind::kModRevision, line.option_number("modified"), {}};
    }
    if (line.has_option("value")) {
      return {WriteCondition::Kind::kValue, 0, line.option("value")};
    }
    const std::string state = line.option("if", "");
    return {state == "absent"    ? WriteCondition::Kind::kAbsent
            : state == "present" ? WriteCondition::Kind::kPresent
                                 : WriteCondition::Kind::kNone,
            0,
            {}};
  }
  static int64_t signed_option(const Line& line, std::string_view name, int64_t otherwise) {
    return line.has_option(name) ? std::stoll(line.option(name)) : otherwise;
  }
  static std::vector<std::string_view> keys_of(const Line& line) {
    return {line.args.begin(), line.args.end()};
  }
  Range range_of(const Line& line) {
    if (line.has_option("prefix")) {
      return {line.option("prefix"), end_ = prefix_end(line.option("prefix"))};
    }
    return {begin_ = line.option("begin", ""), end_ = line.option("end", "")};
  }

  std::optional<Txn::Op> make_op(const Line& line) {
    const KeyspaceId keyspace = keyspace_of(line);
    if (line.verb == "put") {
      return Put{keyspace,           line.arg(0),
                 line.arg(1),        lifetime_of(line, {}),
                 condition_of(line), has_word(line, "previous")};
    }
    if (line.verb == "delete") {
      return Delete{keyspace, line.arg(0), condition_of(line), has_word(line, "previous")};
    }
    if (line.verb == "touch" || line.verb == "persist") {
      static const std::map<std::string, Touch::TtlCondition> kWhens = {
          {"", Touch::TtlCondition::kAlways},
          {"forever", Touch::TtlCondition::kIfNoTtl},
          {"ending", Touch::TtlCondition::kIfHasTtl},
          {"later", Touch::TtlCondition::kIfLater},
          {"sooner", Touch::TtlCondition::kIfSooner}};
      return Touch{keyspace, line.arg(0), lifetime_of(line, {}), kWhens.at(line.option("if", ""))};
    }
    if (line.verb == "incr") {
      return Increment{keyspace, line.arg(0), signed_option(line, "by", 1),
                       lifetime_of(line, Expiration::keep_ttl())};
    }
    if (line.verb == "append") {
      return Append{keyspace, line.arg(0), line.arg(1)};
    }
    if (line.verb == "set_range") {
      return SetRange{keyspace, line.arg(0), line.arg_number(1), line.arg(2)};
    }
    if (line.verb == "get") {
      return Get{keyspace, line.arg(0), !has_word(line, "bare")};
    }
    return std::nullopt;
  }

  std::optional<TranslatedRequest> make_request(const Line& line) {
    if (line.verb == "delete_many") {
      return DeleteMany{keyspace_of(line), keys_of(line)};
    }
    if (line.verb == "touch_many") {
      return TouchMany{keyspace_of(line), lifetime_of(line, {}), keys_of(line)};
    }
    if (line.verb == "txn") {
      return make_txn(line);
    }
    const auto as_request = []<class V>(const V& verb) -> std::optional<TranslatedRequest> {
      if constexpr (kIsTranslatedRequest<V>) {
        return verb;
      } else {
        return std::nullopt;
      }
    };
    const std::optional<Txn::Op> op = make_op(line);
    return op.has_value() ? std::visit(as_request, *op) : std::nullopt;
  }

  std::string commands_;
  Command make_command(const Line& line) {
    const KeyspaceId keyspace = keyspace_of(line);
    if (line.verb == "put") {
      return std::get<Put>(*make_op(line));
    }
    if (line.verb == "redis") {
      commands_.clear();
      redis::append_command(keys_of(line), commands_);
      return kv::RedisBatch{.keyspace = keyspace, .commands = commands_};
    }
    if (line.verb == "put_many") {
      PutMany command{keyspace, line.option("if", "") == "absent", {}};
      for (size_t at = 0; at + 1 < line.args.size(); at += 2) {
        command.items.push_back({line.args[at], line.args[at + 1], lifetime_of(line, {})});
      }
      return command;
    }
    if (line.verb == "delete_range") {
      return DeleteRange{keyspace, range_of(line), line.option_number("limit", 0)};
    }
    if (line.verb == "rate_limit") {
      return RateLimit{keyspace,
                       line.arg(0),
                       line.option_number("burst"),
                       line.option_number("tokens", 1),
                       Duration::micros(testing::parse_duration_micros(line.option("per", "1s"))),
                       line.option_number("cost", 1)};
    }
    if (line.verb == "set_keyspace") {
      return SetKeyspace{keyspace, line.option_number("revision"), line.option_number("keys", 0),
                         line.option_number("bytes", 0)};
    }
    if (line.verb == "set_compression") {
      return SetCompression{keyspace, line.option_number("revision"), line.option_number("above")};
    }
    if (line.verb == "create_index") {
      return CreateIndex{keyspace, line.arg(0), line.arg(1), has_word(line, "unique")};
    }
    if (line.verb == "drop_index") {
      return DropIndex{keyspace, line.arg(0)};
    }
    if (line.verb == "drop_keyspace") {
      return DropKeyspace{keyspace};
    }
    if (line.verb == "tend") {
      return Cleanup{line.option_number("limit")};
    }
    throw TranscriptError("unknown verb " + line.verb);
  }

  // fence=LOCK:TOKEN domain=1
  Fence make_fence(const Line& line) {
    const std::string text = line.option("fence");
    lock_ = text.substr(0, text.rfind(':'));
    return {DomainId(static_cast<uint32_t>(line.option_number("domain", 0))), lock_,
            Token(std::stoull(text.substr(text.rfind(':') + 1)))};
  }
  static Command under(const Fence& fence, const Command& command) {
    return std::visit(
        [&](const auto& fields) -> Command {
          if constexpr (kMayBeFenced<decltype(fields)>) {
            return Fenced{fence, fields};
          } else {
            throw TranscriptError("takes no fence");
          }
        },
        command);
  }

  // txn if "version a = 0" then "put a 1" "get a" else "get a"
  Txn make_txn(const Line& line) {
    Txn txn{keyspace_of(line), {}, {}, {}};
    lines_.clear();
    std::string part;
    for (const std::string& word : line.args) {
      if (word == "if" || word == "then" || word == "else") {
        part = word;
        continue;
      }
      const Line& step =
          *lines_.emplace_back(std::make_unique<Line>(testing::parse_line(word, line.number)));
      if (part == "if") {
        txn.compares.push_back(make_compare(step));
      } else {
        (part == "then" ? txn.then : txn.otherwise).push_back(make_op(step).value());
      }
    }
    return txn;
  }

  static Compare make_compare(const Line& line) {
    static const std::map<std::string, Compare::Property> kWhats = {
        {"version", Compare::Property::kVersion},
        {"created", Compare::Property::kCreated},
        {"modified", Compare::Property::kModified},
        {"value", Compare::Property::kValue}};
    static const std::map<std::string, Compare::Relation> kRelations = {
        {"=", Compare::Relation::kEqual},
        {"!=", Compare::Relation::kNotEqual},
        {"<", Compare::Relation::kLess},
        {">", Compare::Relation::kGreater}};
    Compare compare{line.arg(0), kWhats.at(line.verb), kRelations.at(line.arg(1))};
    if (compare.property == Compare::Property::kValue) {
      compare.value = line.arg(2);
    } else {
      compare.number = line.arg_number(2);
    }
    return compare;
  }

  std::optional<Query> make_query(const Line& line) {
    const KeyspaceId keyspace = keyspace_of(line);
    if (line.verb == "get") {
      return Get{keyspace, line.arg(0), !has_word(line, "bare")};
    }
    if (line.verb == "get_many") {
      return GetMany{keyspace, keys_of(line)};
    }
    if (line.verb == "scan") {
      return Scan{keyspace,
                  range_of(line),
                  has_word(line, "backwards"),
                  !has_word(line, "bare"),
                  line.option_number("limit", 0),
                  line.option_number("bytes", 0)};
    }
    if (line.verb == "changes") {
      return Changes{keyspace, begin_ = line.option("prefix", ""),
                     Revision(line.option_number("after", 0)), line.option_number("limit", 0),
                     line.option_number("bytes", 0)};
    }
    if (line.verb == "trail") {
      return ReadChangeFeed{Revision(line.option_number("after", 0)),
                            line.option_number("limit", 0), line.option_number("bytes", 0)};
    }
    if (line.verb == "stats") {
      return Stats{keyspace};
    }
    if (line.verb == "indexes") {
      return Indexes{keyspace};
    }
    if (line.verb == "find") {
      return make_find(line);
    }
    return std::nullopt;
  }

  // find INDEX [equals=V | from=V above=V to=V below=V] [next]
  // With "next", the query continues after the previous page.
  Query make_find(const Line& line) {
    find_after_ = has_word(line, "next") ? find_resume_ : "";
    begin_.clear();
    end_.clear();
    for (const auto& [name, text] : line.options) {
      std::string ordered;
      if (name == "limit" || name == "keyspace") {
        continue;
      }
      if (!append_ordered(parse_scalar(text), ordered)) {
        throw TranscriptError("no scalar: " + text);
      }
      if (name == "equals" || name == "from" || name == "above") {
        begin_ = name == "above" ? prefix_end(ordered) : ordered;
        end_ = name == "equals" ? prefix_end(ordered)
               : end_.empty()   ? type_upper_bound(ordered)
                                : end_;
      } else {
        end_ = name == "to" ? prefix_end(ordered) : ordered;
        begin_ = begin_.empty() ? type_lower_bound(ordered) : begin_;
      }
    }
    return Find{keyspace_of(line),
                line.arg(0),
                begin_,
                end_,
                find_after_,
                has_word(line, "backwards"),
                !has_word(line, "bare"),
                line.option_number("limit", 0),
                0};
  }

  // Remembers where a page ends, because the next line may continue from there.
  std::string shown(const Answer& answer) {
    if (const auto* const hits = std::get_if<FindResult>(&answer)) {
      find_resume_ = hits->resume;
    }
    return AnswerPrinter(now_).text_of(answer);
  }

  std::unique_ptr<AnyMachine> machine_;
  Stamp now_ = Stamp::from_millis(1'000'000);
  Index index_;
  std::string answer_;
  std::string begin_;
  std::string end_;
  std::string find_after_;
  std::string lock_;
  std::string find_resume_;
  std::vector<std::unique_ptr<Line>> lines_;
};

TEST(kv, behaviour_matches_the_transcripts) {
  testing::check_transcripts(QUORATE_TESTDATA, [] { return std::make_unique<KvScript>(); });
}

}  // namespace
}  // namespace quorate::kv
