// SPDX-License-Identifier: Apache-2.0
// quorate lock: the commands that run programs, print tables or say who has a lock. The others are
// generic (verb_commands.h).
#include "service/lock/api/cli.h"

#include <algorithm>

#include "base/limits.h"
#include "cli/commands.h"
#include "cli/verb_commands.h"
#include "service/lock/api/describe.h"

namespace quorate::cli {
namespace {

constexpr Flag kDomain = {"--domain", "N", "names of another domain are other names (0)"};
constexpr Flag kShared = {"--shared", "", "together with others who share it"};
constexpr Flag kPermits = {"--permits", "N/LIMIT", "N permits of a semaphore that has LIMIT"};
constexpr Flag kOwner = {"--owner", "NAME",
                         "name of the holder (host, process and a random number)"};

constexpr Flag kRunFlags[] = {
    kShared,
    kPermits,
    {"--wait", "DURATION", "how long to wait (a day)"},
    {"--try", "", "do not wait"},
    {"--lease", "DURATION", "how soon a silent holder loses the lock (10s)"},
    {"--grace", "DURATION", "between TERM and KILL when the lock is lost (5s)"},
    kOwner,
    kDomain};
constexpr Flag kAcquireFlags[] = {kShared,
                                  kPermits,
                                  {"--wait", "DURATION", "how long to wait (not at all)"},
                                  {"--lease", "DURATION", "how long it is held (30s)"},
                                  kOwner,
                                  kDomain};
constexpr Flag kUpgradeFlags[] = {{"--wait", "DURATION", "how long to wait (not at all)"}, kDomain};
constexpr Flag kReleaseFlags[] = {{"--token", "N", "only if this is the token of the hold"},
                                  {"--all", "", "however often it was entered"},
                                  kDomain};
constexpr Flag kWatchFlags[] = {{"--count", "N", "end after this many changes"}, kDomain};
constexpr Flag kDomainOnly[] = {kDomain};

constexpr size_t kWordsMax = limits::kBatchItemsMax;
constexpr size_t kLocksMax = limits::kLockItemsMax;

const Command kCommands[] = {
    {"run", "NAME... -- COMMAND...",
     "Run a command while holding a lock, or several; 'run' may be left out.",
     "Waits until all of these locks are free, runs the command, and releases the locks at the\n"
     "end. The command has QUORATE_LOCK_TOKEN, QUORATE_LOCK_NAME (of the first lock) and\n"
     "QUORATE_LOCK_OWNER in its environment. If a lock is lost, because this machine was cut off\n"
     "or stopped for longer than the lease, the command gets SIGTERM, and SIGKILL after --grace.\n"
     "Send the token along with your writes, so that the receiver can refuse late ones.\n\n"
     "The exit code is that of the command, or 1: not free in time; 3: no cluster; 5: the lock\n"
     "was lost; 126, 127: the command cannot run.\n\n"
     "With --owner \"$QUORATE_LOCK_OWNER\", the command itself can take the same lock again.\n"
     "If the lock has the name of a command of 'quorate lock', such as ls, 'run' is required.\n\n"
     "Examples:\n"
     "  quorate lock backups/nightly -- ./backup.sh\n"
     "  quorate lock reports --shared --wait 30s -- make report\n"
     "  quorate lock builders --permits 1/4 -- make\n"
     "  quorate lock accounts/7 accounts/9 -- ./transfer 7 9\n"
     "  quorate lock leader --try --lease 5s -- ./serve\n"
     "  quorate lock run ls -- ./tidy_up",
     kRunFlags, 2, kWordsMax, lock_run},
    {"acquire", "NAME...", "Take a lock for the time of its lease; prints token and owner.",
     "For scripts: nothing renews the lease. Several locks are taken together or not at all.\n"
     "The exit code is 1 if one of them is not free.\n"
     "Examples:\n"
     "  quorate lock acquire accounts/7 accounts/9 --wait 5s\n"
     "  quorate lock acquire deploy --lease 10m --owner ci-42\n"
     "  quorate lock acquire report --shared --wait 5s",
     kAcquireFlags, 1, kLocksMax, lock_acquire},
    {"upgrade", "NAME OWNER", "Make a shared lock exclusive; prints the new token.",
     "An upgrade goes before all waiting clients. The exit code is 1 if others still share the\n"
     "lock when --wait is over. If two holders wait to upgrade the same lock, the second one is\n"
     "refused, because that is a deadlock. Examples:\n"
     "  quorate lock acquire report --shared --owner ci-42\n"
     "  quorate lock upgrade report ci-42 --wait 10s",
     kUpgradeFlags, 2, 2, lock_upgrade},
    {"downgrade", "NAME OWNER", "Make an exclusive lock shared; the token stays.",
     "Waiting readers get the lock, too. Example:\n  quorate lock downgrade report ci-42",
     kDomainOnly, 2, 2, lock_downgrade},
    {"release", "NAME OWNER", "Release a lock.", "Example:\n  quorate lock release deploy ci-42",
     kReleaseFlags, 2, 2, lock_release},
    {"ls", "[PREFIX]", "List the locks in use, with holders, waiting clients and tokens.",
     "Examples:\n  quorate lock ls\n  quorate lock ls backups/ --json", kDomainOnly, 0, 1,
     lock_list},
    {"info", "NAME", "Show who holds a lock and who waits for it.",
     "The exit code is 1 if nobody does. Example:\n  quorate lock info backups/nightly",
     kDomainOnly, 1, 1, lock_info},
    {"owner", "OWNER", "Show what an owner holds and waits for.",
     "Example:\n  quorate lock owner ci-42", kDomainOnly, 1, 1, lock_owner},
    {"watch", "[PREFIX]", "Print locks as they change: in use and how, or free.",
     "A lock that is in use only for a moment may not be printed. Example:\n"
     "  quorate lock watch backups/ --json",
     kWatchFlags, 0, 1, lock_watch},
};

bool is_command(const std::string& word) {
  const std::span<const Command> commands = lock_commands();
  return word == "help" || word == "--help" || word == "-h" ||
         std::any_of(commands.begin(), commands.end(),
                     [&word](const Command& command) { return command.name == word; });
}

}  // namespace

std::span<const Command> lock_commands() {
  static const std::vector<Command> kAll = verb_commands(service::describe_lock(), kCommands);
  return kAll;
}

constexpr std::string_view kIntro =
    "Locks with leases, tokens and fair queues.\n\n"
    "  quorate lock NAME -- COMMAND          Runs a command while it holds the lock.\n"
    "  quorate lock A B -- COMMAND           Runs a command while it holds both locks.\n"
    "  quorate lock run ls -- COMMAND        For a lock with the name of a command, such as ls.";

// "lock NAME -- CMD" is "lock run NAME -- CMD", recognised by its "--".
Exit lock_main(const std::vector<std::string>& words, Io& io) {
  std::vector<std::string> all = words;
  const bool has_command = std::find(words.begin(), words.end(), "--") != words.end();
  if (!words.empty() && has_command && (words[0] != "run") && !is_command(words[0])) {
    all.insert(all.begin(), "run");
  }
  const Exit exit = run_command("lock", kIntro, lock_commands(), all, io);
  // A name was taken for a command of ours, or the "--" was forgotten.
  const bool is_name = !all.empty() && !all[0].starts_with('-') && all[0] != "run" &&
                       has_command == is_command(all[0]);
  if (exit == Exit::kUsage && is_name) {
    io.error("To run a command under the lock '" + all[0] + "': quorate lock " +
             (has_command ? "run " : "") + all[0] + " -- COMMAND\n");
  }
  return exit;
}

}  // namespace quorate::cli
