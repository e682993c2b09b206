// SPDX-License-Identifier: Apache-2.0
// Every family of commands as a story: a line is sent as it stands, and what comes back is shown
// byte for byte, with a blank for each end of a line and \xHH for what cannot be printed.
//
//   name> GET k          from another connection, by that name (without: a)
//   advance 10s          time passes          hold, release N, release_back N   answers wait
//   poll, leave NAME      locks are looked after; a peer goes
//   delay NAME, deliver NAME      responses to a peer are written but do not arrive; they arrive
//   keyspace NAME [partitions], drop NAME         tend     as leaders do     tick     watches go on
//   led no, weather unavailable, leaderless yes, guarded, forget NAME           as the words say
//   gate waits, goes_on, answers       from now on it checks later, or at once; it checks what
//   waits
#include <gtest/gtest.h>

#include "server/resp_rig_test.h"
#include "testing/transcript.h"

namespace quorate::resp {
namespace {

using testing::Line;

std::string shown(std::string_view bytes) {
  std::string text;
  for (size_t at = 0; at < bytes.size(); ++at) {
    const auto byte = static_cast<uint8_t>(bytes[at]);
    if (bytes.substr(at, 2) == "\r\n") {
      text += ' ';
      ++at;
    } else if (byte == '\n') {
      text += "\n";
    } else if (byte < 0x20 || byte >= 0x7f) {
      char hex[8];
      std::snprintf(hex, sizeof(hex), "\\x%02x", byte);
      text += hex;
    } else {
      text += bytes[at];
    }
  }
  return text;
}

// Knows ann, by the password "secret", for what begins with "ann:"; and the token "root".
class TestGate final : public listener::Gate {
 public:
  void admit(const listener::Credentials& credentials, std::string_view, Admitted done) override {
    if (waits_) {
      waiting_.emplace_back(credentials, std::move(done));
    } else {
      answer(credentials, done);
    }
  }
  void note(std::string_view, std::string_view, std::string_view, std::string_view) override {}
  void wait(bool waits) { waits_ = waits; }
  void answer_all() {
    for (auto& [credentials, done] : std::exchange(waiting_, {})) {
      answer(credentials, done);
    }
  }

  bool knows_ann = true;

 private:
  void answer(const listener::Credentials& credentials, Admitted& done) const {
    if (credentials.user.empty() && credentials.secret == "root") {
      done(std::make_shared<const Caller>(
          "root", std::vector<Caller::Grant>{{Caller::kEveryService, true, 0, "", rights::kAll}}));
    } else if (knows_ann && credentials.user == "ann" && credentials.secret == "secret") {
      const auto kv = static_cast<uint8_t>(state::ServiceId::kKv);
      done(std::make_shared<const Caller>(
          "ann", std::vector<Caller::Grant>{
                     {kv, false, Caller::kDefaultScope, "ann:", rights::kRead | rights::kWrite}}));
    } else {
      done(Status(Code::kUnauthenticated, "wrong credentials"));
    }
  }

