// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/job/reader_pool.h"

namespace quorate::stream {

Result<std::unique_ptr<ReaderPool>> ReaderPool::start(size_t count, const TaskFactory& make_task) {
  auto pool = std::make_unique<ReaderPool>();
  std::vector<std::future<Status>> startups;
  for (size_t index = 0; index < count; ++index) {
    ReaderThread& reader = *pool->threads_.emplace_back(std::make_unique<ReaderThread>());
    std::promise<Status> promise;
    startups.push_back(promise.get_future());
    reader.thread = std::thread([&reader, &make_task, assignment = ReaderAssignment{index, count},
                                 promise = std::move(promise)]() mutable {
      const auto task = make_task(assignment);
      promise.set_value(task.status());
      if (task.ok()) {
        run(reader, **task);
      }
    });
  }
  // Wait until every thread has created its ReaderTask, even if one has failed. The threads hold a
  // reference to `make_task`, which is only valid during this call.
  Status status;
  for (std::future<Status>& started : startups) {
    const Status result = started.get();
    if (status.ok()) {
      status = result;
    }
  }
  RETURN_IF_ERROR(status);
  return pool;
}

ReaderPool::~ReaderPool() {
  for (const auto& reader : threads_) {
    const std::lock_guard lock(reader->mutex);
    reader->is_stopping = true;
    reader->wakeup.notify_one();
  }
  for (const auto& reader : threads_) {
    reader->thread.join();
  }
}

Result<std::vector<ReaderOutput>> ReaderPool::collect(const CollectRequest& request) {
  std::vector<std::future<Result<ReaderOutput>>> responses;
  for (const auto& reader : threads_) {
    const std::lock_guard lock(reader->mutex);
    reader->response = std::promise<Result<ReaderOutput>>();
    responses.push_back(reader->response.get_future());
    reader->request = &request;
    reader->wakeup.notify_one();
  }
  std::vector<ReaderOutput> outputs;
  Status status;
  for (auto& response : responses) {  // wait for all, even after a failure: they use `request`
    Result<ReaderOutput> output = response.get();
    if (output.ok()) {
      outputs.push_back(std::move(*output));
    } else if (status.ok()) {
      status = output.status();
    }
  }
  RETURN_IF_ERROR(status);
  return outputs;
}

void ReaderPool::run(ReaderThread& reader, ReaderTask& task) {
  Status failure;
  bool has_work = true;
  while (true) {
    const CollectRequest* request = nullptr;
    // Move the promise out of `reader` before fulfilling it. As soon as it is fulfilled, the next
    // collect() may overwrite runner.answer, possibly while set_value() is still running.
    std::promise<Result<ReaderOutput>> response;
    {
      std::unique_lock lock(reader.mutex);
      if (!has_work || !failure.ok()) {
        reader.wakeup.wait(lock, [&] { return reader.request != nullptr || reader.is_stopping; });
      }
      if (reader.is_stopping) {
        return;
      }
      request = std::exchange(reader.request, nullptr);
      if (request != nullptr) {
        response = std::move(reader.response);
      }
    }
    if (request != nullptr) {
      // Between calls of collect(), this thread runs its task and has no caller to report an error
      // to. Such an error is therefore returned by the next collect().
      response.set_value(failure.ok() ? task.collect(*request) : Result<ReaderOutput>(failure));
      has_work = true;
      continue;
    }
    const Result<bool> made_progress = task.read_step();
    failure = made_progress.status();
    has_work = made_progress.ok() && *made_progress;
  }
}

}  // namespace quorate::stream
