// SPDX-License-Identifier: Apache-2.0
#include "programs/stream/reader_pool.h"

namespace quorate::stream {

Result<std::unique_ptr<ReaderPool>> ReaderPool::start(size_t count, const Make& make) {
  auto parts = std::make_unique<ReaderPool>();
  std::vector<std::future<Status>> made;
  for (size_t index = 0; index < count; ++index) {
    ReaderThread& runner = *parts->runners_.emplace_back(std::make_unique<ReaderThread>());
    std::promise<Status> promise;
    made.push_back(promise.get_future());
    runner.thread = std::thread([&runner, &make, share = ReaderAssignment{index, count},
                                 promise = std::move(promise)]() mutable {
      const auto part = make(share);
      promise.set_value(part.status());
      if (part.ok()) {
        run(runner, **part);
      }
    });
  }
  // Wait until every thread has created its ReaderTask, even if one has failed. The threads hold a
  // reference to `make`, which is only valid during this call.
  Status status;
  for (std::future<Status>& one : made) {
    const Status result = one.get();
    if (status.ok()) {
      status = result;
    }
  }
  RETURN_IF_ERROR(status);
  return parts;
}

ReaderPool::~ReaderPool() {
  for (const auto& runner : runners_) {
    const std::lock_guard lock(runner->mutex);
    runner->is_stopping = true;
    runner->wake.notify_one();
  }
  for (const auto& runner : runners_) {
    runner->thread.join();
  }
}

Result<std::vector<ReaderOutput>> ReaderPool::collect(const CollectRequest& request) {
  std::vector<std::future<Result<ReaderOutput>>> answers;
  for (const auto& runner : runners_) {
    const std::lock_guard lock(runner->mutex);
    runner->answer = std::promise<Result<ReaderOutput>>();
    answers.push_back(runner->answer.get_future());
    runner->order = &request;
    runner->wake.notify_one();
  }
  std::vector<ReaderOutput> partials;
  Status status;
  for (auto& answer : answers) {  // wait for all, even after a failure: they use `request`
    Result<ReaderOutput> partial = answer.get();
    if (partial.ok()) {
      partials.push_back(std::move(*partial));
    } else if (status.ok()) {
      status = partial.status();
    }
  }
  RETURN_IF_ERROR(status);
  return partials;
}

void ReaderPool::run(ReaderThread& runner, ReaderTask& part) {
  Status failure;
  bool has_work = true;
  while (true) {
    const CollectRequest* request = nullptr;
    // Move the promise out of `runner` before fulfilling it. As soon as it is fulfilled, the next
    // collect() may overwrite runner.answer, possibly while set_value() is still running.
    std::promise<Result<ReaderOutput>> answer;
    {
      std::unique_lock lock(runner.mutex);
      if (!has_work || !failure.ok()) {
        runner.wake.wait(lock, [&] { return runner.order != nullptr || runner.is_stopping; });
      }
      if (runner.is_stopping) {
        return;
      }
      request = std::exchange(runner.order, nullptr);
      if (request != nullptr) {
        answer = std::move(runner.answer);
      }
    }
    if (request != nullptr) {
      // Between calls of collect(), this thread runs work() and has no caller to report an error
      // to. Such an error is therefore returned by the next collect().
      answer.set_value(failure.ok() ? part.collect(*request) : Result<ReaderOutput>(failure));
      has_work = true;
      continue;
    }
    const Result<bool> worked = part.work();
    failure = worked.status();
    has_work = worked.ok() && *worked;
  }
}

}  // namespace quorate::stream
