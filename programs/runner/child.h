// SPDX-License-Identifier: Apache-2.0
// Child: a process in a process group of its own, and the pipe that its output comes through.
#pragma once

#include <sys/types.h>

#include <array>
#include <csignal>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/status.h"
#include "programs/runner/plan/verdict.h"

namespace quorate::runner {

// A file descriptor that is closed with its owner.
class Descriptor {
 public:
  Descriptor() = default;
  explicit Descriptor(int number) : number_(number) {}
  Descriptor(Descriptor&& other) noexcept : number_(std::exchange(other.number_, -1)) {}
  Descriptor& operator=(Descriptor&& other) noexcept {
    std::swap(number_, other.number_);
    return *this;
  }
  ~Descriptor() { close(); }
  void close();
  [[nodiscard]] int get() const { return number_; }
  [[nodiscard]] bool is_open() const { return number_ >= 0; }

 private:
  int number_ = -1;
};

struct Pipe {
  Descriptor read;
  Descriptor write;
};
// Both ends are closed when a program is executed.
[[nodiscard]] Result<Pipe> make_pipe();

// A process writes to two streams: its standard output and its standard error.
enum class Stream : uint8_t { kOutput, kErrors };
inline constexpr std::array<Stream, 2> kStreams = {Stream::kOutput, Stream::kErrors};

enum class Errors : uint8_t {
  kWithOutput,  // one pipe for both streams, so that their order is kept
  kSeparate,
  kInherited,  // the standard error of this process
};

struct ChildOptions {
  std::vector<std::string> words;
  std::string folder;  // empty: the current one
  Environment environment;
  std::string input;                  // of its standard input
  sigset_t signals = {};              // the mask of blocked signals that it starts with
  std::vector<int> descriptors = {};  // that it inherits, under the same numbers
  Errors errors = Errors::kWithOutput;
};

// The environment of this process.
[[nodiscard]] Environment inherited_environment();

// Kills all processes of this user that have the mark, "NAME=value", in their environment.
void end_marked(const std::string& mark);

class Child {
 public:
  [[nodiscard]] static Result<Child> start(const ChildOptions& options);
  Child(Child&&) = default;
  Child& operator=(Child&&) = default;
  // Ends the whole group.
  ~Child();

  // -1 if the stream is closed, or not separate.
  [[nodiscard]] int output(Stream stream = Stream::kOutput) const {
    return (stream == Stream::kOutput ? output_ : error_output_).get();
  }
  void close_output(Stream stream = Stream::kOutput) {
    (stream == Stream::kOutput ? output_ : error_output_).close();
  }
  // Does not wait. Nothing if there are no bytes now; empty at the end. The view is valid until the
  // next call.
  [[nodiscard]] static std::optional<std::string_view> read(int descriptor);

  // Sends a signal to all processes of the group. SIGKILL also ends those that have left the group,
  // for example for a session of their own.
  void signal(int number) const;
  // Nothing while the first process of the group runs.
  [[nodiscard]] std::optional<Ending> ending() const;
  // The same, but waits for its end.
  [[nodiscard]] Ending wait() const;
  // Why the program could not be executed. Valid after the end.
  [[nodiscard]] std::string start_error();

 private:
  Child() = default;
  [[nodiscard]] std::optional<Ending> wait_for_exit(int options) const;

  struct Group {  // moves with the Child
    pid_t id = 0;
    Group() = default;
    Group(Group&& other) noexcept : id(std::exchange(other.id, 0)) {}
    Group& operator=(Group&& other) noexcept {
      std::swap(id, other.id);
      return *this;
    }
  };
  Group group_;
  std::string mark_;  // in the environment of all processes that descend from this one
  Descriptor output_;
  Descriptor error_output_;
  Descriptor errors_;  // receives errno if the program cannot be executed
};

// Signals: SIGCHLD, and those by which a person or a system ends the run, as events of a
// descriptor.
//
// They are blocked as long as this object lives. Processes that are started meanwhile get the mask
// from before.

class Signals {
 public:
  Signals();
  ~Signals();
  Signals(const Signals&) = delete;
  Signals& operator=(const Signals&) = delete;

  // Readable when drain() would return any.
  [[nodiscard]] int requests() const { return requests_.get(); }
  // Readable when a process has ended since forget_ends().
  [[nodiscard]] int ends() const { return ends_.get(); }
  // To be called before looking which processes have ended, never after it: one that ends in
  // between would be missed.
  void forget_ends() const;
  [[nodiscard]] const sigset_t& before() const { return before_; }
  // The numbers of the requests to end that have arrived. Does not wait.
  [[nodiscard]] std::vector<int> drain() const;
  // True if drain() would return any. Other threads may ask, too.
  [[nodiscard]] static bool has_any();

 private:
  sigset_t before_ = {};
  Descriptor requests_;
  Descriptor ends_;
};

}  // namespace quorate::runner
