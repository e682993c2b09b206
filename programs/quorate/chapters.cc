// SPDX-License-Identifier: Apache-2.0
#include "programs/quorate/chapters.h"

namespace quorate::cli {
namespace {

constexpr TourStep kRedisSteps[] = {
    {.text = "Every node is a Redis, with all types and scripts. A job framework pushes a\n"
             "job like this. After the response, no failure of a machine can lose it.",
     .command = "redis-cli -p FIRST_PORT lpush tour/jobs 'resize photo 17'",
     .output = "1"},
    {.text = "Its worker waits at another node, and gets the job.",
     .command = "redis-cli -p LAST_PORT brpop tour/jobs 5",
     .output = "resize photo 17"},
};

constexpr TourStep kKeys[] = {
    {.text = "Write a key. The response comes when the value is on the disks of a\n"
             "majority of the nodes.",
     .command = "quorate kv put tour/greeting hello",
     .output = "ok"},
    {.text = "Read it from another node. A read never returns an old value.",
     .command = "quorate kv get tour/greeting --node LAST_NODE",
     .output = "hello"},
    {.text = "Write only if the key does not exist. It does, so nothing changes, and the\n"
             "exit code is 1.",
     .command = "quorate kv put tour/greeting goodbye --if-absent",
     .output = "already_exists",
     .code = 1},
};

constexpr TourStep kLocks[] = {
    {.text = "A command under a lock runs on one machine at a time. Each holder gets a\n"
             "token, which is larger than all tokens before it.",
     .command = "quorate lock tour/deploy -- sh -c 'echo $QUORATE_LOCK_TOKEN' | tee first-token",
     .output = ""},
    {.text = "The next holder writes a key, and shows its token.",
     .command = "quorate lock tour/deploy -- sh -c \\\n"
                "  'quorate kv put tour/live v2 --fence tour/deploy=$QUORATE_LOCK_TOKEN'",
     .output = "ok"},
    {.text = "Suppose that the first holder was not dead but paused. It wakes up and writes\n"
             "too late. Its old token is refused, so it cannot do any harm.",
     .command = "quorate kv put tour/live v1 --fence tour/deploy=$(cat first-token)",
     .output = "fenced off",
     .code = 1},
};

constexpr TourStep kQueues[] = {
    {.text = "Send a message. A queue exists from its first message on.",
     .command = "quorate queue produce tour-mail 'welcome alice'",
     .output = "sent"},
    {.text = "Receive it. You have two seconds to acknowledge it by its receipt.",
     .command = "quorate queue consume tour-mail --lease 2s",
     .output = "welcome alice"},
    {.text = "Suppose that this consumer has crashed: nobody acknowledges. When the two\n"
             "seconds are over, the next consumer receives the message.",
     .command = "quorate queue consume tour-mail --wait 20s --ack",
     .output = "welcome alice"},
};

constexpr TourStep kCache[] = {
    {.text = "Each node answers reads of a cache from its own memory.",
     .command = "quorate cache put default tour/colour blue &&\n"
                "    quorate cache get default tour/colour --node LAST_NODE",
     .output = "blue"},
    {.text = "No node ever returns an old value: a write waits until all of them have\n"
             "forgotten it. That includes writes that know nothing of the cache.",
     .command = "quorate kv put tour/colour green &&\n"
                "    quorate cache get default tour/colour --node LAST_NODE",
     .output = "green"},
};

constexpr TourStep kTasks[] = {
    {.text = "A worker runs commands for others. Start one on each machine, and your tests,\n"
             "builds and jobs use all of them. If a worker dies, its commands run elsewhere.",
     .command = "quorate worker --pool tour --dir worker 2>/dev/null &\n"
                "    quorate exec --pool tour -- echo 'this ran on a worker'; kill $!; wait",
     .output = "this ran on a worker"},
};

constexpr TourStep kStreams[] = {
    {.text = "SQL runs over events while they arrive. Here, a generator sells two items, and\n"
             "the query counts the sales of each five seconds.",
     .command = "cat > sold.sql <<END\n"
                "CREATE TABLE sales (item BIGINT, sold_at TIMESTAMP)\n"
                "  WITH (connector = 'generator', rows = 1000, watermark = 'sold_at',\n"
                "        values = 'n % 2, TIMESTAMP ''2026-01-01'' + to_milliseconds(n * 10)');\n"
                "SELECT window_end, item, count(*) AS sold\n"
                "FROM tumble(sales, sold_at, INTERVAL 5 SECOND) GROUP BY ALL;\n"
                "END\n"
                "quorate stream run sold.sql",
     .output = "\"sold\":250"},
};

constexpr TourChapter kChapters[] = {
    {.title = "Redis",
     .needs = "test FIRST_PORT != 0 && command -v redis-cli",
     .steps = kRedisSteps},
    {.title = "Keys and values", .needs = "", .steps = kKeys},
    {.title = "Locks", .needs = "", .steps = kLocks},
    {.title = "Queues", .needs = "", .steps = kQueues},
    {.title = "A cache", .needs = "", .steps = kCache},
    {.title = "Tasks", .needs = "", .steps = kTasks},
    {.title = "Streams", .needs = "quorate stream run --help", .steps = kStreams},
};

}  // namespace

std::span<const TourChapter> tour_chapters() { return kChapters; }

}  // namespace quorate::cli