  bool waits_ = false;
  std::vector<std::pair<listener::Credentials, Admitted>> waiting_;
};

class RespScript final : public testing::Script {
 public:
  std::string run(const Line& line) override {
    TwoGroups& groups = rig_.groups;
    if (line.verb == "advance") {
      rig_.clock.advance(Duration::micros(testing::parse_duration_micros(line.arg(0))));
    } else if (line.verb == "hold") {
      groups.holds = true;
    } else if (line.verb == "release" || line.verb == "release_back") {
      groups.release(line.arg_number(0), line.verb == "release_back");
      return heard();
    } else if (line.verb == "flow") {
      groups.holds = false;
    } else if (line.verb == "poll") {
      rig_.locks.poll({});
      rig_.timer.fire();
      rig_.queues.waiters().poll(rig_.clock.now());
      return heard();
    } else if (line.verb == "keyspace" || line.verb == "drop") {
      return change_keyspace(line);
    } else if (line.verb == "tend") {
      kv::run_cleanup(rig_.groups);
    } else if (line.verb == "tick") {
      groups.notify();
      rig_.timer.fire();
      return heard();
    } else if (line.verb == "leave") {
      rig_.peer(line.arg(0)).hang_up();
    } else if (line.verb == "delay" || line.verb == "deliver") {
      rig_.peer(line.arg(0)).set_delaying(line.verb == "delay");
      return heard();
    } else if (line.verb == "led") {
      groups.led = line.arg(0) == "yes";
    } else if (line.verb == "leaderless") {
      groups.leaderless = line.arg(0) == "yes";
    } else if (line.verb == "weather") {
      groups.weather = line.arg(0) == "fine" ? Status()
                       : line.arg(0) == "unknown"
                           ? Status(Code::kUnknownOutcome, "no answer in time")
                           : Status(Code::kUnavailable, "no leader for the group in time");
    } else if (line.verb == "guarded") {
      rig_.face.context().gate = &gate_;
    } else if (line.verb == "forget") {
      gate_.knows_ann = false;
    } else if (line.verb == "gate") {
      line.arg(0) == "answers" ? gate_.answer_all() : gate_.wait(line.arg(0) == "waits");
    } else if (line.verb == "held") {
      return std::to_string(groups.held()) + " held";
    } else {
      return send(line.raw);
    }
    return "";
  }

 private:
  std::string change_keyspace(const Line& line) {
    std::string said = "(nothing)";
    const auto tell = [&said](const Status& status, const kv::Keyspace& keyspace) {
      said = status.ok() ? "keyspace " + std::to_string(keyspace.id.value()) : status.to_string();
    };
    if (line.verb == "drop") {
      rig_.keyspaces.drop(line.arg(0), tell);
    } else {
      const auto partitions = line.args.size() > 1 ? line.arg_number(1) : 1;
      rig_.keyspaces.create({.name = line.arg(0), .partitions = static_cast<uint32_t>(partitions)},
                            tell);
    }
    return said;
  }
  std::string send(std::string_view raw) {
    const size_t mark = raw.find("> ");
    const bool is_named = mark != std::string_view::npos && mark < 8;
    const std::string name = is_named ? std::string(raw.substr(0, mark)) : "a";
    TestPeer& peer = rig_.peer(name);
    const std::string said =
        shown(peer.ask(std::string(raw.substr(is_named ? mark + 2 : 0)) + "\r\n"));
    return said.empty() ? (peer.wire().closed ? "(closed)" : "(nothing)") : said;
  }
  std::string heard() {
    std::string all;
    for (const auto& [name, peer] : rig_.peers) {
      const std::string text = shown(peer->hear());
      all += text.empty() ? "" : (rig_.peers.size() > 1 ? name + ": " : "") + text + "\n";
    }
    return all.empty() ? "(nothing)" : all;
  }

