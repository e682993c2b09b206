// SPDX-License-Identifier: Apache-2.0
// quorate workers: the machines that run tasks.
#include <boost/json/array.hpp>
#include <vector>

#include "base/text.h"
#include "cli/requests.h"
#include "cli/table.h"
#include "service/task/edge/cli.h"

namespace quorate::cli {

namespace json = boost::json;

namespace {

std::string labels_of(const json::object& worker) {
  std::string text;
  for (const json::value& label : get_list(worker, "labels")) {
    text += (text.empty() ? "" : ",") + shown(std::string_view(label.as_string()));
  }
  return text;
}

Exit list_workers(Session& session) {
  Target target("/v1/workers");
  target.pass(session.arguments(), "--pool", "pool");
  return show(session, session.call({.target = target.text()}), [](const json::object& said) {
    std::vector<std::vector<std::string>> rows = {
        {"NAME", "POOL", "STATE", "LABELS", "CPU", "RUNNING", "DONE", "FAILED"}};
    for (const json::value& each : get_list(said, "workers")) {
      const json::object& worker = each.as_object();
      const uint64_t running = get_number(worker, "running");
      rows.push_back({shown(get_bytes(worker, "name")), shown(get_bytes(worker, "pool")),
                      get_flag(worker, "draining") ? "draining"
                      : running == 0               ? "idle"
                                                   : "busy",
                      labels_of(worker),
                      std::to_string(get_number(worker, "cpu_used")) + "/" +
                          std::to_string(get_number(worker, "cpu")),
                      std::to_string(running), std::to_string(get_number(worker, "done")),
                      std::to_string(get_number(worker, "failed"))});
    }
    return table(rows, 4);
  });
}

std::string worker_path(const Session& session) {
  return "/v1/workers/" + percent_encode(session.arguments().words[0]);
}

Exit drain_worker(Session& session) {
  json::object body;
  if (const auto pool = session.arguments().value("--pool")) {
    put_bytes(body, "pool", *pool);
  }
  body["undo"] = session.arguments().has("--undo");
  return show(session, post(session, worker_path(session) + "/drain", body),
              [](const json::object& said) {
                return std::to_string(get_number(said, "running")) + " tasks run there\n";
              });
}

Exit remove_worker(Session& session) {
  Target target(worker_path(session));
  target.pass(session.arguments(), "--pool", "pool");
  return show(session, session.write({.method = "DELETE", .target = target.text()}),
              [](const json::object& said) {
                return "removed; " + std::to_string(get_number(said, "running")) +
                       " tasks run elsewhere\n";
              });
}

constexpr Flag kPoolOfWorker[] = {kPoolFlag};
constexpr Flag kPoolOfList[] = {{"--pool", "POOL", "only of this pool"}};
constexpr Flag kDrainFlags[] = {kPoolFlag, {"--undo", "", "give it tasks again"}};

constexpr Command kWorkersCommands[] = {
    {"ls", "", "Workers, with what they have and do.", "Example:\n  quorate workers ls",
     kPoolOfList, 0, 0, list_workers},
    {"drain", "WORKER", "Give a worker no more tasks; it finishes those that it has.",
     "Examples:\n  quorate workers drain build-3\n  quorate workers drain build-3 --undo",
     kDrainFlags, 1, 1, drain_worker},
    {"rm", "WORKER", "Forget a worker at once: its tasks run elsewhere.",
     "A worker that is gone is forgotten by itself after some seconds.\n"
     "Example:\n  quorate workers rm build-3",
     kPoolOfWorker, 1, 1, remove_worker},
};

}  // namespace

std::span<const Command> workers_commands() { return kWorkersCommands; }

Exit workers_main(const std::vector<std::string>& words, Io& io) {
  return run_command("workers", "The machines that run tasks ('quorate worker' starts one).",
                     workers_commands(), words, io);
}

}  // namespace quorate::cli
