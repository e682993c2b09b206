// SPDX-License-Identifier: Apache-2.0
// A queue consumer that may be killed at any time. It receives jobs in batches and acknowledges
// them when they are done. Without an address, the program starts a node and queues sample jobs.
//   worker DIRECTORY [RESP-HOST:PORT QUEUE]
#include <quorate/queue.h>

#include "clients/cpp/examples/example.h"

using quorate::Client;
using quorate::Queue;
using quorate::QueueMessage;

namespace {

// Processes one job. The job is delivered again if this process dies before acknowledging it.
void resize(const QueueMessage& job) { std::cout << "resized " << job.body << std::endl; }

// Processes jobs until the queue has been empty for a while. Returns the number of jobs done.
uint64_t process_jobs(Queue& jobs) {
  uint64_t done = 0;
  Queue::Messages batch;
  do {
    // One request acknowledges the previous batch and receives the next.
    batch = example::value_or_exit(jobs.consume({.limit = 32, .wait = 2s, .ack = &batch}).wait(),
                                   "consume");
    for (const QueueMessage& job : batch) {
      resize(job);
    }
    done += batch.size();
  } while (!batch.empty());
  return done;
}

}  // namespace

int main(int count, char** arguments) {
  std::unique_ptr<quorate::Database> embedded_node;
  std::string address = count > 3 ? arguments[2] : "";
  const std::string name = count > 3 ? arguments[3] : example::unique_name("images");
  if (address.empty()) {
    embedded_node = example::value_or_exit(
        quorate::Database::open({.directory = count > 1 ? arguments[1] : "example-data",
                                 .settings = {{"resp.listen", "127.0.0.1:0"}}}),
        "open");
    example::check(embedded_node->wait_ready(30s).ok(), "the node becomes ready");
    address = "127.0.0.1:" + std::to_string(embedded_node->resp_port());
  }
  const auto client = example::value_or_exit(Client::connect({.nodes = {address}}), "connect");
  Queue jobs(*client, name);
  if (embedded_node != nullptr) {
    example::value_or_exit(jobs.produce("cat.png", {.key = "user-7"}).wait(), "produce");
    example::value_or_exit(jobs.produce_many({"dog.png", "owl.png"}).wait(), "produce a batch");
  }
  const uint64_t done = process_jobs(jobs);
  example::check(embedded_node == nullptr || done == 3, "all jobs were done");
  std::cout << "worker: ok, " << done << " done\n";
  return 0;
}
