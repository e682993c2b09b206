// SPDX-License-Identifier: Apache-2.0
// quorate tour: demonstrates each service with real commands, and shows that no data is lost when a
// node is killed. The exit code is 0 only if every command behaved as described.
#include "programs/quorate/tour.h"

#include <poll.h>
#include <unistd.h>

#include <boost/json/array.hpp>
#include <boost/json/object.hpp>

#include <algorithm>
#include <chrono>
#include <cstdint>
#include <filesystem>
#include <optional>
#include <span>
#include <string>
#include <string_view>

#include "base/format.h"
#include "base/status.h"
#include "base/text.h"
#include "base/time.h"
#include "programs/cli/commands.h"
#include "programs/cli/requests.h"
#include "programs/quorate/local_cluster.h"
#include "programs/system/stop_signal.h"

extern char** environ;

namespace quorate::cli {

// One step of the tour: a shell command, with its explanation and its expected result.

struct TourStep {
  std::string_view text;             // explanation, in lines of at most 76 characters
  std::string_view command;          // run by /bin/sh, after LAST_NODE and *_PORT are replaced
  std::string_view expected_output;  // text that the output must contain
  int expected_exit_code = 0;        // expected exit code
};

struct TourChapter {
  std::string_view title;
  std::string_view precondition;  // a shell command; the chapter is skipped if it fails
  std::span<const TourStep> steps;
};

inline constexpr std::string_view kLastNode = "LAST_NODE";
inline constexpr std::string_view kFirstPort = "FIRST_PORT";
inline constexpr std::string_view kLastPort = "LAST_PORT";
inline constexpr std::string_view kTourCounter = "tour/counter";
// The shell command that removes the tour's data from an existing cluster (--node) at the end.
inline constexpr std::string_view kTourCleanUp =
    "quorate kv delete-range --prefix tour/ && quorate queue delete tour-mail";

namespace {

constexpr TourStep kRedisSteps[] = {
    {.text = "Every node speaks Redis, with all types and scripts. A job framework pushes\n"
             "a job like this. Once acknowledged, the job survives the loss of a host.",
     .command = "redis-cli -p FIRST_PORT lpush tour/jobs 'resize photo 17'",
     .expected_output = "1"},
    {.text = "A worker that is connected to another node receives the job.",
     .command = "redis-cli -p LAST_PORT brpop tour/jobs 5",
     .expected_output = "resize photo 17"},
};

constexpr TourStep kKeys[] = {
    {.text = "Write a key. The response comes when the value is on the disks of a\n"
             "majority of the nodes.",
     .command = "quorate kv put tour/greeting hello",
     .expected_output = "ok"},
    {.text = "Read it from another node. A read never returns a stale value.",
     .command = "quorate kv get tour/greeting --node LAST_NODE",
     .expected_output = "hello"},
    {.text = "Write only if the key does not exist. It does, so nothing changes, and the\n"
             "exit code is 1.",
     .command = "quorate kv put tour/greeting goodbye --if-absent",
     .expected_output = "already_exists",
     .expected_exit_code = 1},
};

constexpr TourStep kLocks[] = {
    {.text = "A command under a lock runs on one host at a time. Each holder gets a\n"
             "fencing token, which is larger than all earlier tokens.",
     .command = "quorate lock tour/deploy -- sh -c 'echo $QUORATE_LOCK_TOKEN' | tee first-token",
     .expected_output = ""},
    {.text = "The next holder writes a key, and passes its token with the write.",
     .command = "quorate lock tour/deploy -- sh -c \\\n"
                "  'quorate kv put tour/live v2 --fence tour/deploy=$QUORATE_LOCK_TOKEN'",
     .expected_output = "ok"},
    {.text = "Suppose that the first holder was not dead but paused. It wakes up and writes\n"
             "too late. Its old token is rejected, so it cannot overwrite the new value.",
     .command = "quorate kv put tour/live v1 --fence tour/deploy=$(cat first-token)",
     .expected_output = "fenced off",
     .expected_exit_code = 1},
};

constexpr TourStep kQueues[] = {
    {.text = "Send a message. The first message creates the queue.",
     .command = "quorate queue produce tour-mail 'welcome alice'",
     .expected_output = "sent"},
    {.text = "Receive it. You have two seconds to acknowledge it with its receipt.",
     .command = "quorate queue consume tour-mail --lease 2s",
     .expected_output = "welcome alice"},
    {.text = "Suppose that this consumer crashes before it acknowledges. After the two\n"
             "seconds, the message is redelivered to the next consumer.",
     .command = "quorate queue consume tour-mail --wait 20s --ack",
     .expected_output = "welcome alice"},
};

constexpr TourStep kCache[] = {
    {.text = "Each node serves cache reads from its own memory.",
     .command = "quorate cache put default tour/colour blue &&\n"
                "    quorate cache get default tour/colour --node LAST_NODE",
     .expected_output = "blue"},
    {.text = "No node ever returns a stale value: a write waits until all cached copies\n"
             "are invalidated. That also holds for writes that bypass the cache.",
     .command = "quorate kv put tour/colour green &&\n"
                "    quorate cache get default tour/colour --node LAST_NODE",
     .expected_output = "green"},
};

constexpr TourStep kTasks[] = {
    {.text = "A worker runs remote commands. Start one on each host, and your tests,\n"
             "builds and jobs use all of them. If a worker dies, its commands run elsewhere.",
     .command = "quorate worker --pool tour --dir worker 2>/dev/null &\n"
                "    quorate exec --pool tour -- echo 'this ran on a worker'; kill $!; wait",
     .expected_output = "this ran on a worker"},
};

constexpr TourStep kStreams[] = {
    {.text = "SQL runs over events while they arrive. Here, a generator sells two items, and\n"
             "the query counts the sales in windows of five seconds.",
     .command = "cat > sold.sql <<END\n"
                "CREATE TABLE sales (item BIGINT, sold_at TIMESTAMP)\n"
                "  WITH (connector = 'generator', rows = 1000, watermark = 'sold_at',\n"
                "        values = 'n % 2, TIMESTAMP ''2026-01-01'' + to_milliseconds(n * 10)');\n"
                "SELECT window_end, item, count(*) AS sold\n"
                "FROM tumble(sales, sold_at, INTERVAL 5 SECOND) GROUP BY ALL;\n"
                "END\n"
                "quorate stream run sold.sql",
     .expected_output = "\"sold\":250"},
};

// The chapters work on any cluster. They only use keys and queues whose names start with "tour".
constexpr TourChapter kChapters[] = {
    {.title = "Redis",
     .precondition = "test FIRST_PORT != 0 && command -v redis-cli",
     .steps = kRedisSteps},
    {.title = "Keys and values", .precondition = "", .steps = kKeys},
    {.title = "Locks", .precondition = "", .steps = kLocks},
    {.title = "Queues", .precondition = "", .steps = kQueues},
    {.title = "A cache", .precondition = "", .steps = kCache},
    {.title = "Tasks", .precondition = "", .steps = kTasks},
    {.title = "Streams", .precondition = "quorate stream run --help", .steps = kStreams},
};

// The result of incrementing a counter while the leader of its group is killed.
struct FailoverResult {
  int killed_node = 0;        // number of the killed node
  uint64_t acknowledged = 0;  // increments acknowledged before and after the kill
  Duration max_latency;       // latency of the slowest increment
};

namespace json = boost::json;
using SteadyClock = std::chrono::steady_clock;

constexpr std::chrono::milliseconds kLoadTimeBeforeKill(
    1'000);  // time to keep incrementing before the kill
constexpr std::chrono::milliseconds kLoadTimeAfterKill(
    1'500);  // time to keep incrementing after the kill

// Returns the leader of the group that served `response`, or 0 if it is unknown.
int leader_for(client::HttpClient& http, const client::HttpResponse& response) {
  const std::string group(response.header("Quorate-Group").value_or(""));
  const json::object status =
      response_object(http.call({.target = "/cluster/status", .idempotent = true}));
  for (const json::value& group_status : get_list(status, "groups")) {
    if (group_status.is_object() &&
        std::to_string(get_number(group_status.get_object(), "id")) == group) {
      return static_cast<int>(get_number(group_status.get_object(), "leader"));
    }
  }
  return 0;
}

// Increments `key` in a loop, and after kLoadTimeBeforeKill kills the leader of the key's group.
// Each increment has an idempotency key, so that a retry is applied only once. Returns an error if
// any increment fails.
Result<FailoverResult> increment_through_failover(LocalCluster& cluster, const std::string& key) {
  client::HttpClient http({.nodes = cluster.addresses()});
  const std::string target = str_format("/v1/kv/{}/increment", percent_encode(key));
  FailoverResult failover;
  const auto begin = SteadyClock::now();
  auto end = begin + kLoadTimeBeforeKill;
  while ((failover.killed_node == 0 || SteadyClock::now() < end) &&
         !system::StopSignal::is_pending()) {
    const auto sent_at = SteadyClock::now();
    const Result<client::HttpResponse> response =
        http.call({.method = "POST",
                   .target = target,
                   .headers = {{"Idempotency-Key", client::new_idempotency_key()}},
                   .idempotent = true});
    RETURN_IF_ERROR(response);
    const auto elapsed = SteadyClock::now() - sent_at;
    failover.max_latency = std::max(
        failover.max_latency,
        Duration::nanos(std::chrono::duration_cast<std::chrono::nanoseconds>(elapsed).count()));
    ++failover.acknowledged;
    if (failover.killed_node == 0 && SteadyClock::now() >= end) {
      failover.killed_node = std::clamp(leader_for(http, *response), 1, LocalCluster::kNodes);
      cluster.kill_node(failover.killed_node);
      end = SteadyClock::now() + kLoadTimeAfterKill;
    }
  }
  return failover;
}

constexpr Duration kShellCommandTimeout = Duration::seconds(60);
constexpr int kSignalPollMillis = 200;  // interval of the check for signals while waiting for Enter

// Returns the environment for the commands of the tour. If the tour runs its own cluster, the
// caller's QUORATE_* variables are dropped, because they describe another cluster.
Environment make_environment(const std::string& folder, const std::string& nodes,
                             bool owns_cluster) {
  Environment environment = system::inherited_environment();
  if (owns_cluster) {
    std::erase_if(environment, [](const auto& each) { return each.first.starts_with("QUORATE_"); });
  }
  std::string& path = environment.try_emplace("PATH", "/usr/bin:/bin").first->second;
  path = str_format("{}:{}", folder, path);
  environment["QUORATE_NODES"] = nodes;
  return environment;
}

// Indents continuation lines so that they line up with the first line.
std::string indent_continuations(std::string_view command) {
  std::string out;
  for (const char c : command) {
    if (c == '\n') {
      out += "\n    ";
    } else {
      out += c;
    }
  }
  return out;
}

std::string indented(std::string_view text) {
  std::string out;
  while (!text.empty()) {
    const size_t end = std::min(text.find('\n'), text.size());
    out.append("    ").append(text.substr(0, end)).append("\n");
    text.remove_prefix(std::min(end + 1, text.size()));
  }
  return out;
}

class Tour {
 public:
  Tour(CommandContext& context, std::string folder, std::optional<int> port_offset)
      : context_(context),
        folder_(std::move(folder)),
        is_interactive_(!context.arguments().has("--quick") && context.io().out_is_terminal &&
                        isatty(STDIN_FILENO) == 1),
        owns_cluster_(!context.arguments().has("--node")),
        port_offset_(port_offset) {}

  // Runs the tour. If a command does not behave as expected, prints why and returns false.
  bool run() {
    context_.print(is_interactive_ ? "Each step shows a command. Enter runs it; q ends the tour.\n"
                                   : "");
    const bool ok = set_up_cluster() && run_chapters() && (!owns_cluster_ || kill_a_node());
    const bool is_complete = ok && !has_quit_;
    if (is_complete || !owns_cluster_) {
      finish_tour();
    }
    return ok;
  }

 private:
  bool set_up_cluster() {
    std::error_code error;
    const auto self = std::filesystem::read_symlink("/proc/self/exe", error);
    std::filesystem::create_symlink(self, folder_ + "/quorate", error);
    print_title("A cluster");
    if (owns_cluster_) {
      cluster_.emplace(folder_, make_environment(folder_, "", true));
      const auto begin = std::chrono::steady_clock::now();
      if (const Status started = cluster_->start(port_offset_); !started.ok()) {
        return system::StopSignal::is_pending() || fail(started.message() + "\n");
      }
      const auto elapsed = std::chrono::steady_clock::now() - begin;
      nodes_ = cluster_->addresses();
      print_paragraph(
          str_format("Three nodes are running on this host. They were ready after {}{}.",
                     format_duration(static_cast<uint64_t>(
                         std::chrono::duration_cast<std::chrono::milliseconds>(elapsed).count())),
                     open_web_console()
                         ? ".\nYour browser shows them live at http://" + nodes_[0]
                         : str_format(".\nTo watch them, open http://{} in a browser", nodes_[0])));
      cluster_->await_all_ready();
    } else {
      nodes_ = context_.client_options().nodes;
      print_paragraph(str_format("This tour uses the cluster at {}.", join(nodes_, ",")));
    }
    environment_ = make_environment(folder_, join(nodes_, ","), owns_cluster_);
    return run_step(
        {.text = "", .command = "quorate cluster status", .expected_output = "have a leader"});
  }

  // Opens the web console in a browser. Returns false if there is no display or no browser.
  [[nodiscard]] bool open_web_console() const {
    const bool has_display =
        std::getenv("DISPLAY") != nullptr || std::getenv("WAYLAND_DISPLAY") != nullptr;
    // Run xdg-open in the background and in its own session, because it may not return until the
    // browser exits.
    const std::string line =
        "command -v xdg-open && { setsid xdg-open http://" + nodes_[0] + " >/dev/null 2>&1 & }";
    return is_interactive_ && has_display &&
           run_shell_command(line, folder_, make_environment(folder_, "", true),
                             kShellCommandTimeout)
                   .code == 0;
  }

  bool run_chapters() {
    for (const TourChapter& chapter : kChapters) {
      if (should_stop()) {
        return true;
      }
      if (run_shell_command(expand_placeholders(chapter.precondition), folder_, environment_,
                            kShellCommandTimeout)
              .code != 0) {
        continue;
      }
      print_title(chapter.title);
      for (const TourStep& step : chapter.steps) {
        if (!run_step(step)) {
          return false;
        }
      }
    }
    return true;
  }

  bool kill_a_node() {
    if (should_stop()) {
      return true;
    }
    print_title("A node dies");
    print_paragraph(
        "The tour now increments a key in a loop. After a second it kills the leader\n"
        "of the key's group with `kill -9`.");
    if (!wait_for_enter()) {
      return true;
    }
    const Result<FailoverResult> failover =
        increment_through_failover(*cluster_, std::string(kTourCounter));
    if (!failover.ok()) {
      return fail(str_format("An increment failed: {}\n", failover.status().to_string()));
    }
    const std::string count = std::to_string(failover->acknowledged);
    context_.print("\n" + indented(str_format(
                              "killed node {}; {} increments acknowledged; the slowest took {} ms",
                              failover->killed_node, count, failover->max_latency.millis())));
    return run_step({.text = "The counter must show that each increment was applied exactly once.",
                     .command = "quorate kv get tour/counter",
                     .expected_output = count}) &&
           restart(failover->killed_node);
  }

  bool restart(int node) {
    if (should_stop()) {
      return true;
    }
    const Status restarted = cluster_->restart_node(node);
    if (!restarted.ok()) {
      return system::StopSignal::is_pending() || fail(restarted.message() + "\n");
    }
    cluster_->await_all_ready();
    return run_step({.text = "The killed node was restarted, and has caught up.",
                     .command = "quorate cluster status",
                     .expected_output = "have a leader"});
  }

  void finish_tour() {
    if (!owns_cluster_) {
      const ProcessOutput output =
          run_shell_command(std::string(kTourCleanUp), folder_, environment_, kShellCommandTimeout);
      if (output.code == 0) {
        context_.print("\nThe tour has removed its keys and its queue.\n");
      } else {
        context_.print("\nThe tour could not remove all of its data:\n" + indented(output.text));
      }
      return;
    }
    context_.print(
        "\nThat was the tour. Its nodes and their data are removed now.\n\n"
        "  quorate dev            a local cluster that keeps its data\n"
        "  quorate help           all commands\n"
        "  quorate stream, test   SQL over events, and your project's tests in parallel\n");
  }

  // ---- one step ---------------------------------------------------------------------------------

  // Replaces LAST_NODE, FIRST_PORT and LAST_PORT in a command. The Redis ports are known only if
  // the tour started the cluster itself; otherwise they become 0.
  [[nodiscard]] std::string expand_placeholders(std::string_view text) const {
    std::string line(text);
    const auto fill = [&line](std::string_view name, const std::string& value) {
      for (size_t at = 0; (at = line.find(name, at)) != std::string::npos; at += value.size()) {
        line.replace(at, name.size(), value);
      }
    };
    fill(kLastNode, nodes_.back());
    fill(kFirstPort, std::to_string(owns_cluster_ ? cluster_->redis_port(1) : 0));
    fill(kLastPort, std::to_string(owns_cluster_ ? cluster_->redis_port(LocalCluster::kNodes) : 0));
    return line;
  }

  bool run_step(const TourStep& step) {
    if (should_stop()) {
      return true;
    }
    const std::string command = expand_placeholders(step.command);
    print_paragraph(step.text);
    context_.print(str_format("\n  {}\n", bold("$ " + indent_continuations(command))));
    if (!wait_for_enter()) {
      return true;
    }
    const ProcessOutput output =
        run_shell_command(command, folder_, environment_, kShellCommandTimeout);
    context_.print(indented(output.text));
    if (system::StopSignal::is_pending()) {
      return true;
    }
    if (output.code == step.expected_exit_code && output.text.contains(step.expected_output)) {
      return true;
    }
    return fail(str_format(
        "This should have ended with exit code {}{}; the exit code was {}.\n",
        step.expected_exit_code,
        step.expected_output.empty() ? "" : str_format(" and shown '{}'", step.expected_output),
        output.code));
  }

  bool fail(const std::string& text) {
    context_.io().error("quorate: the tour has failed. " + text);
    return false;
  }

  // Returns false if the user quits or a signal arrives.
  bool wait_for_enter() {
    if (!is_interactive_) {
      return true;
    }
    std::string line;
    for (char byte = 0; byte != '\n' && !should_stop();) {
      pollfd poll_fd = {STDIN_FILENO, POLLIN, 0};
      if (poll(&poll_fd, 1, kSignalPollMillis) > 0) {
        has_quit_ |= read(STDIN_FILENO, &byte, 1) <= 0;
        line += byte;
      }
    }
    has_quit_ |= line.starts_with("q");
    context_.print(should_stop() ? "" : "\033[1A\033[2K");  // erases the empty line left by Enter
    return !should_stop();
  }

  [[nodiscard]] bool should_stop() const { return has_quit_ || system::StopSignal::is_pending(); }

  // ---- output -----------------------------------------------------------------------------------

  void print_title(std::string_view text) {
    context_.print(str_format("\n{}\n", bold(str_format("{}. {}", ++chapter_, text))));
  }
  void print_paragraph(std::string_view text) {
    context_.print(text.empty() ? "" : str_format("\n{}\n", text));
  }
  [[nodiscard]] std::string bold(const std::string& text) const {
    if (context_.io().out_is_terminal) {
      return "\033[1m" + text + "\033[0m";
    }
    return text;
  }

  CommandContext& context_;
  const std::string folder_;
  const bool is_interactive_;
  const bool owns_cluster_;
  const std::optional<int> port_offset_;
  std::optional<LocalCluster> cluster_;
  std::vector<std::string> nodes_;
  Environment environment_;
  int chapter_ = 0;
  bool has_quit_ = false;
};

Result<std::optional<int>> read_port_offset(const Arguments& arguments) {
  constexpr int kPortOffsetMax = 50'000;
  const std::optional<std::string> text = arguments.value("--port-offset");
  if (!text.has_value()) {
    return std::optional<int>();
  }
  if (arguments.has("--node")) {
    return Status(Code::kInvalidArgument, "--port-offset cannot be combined with --node");
  }
  int offset = 0;
  if (!parse_whole_number(*text, offset) || offset < 0 || offset > kPortOffsetMax) {
    return Status(Code::kInvalidArgument,
                  str_format("--port-offset needs a number from 0 to {}", kPortOffsetMax));
  }
  return std::optional(offset);
}

ExitCode run_in_temporary_folder(CommandContext& context, std::optional<int> port_offset) {
  const TemporaryFolder folder;
  if (folder.path().empty()) {
    return context.fail(Status(Code::kUnavailable, "cannot make a temporary folder"));
  }
  return Tour(context, folder.path(), port_offset).run() ? ExitCode::kDone : ExitCode::kRefused;
}

ExitCode tour(CommandContext& context) {
  const Result<std::optional<int>> port_offset = read_port_offset(context.arguments());
  if (!port_offset.ok()) {
    return context.fail(port_offset.status());
  }
  const system::StopSignal signals;  // delays Ctrl-C until the nodes and their data are removed
  const ExitCode exit_code = run_in_temporary_folder(context, *port_offset);
  for (const int number : signals.drain()) {
    system::exit_by_signal(number);
  }
  return exit_code;
}

constexpr FlagSpec kFlags[] = {
    {"--quick", "", "do not wait for Enter"},
    {"--port-offset", "N",
     "add N to the ports 7001, 8001 and 9001 (default: use the first free ports)"}};

const Command kTour = {
    "tour",
    "[--quick] [--port-offset N]",
    "A two-minute demonstration of each service and of a failover.",
    "Starts three nodes in a temporary folder, and removes them at the end. Each step\n"
    "shows a command and runs it. The exit code is 0 only if every step has the expected "
    "result.\n\n"
    "  quorate tour\n"
    "  quorate tour --quick                    without pauses, for scripts\n"
    "  quorate tour --node 127.0.0.1:8001      in a running cluster; kills no node",
    kFlags,
    0,
    0,
    tour};

}  // namespace

std::span<const FlagSpec> tour_flags() { return kFlags; }

ExitCode tour_main(const std::vector<std::string>& words, ConsoleIo& io) {
  return run_standalone_command(kTour, words, io);
}

}  // namespace quorate::cli
