// SPDX-License-Identifier: Apache-2.0
// quorate workers: the machines that run tasks.
#include <vector>

#include "cli/table.h"
#include "cli/typed.h"
#include "service/task/api/cli.h"
#include "service/task/verbs.h"

namespace quorate::cli {

namespace task = service::task;

namespace {

std::vector<std::string> row_of_worker(const task::WorkerView& worker) {
  std::string labels;
  for (const std::string_view label : worker.labels) {
    labels += (labels.empty() ? "" : ",") + shown(label);
  }
  const char* const load = worker.running == 0 ? "idle" : "busy";
  return {shown(worker.name),
          shown(worker.pool),
          worker.draining ? "draining" : load,
          labels,
          std::to_string(worker.cpu_used) + "/" + std::to_string(worker.cpu),
          std::to_string(worker.running),
          std::to_string(worker.done),
          std::to_string(worker.failed)};
}

Exit list_workers(Session& session) {
  return show(session, ask(session, task::Workers{}, {"--pool"}), [](const task::WorkerPage& page) {
    std::vector<std::vector<std::string>> rows = {
        {"NAME", "POOL", "STATE", "LABELS", "CPU", "RUNNING", "DONE", "FAILED"}};
    std::ranges::transform(page.workers, std::back_inserter(rows), row_of_worker);
    return table(rows, 4);
  });
}

Exit drain_worker(Session& session) {
  const Arguments& arguments = session.arguments();
  const task::Drain drain = {.worker = arguments.words[0], .undo = arguments.has("--undo")};
  return show(session, ask(session, drain, {"--pool"}), [](const task::Drained& said) {
    return std::to_string(said.running) + " tasks run there\n";
  });
}

Exit remove_worker(Session& session) {
  const task::Leave leave = {session.arguments().words[0]};
  return show(session, ask(session, leave, {"--pool"}), [](const task::Left& said) {
    return "removed; " + std::to_string(said.running) + " tasks run elsewhere\n";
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
