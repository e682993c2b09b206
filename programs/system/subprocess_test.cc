// SPDX-License-Identifier: Apache-2.0
#include "programs/system/subprocess.h"

#include <fcntl.h>
#include <gtest/gtest.h>

#include <array>

#include "programs/system/descriptor.h"
#include "programs/system/stop_signal.h"

namespace quorate::system {
namespace {

std::string read_to_end(const Descriptor& source) {
  std::string text;
  std::array<char, 256> bytes;
  for (ssize_t count = 0; (count = ::read(source.get(), bytes.data(), bytes.size())) > 0;) {
    text.append(bytes.data(), static_cast<size_t>(count));
  }
  return text;
}

std::string output_of(const Program& program, ProcessOptions options = {}) {
  Result<Pipe> pipe = make_pipe();
  options.output = pipe->write.get();
  const Result<Subprocess> child = Subprocess::start(program, options);
  pipe->write.close();
  return child.ok() ? read_to_end(pipe->read) : child.status().message();
}

TEST(subprocess, a_child_gets_its_input_environment_and_folder) {
  const Result<Descriptor> input = make_input_file("in\n");
  const Environment environment = {{"PATH", "/bin:/usr/bin"}, {"WORD", "hello"}};
  EXPECT_EQ(output_of({{"sh", "-c", "cat; echo $WORD $HOME; pwd"}, environment},
                      {.input = input->get(), .working_directory = "/proc"}),
            "in\nhello\n/proc\n");
}

TEST(subprocess, the_program_is_looked_up_in_the_path_of_the_child) {
  const Program program = {{"sh"}, Environment{{"PATH", "/nowhere"}}};
  EXPECT_EQ(output_of(program), "No such file or directory");
  const Result<Subprocess> child = Subprocess::spawn(program);
  EXPECT_EQ(child->exec_error(), ENOENT);
  EXPECT_EQ(child->wait().code, kExitNotFound);
}

TEST(subprocess, an_exit_code_is_distinguished_from_a_signal) {
  EXPECT_EQ(Subprocess::fork([] { return 9; })->wait().shell_code(), 9);
  const Result<Subprocess> child = Subprocess::fork(::pause);
  EXPECT_FALSE(child->poll_exit().has_value());
  child->signal(SIGKILL);
  EXPECT_EQ(child->wait().shell_code(), kExitBySignal + SIGKILL);
}

TEST(subprocess, a_child_does_not_inherit_blocked_signals) {
  const StopSignal signals;
  EXPECT_EQ(Subprocess::start({{"sh", "-c", "kill -TERM $$"}})->wait().signal, SIGTERM);
  const auto ignoring =
      Subprocess::start({{"sh", "-c", "kill -HUP $$"}}, {.ignored_signals = {SIGHUP}});
  EXPECT_TRUE(ignoring->wait().is_success());
}

TEST(subprocess, a_child_with_a_channel_has_no_other_descriptor_of_its_parent) {
  const Descriptor leaked(::fcntl(STDERR_FILENO, F_DUPFD, 50));
  const Result<SocketPair> sockets = make_socket_pair();
  const Program list = {{"sh", "-c", "ls /proc/$$/fd; true"}};
  EXPECT_NE(output_of(list).find(std::to_string(leaked.get())), std::string::npos);
  EXPECT_EQ(output_of(list, {.channel_fd = sockets->child.get()}), "0\n1\n2\n3\n");
}

TEST(subprocess, the_destructor_kills_the_whole_process_group) {
  Result<Pipe> pipe = make_pipe();
  Result<Subprocess> child = Subprocess::start(
      {{"sh", "-c", "sleep 1000 &"}}, {.output = pipe->write.get(), .has_own_process_group = true});
  pipe->write.close();
  child->wait();
  *child = {};
  EXPECT_EQ(read_to_end(pipe->read), "");  // blocks while `sleep` holds the pipe open
}

}  // namespace
}  // namespace quorate::system
