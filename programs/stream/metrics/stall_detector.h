// SPDX-License-Identifier: Apache-2.0
// StallDetector: tells another thread which step of a job has stopped making progress. The job
// cannot report that itself, because its thread is the one that waits.
//
// Each thread of a job records in an Activity which step it is in, and since when. Entering or
// leaving a step counts as progress. A thread that is in no step is never stalled.
#pragma once

#include <atomic>
#include <chrono>
#include <deque>
#include <mutex>
#include <string>

namespace quorate::stream {

// One thread at a time may change an Activity, and any thread may read it.
class Activity {
 public:
  using Clock = std::chrono::steady_clock;

  // Step: a handle for something that the thread may wait for. A default Step records nothing.
  class Step {
   public:
    Step() = default;

    // Returns call(). Steps may nest, and the innermost one is reported.
    template <class Call>
    [[nodiscard]] auto run(const Call& call) const {
      const std::string* const outer = record(name_, Clock::now());
      auto result = call();
      record(outer, Clock::now());
      return result;
    }
    // Records progress within run().
    void record_progress() const { record(name_, Clock::now()); }
    // The next two functions are for a wait that does not block the thread.
    void begin_wait(Clock::time_point since) const { record(name_, since); }
    void end_wait() const { record(nullptr, {}); }

   private:
    friend class Activity;
    Step(Activity& activity, const std::string& name) : activity_(&activity), name_(&name) {}
    // Returns the previous step.
    const std::string* record(const std::string* name, Clock::time_point since) const;

    Activity* activity_ = nullptr;
    const std::string* name_ = nullptr;
  };

  // `name` completes the sentence "the job waits for". The handle must not outlive this object.
  [[nodiscard]] Step add_step(std::string name);
  // Returns the current step if it has made no progress since `time`, and otherwise "".
  [[nodiscard]] std::string step_stalled_since(Clock::time_point time) const;

 private:
  std::deque<std::string> names_;
  std::atomic<const std::string*> step_ = nullptr;  // one of names_, or null
  std::atomic<Clock::time_point> since_;
};

class StallDetector {
 public:
  // Longer than a leader election or a restart of a broker, from which a job recovers by itself.
  static constexpr std::chrono::seconds kTimeout{10};

  // Both functions may be called on any thread. The activity lives as long as the detector.
  [[nodiscard]] Activity& add_activity();
  // Returns a step that has made no progress for kTimeout, or "".
  [[nodiscard]] std::string stalled_step(Activity::Clock::time_point now) const;

 private:
  mutable std::mutex mutex_;
  std::deque<Activity> activities_;
};

}  // namespace quorate::stream
