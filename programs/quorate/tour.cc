// SPDX-License-Identifier: Apache-2.0
#include "programs/quorate/tour.h"

// quorate tour: shows each service by commands that really run, and what survives when a node is
// killed. It ends with 0 only if each command did what the text says.
#include <poll.h>
#include <unistd.h>

#include <chrono>
#include <filesystem>
#include <optional>

#include "cli/commands.h"
#include "cli/requests.h"
#include "programs/quorate/chapters.h"
#include "programs/quorate/failover.h"
#include "programs/quorate/local_cluster.h"
#include "programs/quorate/process.h"

extern char** environ;

namespace quorate::cli {
namespace {

constexpr Duration kCommandMax = Duration::seconds(60);
constexpr int kKeyMillis = 200;  // between two looks whether a signal came

// Without the caller's settings for Quorate if the cluster is our own: they are for another one.
Environment make_environment(const std::string& folder, const std::string& nodes, bool is_own) {
  Environment environment;
  for (char** each = environ; *each != nullptr; ++each) {
    const std::string_view entry(*each);
    const bool is_setting = entry.starts_with("QUORATE_");
    if (!entry.starts_with("PATH=") && !entry.starts_with("QUORATE_NODES=") &&
        !(is_setting && is_own)) {
      environment.emplace_back(entry);
    }
  }
  const char* const path = std::getenv("PATH");
  environment.push_back("PATH=" + folder + ":" + (path == nullptr ? "/usr/bin:/bin" : path));
  environment.push_back("QUORATE_NODES=" + nodes);
  return environment;
}

std::string join(const std::vector<std::string>& words) {
  std::string text;
  for (const std::string& word : words) {
    text += (text.empty() ? "" : ",") + word;
  }
  return text;
}

// The lines after the first one stand below it.
std::string with_margin(std::string_view command) {
  std::string out;
  for (const char c : command) {
    out += c == '\n' ? std::string("\n    ") : std::string(1, c);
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
  Tour(Session& session, std::string folder)
      : session_(session),
        folder_(std::move(folder)),
        pauses_(!session.arguments().has("--quick") && session.io().out_is_terminal &&
                isatty(STDIN_FILENO) == 1),
        is_own_(!session.arguments().has("--node")) {}

  // Returns false if a command did not behave as expected, which is printed.
  bool run() {
    session_.print(pauses_ ? "Each step shows a command. Enter runs it; q ends the tour.\n" : "");
    const bool ok = open() && run_chapters() && (!is_own_ || kill_a_node());
    const bool is_complete = ok && !has_left_;
    if (is_complete || !is_own_) {
      close();
    }
    return ok;
  }

 private:
  bool open() {
    std::error_code error;
    const auto self = std::filesystem::read_symlink("/proc/self/exe", error);
    std::filesystem::create_symlink(self, folder_ + "/quorate", error);
    title("A cluster");
    if (is_own_) {
      cluster_.emplace(folder_, make_environment(folder_, "", true));
      const auto begin = std::chrono::steady_clock::now();
      if (const Status started = cluster_->start(); !started.ok()) {
        return HeldSignals::came() || fail(started.message() + "\n");
      }
      const auto took = std::chrono::steady_clock::now() - begin;
      nodes_ = cluster_->addresses();
      say("Three nodes are running on this machine. They were ready after " +
          shown_span(static_cast<uint64_t>(
              std::chrono::duration_cast<std::chrono::milliseconds>(took).count())) +
          (show_page() ? ".\nYour browser shows them live at http://" + nodes_[0]
                       : ".\nTo watch them, open http://" + nodes_[0] + " in a browser") +
          ".");
      cluster_->await_reports();
    } else {
      nodes_ = session_.client_options().nodes;
      say("This tour uses the cluster at " + join(nodes_) + ".");
    }
    environment_ = make_environment(folder_, join(nodes_), is_own_);
    return step({.text = "", .command = "quorate cluster status", .output = "have a leader"});
  }

  // Opens the console beside the terminal. False: there is no screen, or no browser.
  [[nodiscard]] bool show_page() const {
    const bool has_screen =
        std::getenv("DISPLAY") != nullptr || std::getenv("WAYLAND_DISPLAY") != nullptr;
    const std::string line = "command -v xdg-open && { setsid xdg-open http://" + nodes_[0] +
                             " >/dev/null 2>&1 & }";  // it may be the browser, which stays
    return pauses_ && has_screen &&
           run_line(line, folder_, make_environment(folder_, "", true), kCommandMax).code == 0;
  }

  bool run_chapters() {
    for (const TourChapter& chapter : tour_chapters()) {
      if (is_over()) {
        return true;
      }
      if (run_line(filled(chapter.needs), folder_, environment_, kCommandMax).code != 0) {
        continue;
      }
      title(chapter.title);
      for (const TourStep& each : chapter.steps) {
        if (!step(each)) {
          return false;
        }
      }
    }
    return true;
  }

  bool kill_a_node() {
    if (is_over()) {
      return true;
    }
    title("A node dies");
    say("The tour now increments a key without a pause. After a second it kills the node\n"
        "that leads this key, as `kill -9` does.");
    if (!wait_for_enter()) {
      return true;
    }
    const Result<Failover> failover = count_through_failover(*cluster_, std::string(kTourCounter));
    if (!failover.ok()) {
      return fail("An increment failed: " + failover.status().to_string() + "\n");
    }
    const std::string count = std::to_string(failover->acknowledged);
    session_.print("\n" + indented("killed node " + std::to_string(failover->killed) + "; " +
                                   count + " increments acknowledged; the slowest took " +
                                   std::to_string(failover->longest.millis()) + " ms"));
    return step({.text = "All of them must be there, and each only once.",
                 .command = "quorate kv get tour/counter",
                 .output = count}) &&
           restart(failover->killed);
  }

  bool restart(int node) {
    if (is_over()) {
      return true;
    }
    const Status restarted = cluster_->restart_node(node);
    if (!restarted.ok()) {
      return HeldSignals::came() || fail(restarted.message() + "\n");
    }
    cluster_->await_reports();
    return step({.text = "The node was started again, and has received what it missed.",
                 .command = "quorate cluster status",
                 .output = "have a leader"});
  }

  void close() {
    if (!is_own_) {
      (void)run_line(std::string(kTourCleanUp), folder_, environment_, kCommandMax);
      session_.print("\nThe tour has removed its keys and its queue.\n");
      return;
    }
    session_.print(
        "\nThat was the tour. Its nodes and their data are removed now.\n\n"
        "  quorate dev            a cluster to play with, whose data stays\n"
        "  quorate help           all commands\n"
        "  quorate stream, test   SQL over events, and your project's tests in parallel\n");
  }

  // ---- one step ---------------------------------------------------------------------------------

  // The ports for Redis clients are only known of the tour's own cluster.
  [[nodiscard]] std::string filled(std::string_view text) const {
    std::string line(text);
    const auto fill = [&line](std::string_view name, const std::string& value) {
      for (size_t at = 0; (at = line.find(name, at)) != std::string::npos; at += value.size()) {
        line.replace(at, name.size(), value);
      }
    };
    fill(kLastNode, nodes_.back());
    fill(kFirstPort, std::to_string(is_own_ ? cluster_->redis_port(1) : 0));
    fill(kLastPort, std::to_string(is_own_ ? cluster_->redis_port(LocalCluster::kNodes) : 0));
    return line;
  }

  bool step(const TourStep& step) {
    if (is_over()) {
      return true;
    }
    const std::string command = filled(step.command);
    say(step.text);
    session_.print("\n  " + bold("$ " + with_margin(command)) + "\n");
    if (!wait_for_enter()) {
      return true;
    }
    const Output output = run_line(command, folder_, environment_, kCommandMax);
    session_.print(indented(output.text));
    if (HeldSignals::came()) {
      return true;
    }
    if (output.code == step.code && output.text.find(step.output) != std::string::npos) {
      return true;
    }
    return fail("This should have ended with exit code " + std::to_string(step.code) +
                (step.output.empty() ? "" : " and shown '" + std::string(step.output) + "'") +
                "; the exit code was " + std::to_string(output.code) + ".\n");
  }

  bool fail(const std::string& text) {
    session_.io().error("quorate: the tour ends here. " + text);
    return false;
  }

  // False if the person has had enough.
  bool wait_for_enter() {
    if (!pauses_) {
      return true;
    }
    std::string line;
    for (char byte = 0; byte != '\n' && !is_over();) {
      pollfd waiting = {STDIN_FILENO, POLLIN, 0};
      if (poll(&waiting, 1, kKeyMillis) > 0) {
        has_left_ |= read(STDIN_FILENO, &byte, 1) <= 0;
        line += byte;
      }
    }
    has_left_ |= line.starts_with("q");
    session_.print(is_over() ? "" : "\033[1A\033[2K");  // the empty line that Enter has made
    return !is_over();
  }

  [[nodiscard]] bool is_over() const { return has_left_ || HeldSignals::came(); }

  // ---- words ------------------------------------------------------------------------------------

  void title(std::string_view text) {
    session_.print("\n" + bold(std::to_string(++chapter_) + ". " + std::string(text)) + "\n");
  }
  void say(std::string_view text) {
    session_.print(text.empty() ? "" : "\n" + std::string(text) + "\n");
  }
  [[nodiscard]] std::string bold(const std::string& text) const {
    return session_.io().out_is_terminal ? "\033[1m" + text + "\033[0m" : text;
  }

  Session& session_;
  const std::string folder_;
  const bool pauses_;
  const bool is_own_;
  std::optional<LocalCluster> cluster_;
  std::vector<std::string> nodes_;
  Environment environment_;
  int chapter_ = 0;
  bool has_left_ = false;
};

Exit tour(Session& session) {
  const HeldSignals held;  // until the nodes have ended and their data is gone
  const TemporaryFolder folder;
  if (folder.path().empty()) {
    return session.fail(Status(Code::kUnavailable, "cannot make a temporary folder"));
  }
  return Tour(session, folder.path()).run() ? Exit::kDone : Exit::kRefused;
}

constexpr Flag kFlags[] = {{"--quick", "", "do not wait for Enter"}};

const Command kTour = {
    "tour",
    "[--quick]",
    "Two minutes through what Quorate does, while a node is killed.",
    "Starts three nodes of its own in a temporary folder, and removes them at the end. Each step\n"
    "shows a command and runs it. The exit code is 0 only if each of them did what it should.\n\n"
    "  quorate tour\n"
    "  quorate tour --quick                    without pauses, for scripts\n"
    "  quorate tour --node 127.0.0.1:8001      in a running cluster; kills no node",
    kFlags,
    0,
    0,
    tour};

}  // namespace

std::span<const Flag> tour_flags() { return kFlags; }

Exit tour_main(const std::vector<std::string>& words, Io& io) {
  return run_single(kTour, words, io);
}

}  // namespace quorate::cli
