// SPDX-License-Identifier: Apache-2.0
// Tests of a worker's requests to a fake node with scripted responses.
#include "programs/worker/link.h"

#include <gtest/gtest.h>
#include <poll.h>
#include <sys/eventfd.h>
#include <sys/socket.h>
#include <unistd.h>

#include <filesystem>
#include <map>

#include "testing/listener.h"

namespace quorate::worker {
namespace {

// Only a failing test waits this long.
constexpr std::chrono::seconds kLongest(30);

// A fake node that identifies a verb by the last segment of the request path. Each verb gets its
// planned responses and then empty ones, except that `next` blocks until a response is planned.
class ToyNode {
 public:
  ToyNode() {
    acceptor_ = std::thread([this] {
      for (int one = 0; (one = accept(listener_.socket, nullptr, nullptr)) >= 0;) {
        talks_.emplace_back([this, one] {
          talk(one);
          close(one);
        });
      }
    });
  }
  ~ToyNode() {
    {
      const std::lock_guard lock(mutex_);
      ends_ = true;
    }
    changed_.notify_all();
    shutdown(listener_.socket, SHUT_RDWR);
    acceptor_.join();
    for (std::thread& talk : talks_) {
      talk.join();
    }
  }

  static constexpr std::string_view kLost = "lost";  // close the connection without a response
  void plan(const std::string& verb, std::string_view body) {
    const std::lock_guard lock(mutex_);
    planned_[verb].emplace_back(body);
    changed_.notify_all();
  }
  // Delays the responses to this verb until the next call.
  void hold(const std::string& verb) {
    const std::lock_guard lock(mutex_);
    held_verb_ = verb;
    changed_.notify_all();
  }
  void refuse(const std::string& verb, const std::string& code) {
    plan(verb, R"({"error":{"code":")" + code + R"(","message":"no"}})");
  }
  // Waits for the verb's `number`-th request, counting from 1, and returns its body.
  std::string heard(const std::string& verb, size_t number = 1) {
    std::unique_lock lock(mutex_);
    const bool came =
        changed_.wait_for(lock, kLongest, [&] { return heard_[verb].size() >= number; });
    return came ? heard_[verb][number - 1] : "nothing";
  }
  [[nodiscard]] const std::string& address() const { return listener_.address; }

 private:
  void talk(int connection) {
    std::string request;
    size_t body = std::string::npos;
    // In these tests, a request body ends at its only unmatched brace.
    const auto is_whole = [&request, &body] {
      body = request.find("\r\n\r\n");
      return body != std::string::npos &&
             (request.starts_with("GET") ||
              (request.ends_with('}') &&
               std::ranges::count(request, '{') == std::ranges::count(request, '}')));
    };
    for (char piece[4'096]; !is_whole();) {
      const ssize_t count = recv(connection, piece, sizeof piece, 0);
      if (count <= 0) {
        return;
      }
      request.append(piece, static_cast<size_t>(count));
    }
    const std::string line = request.substr(0, request.find(" HTTP/"));
    const std::string printed =
        respond(line.starts_with("PUT") ? "register" : line.substr(line.rfind('/') + 1),
                request.substr(body + 4));
    const std::string response =
        std::string(printed.starts_with(R"({"error")") ? "HTTP/1.1 400 Bad" : "HTTP/1.1 200 OK") +
        "\r\nConnection: close\r\nContent-Length: " + std::to_string(printed.size()) + "\r\n\r\n" +
        printed;
    if (printed != kLost) {
      (void)send(connection, response.data(), response.size(), MSG_NOSIGNAL);
    }
  }

  std::string respond(const std::string& verb, const std::string& body) {
    std::unique_lock lock(mutex_);
    heard_[verb].push_back(body);
    changed_.notify_all();
    std::deque<std::string>& planned = planned_[verb];
    changed_.wait(lock, [&] {
      return ends_ || (verb != held_verb_ && (verb != "next" || !planned.empty()));
    });
    if (planned.empty()) {
      return R"({"instance":)" + std::to_string(heard_["register"].size()) + "}";
    }
    const std::string printed = planned.front();
    planned.pop_front();
    return printed;
  }

  const testing::LoopbackListener listener_;
  std::mutex mutex_;
  std::condition_variable changed_;
  std::map<std::string, std::deque<std::string>> planned_;
  std::map<std::string, std::vector<std::string>> heard_;
  std::string held_verb_;
  bool ends_ = false;
  std::vector<std::thread> talks_;  // only the acceptor thread adds to this
  std::thread acceptor_;
};

class ClusterLinkTest : public ::testing::Test {
 protected:
  ~ClusterLinkTest() override {
    link_.reset();
    close(wake_);
    std::filesystem::remove(path_);
  }

