// SPDX-License-Identifier: Apache-2.0
// quorate lock: what there is to see.
#include <chrono>
#include <utility>
#include <vector>

#include "cli/requests.h"
#include "cli/table.h"
#include "service/lock/api/cli.h"

namespace quorate::cli {

namespace json = boost::json;
namespace lock = service::lock;

namespace {

// A watch that says nothing for longer than this has lost its node: progress comes every 5 s.
constexpr Duration kSilence = Duration::seconds(15);

std::string mode_of(const lock::LockSummary& lock) {
  return lock.limit == 0 ? word_for(lock.mode)
                         : std::to_string(lock.used) + "/" + std::to_string(lock.limit);
}

std::string holder_of(const lock::LockSummary& lock) {
  const std::string others = lock.holders > 1 ? " +" + std::to_string(lock.holders - 1) : "";
  return lock.holders == 0 ? "-" : shown(lock.owner) + others;
}

std::string seconds_of(Duration span) {
  return std::to_string(span.millis() / 1'000) + "." + std::to_string(span.millis() % 1'000 / 100) +
         " s";
}

// Uses this machine's clock; the cluster's may be a little ahead.
Duration time_since(Stamp stamp) {
  const auto now = std::chrono::duration_cast<std::chrono::milliseconds>(
      std::chrono::system_clock::now().time_since_epoch());
  return std::max(Stamp::from_millis(now.count()) - stamp, Duration());
}

std::string describe_details(const std::string& name, const Received<lock::LockDetails>& lock) {
  std::string text = shown(name) + ": " + std::to_string(lock.holder_count) + " holder(s), " +
                     std::to_string(lock.waiter_count) + " waiter(s)";
  if (lock.limit != 0) {
    text += ", " + std::to_string(lock.used) + " of " + std::to_string(lock.limit) + " permits";
  }
  text += "\n";
  for (const lock::Holder& who : lock.holders) {
    text += "  holds  " + word_for(who.mode) + "  " + shown(who.owner) + "  token " +
            std::to_string(who.token.value()) + "  for " + seconds_of(time_since(who.since)) + "\n";
  }
  for (const lock::Waiter& who : lock.waiters) {
    text += "  waits  " + word_for(who.mode) + "  " + shown(who.owner) + "  for at most " +
            seconds_of(lock.left_until(who.deadline)) + "\n";
  }
  return text;
}

// The rest of the lease and the awaited locks are only in the form that clients see.
std::string describe_owner(const std::string& name, const Received<lock::OwnerDetails>& owner) {
  const json::object& more = owner.body->tree.get_object();
  const auto left = Duration::millis(static_cast<int64_t>(get_number(more, "lease_left_ms")));
  std::string text = name + ": lease " + seconds_of(owner.lease) + "; expires within " +
                     seconds_of(left) + " if it is not renewed\n";
  for (const lock::Held& held : owner.held) {
    text += "  holds  " + word_for(held.mode) + "  " + shown(held.name) + "  token " +
            std::to_string(held.token.value()) + "\n";
  }
  for (const json::value& each : get_list(get_object(more, "wait"), "locks")) {
    text += "  waits  " + shown(get_bytes(each.as_object(), "name")) + "\n";
  }
  return text;
}

// The lines of one watch, cut and shown.
class LockLines {
 public:
  LockLines(Session& session, uint64_t max) : session_(session), left_(max) {}

  // False when enough was seen.
  bool handle_chunk(std::string_view piece) {
    rest_ += piece;
    for (size_t end = rest_.find('\n'); end != std::string::npos; end = rest_.find('\n')) {
      const std::string line = rest_.substr(0, end);
      rest_.erase(0, end + 1);
      moved_ = true;
      if (!show_line(line)) {
        return false;
      }
    }
    return true;
  }
  void begin_again() { rest_.clear(); }
  [[nodiscard]] bool is_enough() const { return left_ == 0; }
  [[nodiscard]] bool moved() { return std::exchange(moved_, false); }