  TestGate gate_;
  Rig rig_;
};

TEST(resp, transcripts) {
  testing::check_transcripts(QUORATE_TESTDATA, [] { return std::make_unique<RespScript>(); });
}

TEST(resp, a_read_that_is_answered_at_once_counts_in_the_latencies) {
  Rig rig;
  EXPECT_EQ(rig.ask("GET k"), "$-1\r\n");
  EXPECT_EQ(rig.groups.queries, 0u) << "nobody was asked";
  const Histogram& seconds =
      rig.metrics.histogram("quorate_resp_command_seconds", "", Unit::kNanos, {{"command", "get"}});
  EXPECT_EQ(seconds.count(), 1u);
}

TEST(resp, a_part_of_a_scan_has_a_limit_of_bytes_however_many_keys_are_asked_for) {
  Rig rig;
  constexpr size_t kKeys = 3 * limits::kScanBytesMax / 4'000;
  for (size_t key = 0; key < kKeys; ++key) {
    rig.kv.write(kv::Put{.key = "{t}" + std::to_string(key) + std::string(4'000, 'k')}, {},
                 [](const auto& result, const auto&) { EXPECT_TRUE(result.ok()); });
  }
  std::string cursor = "0";
  size_t bytes = 0;
  do {
    const std::string part = rig.ask("SCAN " + cursor + " COUNT 1000000000");
    ASSERT_TRUE(part.starts_with("*2\r\n$")) << part.substr(0, 100);
    EXPECT_LT(part.size(), 2 * limits::kScanBytesMax);
    bytes += part.size();
    const size_t begin = part.find('\n', 4) + 1;
    cursor = part.substr(begin, part.find('\r', begin) - begin);
  } while (cursor != "0");
  EXPECT_GT(bytes, kKeys * 4'000);
}

TEST(resp, names_that_clients_give_themselves_are_short) {
  Rig rig;
  const std::string longest(limits::kRespNameBytesMax, 'n');
  EXPECT_EQ(rig.ask("CLIENT SETNAME " + longest), "+OK\r\n");
  EXPECT_EQ(rig.ask("CLIENT SETINFO LIB-NAME " + longest), "+OK\r\n");
  const std::string longer = " cannot be longer than 256 bytes.\r\n";
  EXPECT_EQ(rig.ask("CLIENT SETNAME n" + longest), "-ERR Client names" + longer);
  EXPECT_EQ(rig.ask("HELLO 3 SETNAME n" + longest), "-ERR Client names" + longer);
  EXPECT_EQ(rig.ask("CLIENT SETINFO LIB-NAME n" + longest), "-ERR lib-name" + longer);
  EXPECT_EQ(rig.ask("CLIENT SETINFO LIB-VER n" + longest), "-ERR lib-ver" + longer);
  EXPECT_EQ(rig.ask("CLIENT GETNAME"), "$256\r\n" + longest + "\r\n");
}

// The commands come from the table, so a new one is tried too. A broken invariant ends the test.
TEST(resp, no_command_stops_the_node_with_a_word_that_is_longer_than_any_name) {
  Rig rig;
  const std::string too_long(limits::kKeyBytesMax + 2, 'n');
  size_t attempted = 0;
  for (const Table::Entry* const entry : rig.face.context().table.commands()) {
    const auto least = static_cast<size_t>(std::abs(entry->row->arity));
    for (size_t words = std::max<size_t>(least, 2); words < least + 3; ++words) {
      for (size_t at = 1; at < words; ++at) {
        std::string command = entry->name;
        for (size_t word = 1; word < words; ++word) {
          command += " " + (word == at ? too_long : word == 1 ? "default" : "1");
        }
        rig.peer(std::to_string(++attempted)).say(command + "\r\n");
        rig.peers.clear();
      }
    }
  }
  EXPECT_GT(attempted, 1'000u);
  EXPECT_EQ(rig.ask("PING"), "+PONG\r\n");
}

TEST(resp, watched_keys_count_in_the_budget_for_input) {
  Rig rig;
  listener::ByteShare others = rig.face.server().input_share();
  ASSERT_TRUE(others.hold(listener::ByteBudget::kBytesMax + listener::ByteBudget::kFreeBytes));
  const std::string key = "{t}" + std::string(4'000, 'k');
  for (int i = 0; i < 8; ++i) {
    EXPECT_EQ(rig.ask("WATCH " + key + std::to_string(i)), "+OK\r\n");
  }
  EXPECT_TRUE(rig.ask("WATCH " + key).starts_with("-BUSY "));
  EXPECT_EQ(rig.ask("UNWATCH"), "+OK\r\n");
  EXPECT_EQ(rig.ask("WATCH " + key), "+OK\r\n");
}

// The client reads nothing, so the connection stays open.
TEST(resp, a_wait_that_is_given_up_while_its_region_is_looked_up_is_answered_once) {
  Rig rig;
  rig.ask("SET k " + std::string(10'000, 'v'));
  TestPeer& peer = rig.peer("a");
  peer.set_reading(false);
  peer.say("GET k\r\n");
  rig.groups.holds = true;
  peer.say("CACHE.LOAD default new WAIT 9000\r\n");
  EXPECT_EQ(rig.groups.held(), 1u);
  peer.hang_up();
  while (rig.groups.held() != 0) {
    rig.groups.release(1);
  }
  peer.set_reading(true);
  EXPECT_TRUE(peer.hear().ends_with("v\r\n-UNAVAILABLE the wait was given up\r\n"));
  EXPECT_EQ(rig.caches.waiting(), 0u);
}

}  // namespace
}  // namespace quorate::resp
