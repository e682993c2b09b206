// SPDX-License-Identifier: Apache-2.0
// quorate queue: the commands that read files or print tables. The others are generic
// (verb_commands.h).
#include "service/queue/api/cli.h"
#include "cli/commands.h"
#include "cli/verb_commands.h"
#include "service/queue/api/describe.h"

namespace quorate::cli {
namespace {

constexpr Flag kFence = {"--fence", "LOCK=TOKEN",
                         "only if no later holder of the lock has used this queue"};
constexpr Flag kFenceDomain = {"--fence-domain", "N", "the domain of that lock (0)"};
constexpr Flag kDead = {"--dead", "", "the dead messages instead"};

constexpr Flag kProduceFlags[] = {
    {"--file", "FILE", "read the message from a file; '-' is standard input"},
    {"--lines", "", "each line of standard input is a message"},
    {"--key", "KEY", "messages with the same key are delivered in order, one at a time"},
    {"--priority", "N", "0 (default) to 9; the highest is delivered first"},
    {"--delay", "DURATION", "deliver it after this time"},
    {"--ttl", "DURATION", "it expires after this time"},
    {"--id", "ID", "a second message with the same id is ignored"},
    kFence,
    kFenceDomain};
constexpr Flag kConsumeFlags[] = {
    {"--limit", "N", "at most this many messages (1)"},
    {"--wait", "DURATION", "wait this long for a message (0s)"},
    {"--lease", "DURATION", "time to acknowledge them (the setting of the queue)"},
    {"--ack", "", "acknowledge them as soon as they are printed"},
    kFence,
    kFenceDomain};
constexpr Flag kPeekFlags[] = {{"--limit", "N", "at most this many (10)"},
                               {"--after", "ID", "continue after this message"},
                               kDead};
const Command kCommands[] = {
    {"produce", "NAME [BODY|-]", "Send a message; prints its number.",
     "When it returns, the message is on the disks of a majority. The first message creates "
     "the\nqueue. "
     "Examples:\n"
     "  quorate queue produce jobs 'resize 4711'\n"
     "  quorate queue produce mails --key user-7 --delay 10m --file mail.json\n"
     "  seq 1000 | quorate queue produce numbers --lines",
     kProduceFlags, 1, 2, queue_produce},
    {"consume", "NAME", "Receive messages; prints a receipt and the body of each.",
     "Acknowledge each message by its receipt before its lease (30s) ends, or it is delivered\n"
     "again. Exit code 1 if there is no message. Examples:\n"
     "  quorate queue consume jobs --wait 20s\n"
     "  quorate queue consume jobs --limit 100 --ack",
     kConsumeFlags, 1, 1, queue_consume},
    {"ls",
     "[PREFIX]",
     "List queues, with the number of waiting, delivered and dead messages.",
     "Examples:\n  quorate queue ls\n  quorate queue ls mails/ --json",
     {},
     0,
     1,
     queue_list},
    {"info",
     "NAME",
     "Show the settings and counts of a queue.",
     "Example:\n  quorate queue info jobs",
     {},
     1,
     1,
     queue_info},
    {"partitions",
     "NAME",
     "Where the partitions of a queue are, and what they hold.",
     "Set them while the queue is empty: quorate queue set jobs --partitions 4. Example:\n"
     "  quorate queue partitions jobs",
     {},
     1,
     1,
     queue_partitions},
    {"peek", "NAME", "Look at messages without receiving them.",
     "Examples:\n  quorate queue peek jobs\n  quorate queue peek jobs --dead --limit 100",
     kPeekFlags, 1, 1, queue_peek},
};

constexpr std::string_view kIntro =
    "Queues: each message is delivered until a consumer acknowledges it.";

}  // namespace

std::span<const Command> queue_commands() {
  static const std::vector<Command> kAll = verb_commands(service::describe_queue(), kCommands);
  return kAll;
}

Exit queue_main(const std::vector<std::string>& words, Io& io) {
  return run_command("queue", kIntro, queue_commands(), words, io);
}

}  // namespace quorate::cli