 private:
  bool show_line(const std::string& line) {
    const auto event = client::received<lock::LockSummary>(client::parse_body(line, "a node"));
    const std::string type = event.ok() ? get_bytes(event->body->tree.get_object(), "type") : "";
    if (type != "lock" && type != "free") {
      return true;
    }
    session_.print(session_.json() ? line + "\n" : describe(type, *event));
    return --left_ > 0;
  }
  static std::string describe(const std::string& type, const lock::LockSummary& event) {
    const std::string name = shown(event.name);
    return type == "free" ? "free\t" + name + "\n"
                          : "lock\t" + name + "\t" + mode_of(event) + "\t" + holder_of(event) +
                                "\t" + std::to_string(event.waiters) + " waiting\ttoken " +
                                std::to_string(event.token.value()) + "\n";
  }

  Session& session_;
  uint64_t left_;
  std::string rest_;
  bool moved_ = false;
};

}  // namespace

std::string holders_of(Session& session, std::string_view name) {
  const lock::Info info = {.name = name};
  const auto lock = client::received<lock::LockDetails>(client::body_of(session.call_once(
      client::call_of(info.kVerb, client::Fields(info), {}, domain_of(session)))));
  if (!lock.ok() || lock->holders.empty()) {
    return "";
  }
  const uint64_t count = lock->holder_count;
  return shown(lock->holders.front().owner) +
         (count > 1 ? " and " + std::to_string(count - 1) + " more" : "");
}

// All pages.
Exit lock_list(Session& session) {
  const std::string prefix = session.arguments().words.empty() ? "" : session.arguments().words[0];
  std::vector<std::vector<std::string>> rows = {{"NAME", "MODE", "HELD BY", "WAITING", "TOKEN"}};
  std::string after;
  for (bool more = true; more;) {
    const auto page = ask(session, lock::List{.prefix = prefix, .after = after}, {"--domain"});
    if (const Status status = print_items(session, page, "locks"); !status.ok()) {
      return session.fail(status);
    }
    for (const lock::LockSummary& lock : page->locks) {
      after = lock.name;
      rows.push_back({after, mode_of(lock), holder_of(lock), std::to_string(lock.waiters),
                      std::to_string(lock.token.value())});
    }
    more = !page->locks.empty() && page->more;
  }
  if (!session.json()) {
    session.print(table(rows, 3));
  }
  return Exit::kDone;
}

Exit lock_info(Session& session) {
  const std::string& name = session.arguments().words[0];
  return show(session, ask(session, lock::Info{.name = name}, {"--domain"}),
              [&](const auto& body) { return describe_details(name, body); });
}

Exit lock_owner(Session& session) {
  const std::string& name = session.arguments().words[0];
  return show(session, ask(session, lock::OwnerOf{{.owner = name}}, {"--domain"}),
              [&](const auto& body) { return describe_owner(name, body); });
}

// If a node fails, continues at another one, which sends all states again.
Exit lock_watch(Session& session) {
  const Arguments& arguments = session.arguments();
  const Result<uint64_t> count = parse_whole(arguments.value("--count").value_or("0"), "--count");
  if (!count.ok()) {
    return session.usage_error(count.status().message());
  }
  LockLines lines(session, *count == 0 ? UINT64_MAX : *count);
  for (RetryTimer retry_timer = session.retry_timer();;) {
    Target target("/v1/locks:watch");
    target.pass(arguments, "--domain", "domain");
    target.add("prefix", arguments.words.empty() ? "" : arguments.words[0]).add("format", "lines");
    lines.begin_again();
    const Status status =
        session.stream({.target = target.text()}, kSilence,
                       [&](std::string piece) { return lines.handle_chunk(piece); });
    if (!status.ok() && row_of(status.code()).retry == Retry::kNo) {
      return session.fail(status);
    }
    if (status.ok() && lines.is_enough()) {
      return Exit::kDone;
    }
    if (lines.moved()) {
      retry_timer = session.retry_timer();
    }
    if (!retry_timer.wait()) {
      return session.fail(status.ok() ? Status(Code::kUnavailable, "the watch ended") : status);
    }
  }
}

}  // namespace quorate::cli