  Status start() {
    Result<AttemptJournal> journal = AttemptJournal::open(path_);
    link_.emplace(client::Options{.nodes = {node_.address()}},
                  WorkerOffer{.name = "w", .lease = Duration::millis(300)}, std::move(*journal),
                  wake_, [](const std::string&) {});
    return link_->start();
  }
  // Waits for the condition, checking it whenever the link wakes the task thread.
  bool comes(const std::function<bool()>& is_true) const {
    pollfd wake = {.fd = wake_, .events = POLLIN, .revents = 0};
    for (eventfd_t count = 0; !is_true(); (void)eventfd_read(wake_, &count)) {
      if (poll(&wake, 1, std::chrono::milliseconds(kLongest).count()) != 1) {
        return false;
      }
    }
    return true;
  }
  // Makes the fake node lease these attempts, and returns those that the link passes on.
  std::vector<std::string> lease(const std::vector<std::string>& attempts) {
    std::string tasks;
    for (const std::string& attempt : attempts) {
      tasks += (tasks.empty() ? R"({"attempt":")" : R"(,{"attempt":")") + attempt + "\"}";
    }
    node_.plan("next", R"({"last":9,"tasks":[)" + tasks + "]}");
    std::vector<std::string> passed;
    EXPECT_TRUE(comes([&] {
      for (const LeasedTasks& taken : link_->drain_updates().leased) {
        for (const Lease& each : taken.leases) {
          passed.push_back(each.attempt);
        }
      }
      return !passed.empty();
    }));
    return passed;
  }
  bool becomes_clear() const {
    return comes([this] { return link_->is_drained(); });
  }

  using Attempts = std::vector<std::string>;
  const std::string path_ = ::testing::TempDir() + "/link-journal-" + std::to_string(getpid());
  const int wake_ = eventfd(0, EFD_CLOEXEC);
  ToyNode node_;
  std::optional<ClusterLink> link_;
};

TEST_F(ClusterLinkTest, a_worker_that_the_cluster_refuses_does_not_start) {
  node_.refuse("register", "permission_denied");
  EXPECT_EQ(start().code(), Code::kPermissionDenied);
}

TEST_F(ClusterLinkTest, a_lease_that_arrives_twice_runs_once) {
  ASSERT_EQ(start(), Status());
  EXPECT_EQ(lease({"3-1-7"}), Attempts{"3-1-7"});
  EXPECT_EQ(lease({"3-1-7", "3-2-8"}), Attempts{"3-2-8"});
  EXPECT_EQ(node_.heard("next", 2), R"({"instance":1,"after":9,"wait":"20000ms"})");
}

TEST_F(ClusterLinkTest, a_poll_whose_response_is_lost_is_followed_by_the_next_sequence_number) {
  node_.plan("take", ToyNode::kLost);
  ASSERT_EQ(start(), Status());
  EXPECT_EQ(node_.heard("take", 1), R"({"instance":1,"number":1,"limit":256,"push":true})");
  EXPECT_EQ(node_.heard("take", 2), R"({"instance":1,"number":2,"limit":256,"push":true})");
}

TEST_F(ClusterLinkTest, a_worker_resends_a_task_result_until_it_is_acknowledged) {
  node_.plan("report", ToyNode::kLost);
  ASSERT_EQ(start(), Status());
  (void)lease({"3-1-7"});
  EXPECT_FALSE(link_->is_drained());
  link_->report({{.attempt = "3-1-7"}});
  EXPECT_TRUE(becomes_clear());
  EXPECT_EQ(node_.heard("report", 2), R"({"results":[{"attempt":"3-1-7","verdict":"passed"}]})");
}

TEST_F(ClusterLinkTest, a_refused_result_does_not_affect_the_other_results) {
  node_.refuse("report", "invalid_argument");
  node_.refuse("report", "invalid_argument");
  ASSERT_EQ(start(), Status());
  (void)lease({"3-1-7", "3-2-7"});
  link_->report({{.attempt = "3-1-7"}, {.attempt = "3-2-7"}});
  EXPECT_TRUE(becomes_clear());
  EXPECT_EQ(node_.heard("report", 3), R"({"results":[{"attempt":"3-2-7","verdict":"passed"}]})");
}

TEST_F(ClusterLinkTest, an_attempt_that_is_cancelled_before_it_arrives_does_not_start) {
  ASSERT_EQ(start(), Status());
  (void)node_.heard("next");
  node_.plan("beat", R"({"stop":["3-1-7"]})");
  EXPECT_EQ(node_.heard("report"), R"({"results":[{"attempt":"3-1-7","verdict":"lost"}]})");
  EXPECT_EQ(lease({"3-1-7", "3-2-7"}), Attempts{"3-2-7"});
}

TEST_F(ClusterLinkTest, a_superseded_attempt_is_stopped) {
  ASSERT_EQ(start(), Status());
  (void)lease({"3-1-7"});
  node_.plan("beat", R"({"stop":["3-1-7"]})");
  EXPECT_TRUE(comes([this] { return link_->drain_updates().cancelled == Attempts{"3-1-7"}; }));
}

TEST_F(ClusterLinkTest, a_worker_that_the_cluster_has_forgotten_registers_again) {
  node_.refuse("beat", "not_found");
  ASSERT_EQ(start(), Status());
  EXPECT_EQ(node_.heard("beat", 2), R"({"instance":2})");
  EXPECT_EQ(link_->failure(), Status());
}

TEST_F(ClusterLinkTest, tasks_are_withheld_until_a_heartbeat_has_confirmed_the_lease) {
  node_.hold("beat");
  ASSERT_EQ(start(), Status());
  node_.plan("next", R"({"last":9,"tasks":[{"attempt":"3-1-7"}]})");
  (void)node_.heard("next", 2);
  EXPECT_TRUE(link_->drain_updates().leased.empty());
  node_.hold("");
  EXPECT_TRUE(comes([this] { return !link_->drain_updates().leased.empty(); }));
}

TEST_F(ClusterLinkTest, a_draining_worker_reports_its_leases_and_accepts_no_new_tasks) {
  ASSERT_EQ(start(), Status());
  (void)lease({"3-1-7"});
  link_->drain();
  EXPECT_EQ(node_.heard("take", 2), R"({"instance":1,"number":2,"limit":0,"held":["3-1-7"]})");
}

TEST_F(ClusterLinkTest, tasks_that_cannot_run_here_are_given_back_with_the_reason) {
  ASSERT_EQ(start(), Status());
  link_->reject_attempts(lease({"3-1-7"}), "no /src");
  EXPECT_EQ(node_.heard("return"), R"({"attempts":["3-1-7"],"unfit":true,"reason":"no /src"})");
}

TEST_F(ClusterLinkTest, the_results_of_an_earlier_process_are_reported) {
  AttemptJournal::open(path_)->record_results(
      {{.attempt = "3-1-7", .outcome = runner::Outcome::kFailed, .exit_code = 2}});
  ASSERT_EQ(start(), Status());
  EXPECT_EQ(node_.heard("report"),
            R"({"results":[{"attempt":"3-1-7","verdict":"failed","code":2}]})");
  EXPECT_TRUE(becomes_clear());
  EXPECT_TRUE(AttemptJournal::open(path_)->unreported().empty());
}

}  // namespace
}  // namespace quorate::worker
