// SPDX-License-Identifier: Apache-2.0
package main

import (
	"context"
	"log"
	"os"
	"strings"
	"time"

	"github.com/redis/rueidis"
	"github.com/redis/rueidis/rueidislock"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func node(number int) rueidis.ClientOption {
	port := strings.Fields(os.Getenv("PORTS"))[number]
	return rueidis.ClientOption{InitAddress: []string{"127.0.0.1:" + port}}
}

// With the default TryNextAfter, a locker waits for ever after an attempt that took over 20 ms.
func locker(number int) rueidislock.Locker {
	return must(rueidislock.NewLocker(rueidislock.LockerOption{
		ClientOption: node(number), KeyMajority: 1, NoLoopTracking: true,
		TryNextAfter: 3 * time.Second}))
}

func main() {
	ctx := context.Background()
	reader, writer := must(rueidis.NewClient(node(0))), must(rueidis.NewClient(node(1)))
	for _, value := range []string{"first", "second"} {
		// The keys are in two slots, so this panics if rueidis has detected a cluster.
		both := writer.B().Mset().KeyValue().KeyValue("a", value).KeyValue("b", value)
		must(writer.Do(ctx, both.Build()).ToString())
		for isCached := false; !isCached; time.Sleep(10 * time.Millisecond) {
			reply := reader.DoCache(ctx, reader.B().Get().Key("a").Cache(), time.Hour)
			isCached = reply.IsCacheHit() && must(reply.ToString()) == value
		}
	}
	held, release, err := locker(0).WithContext(ctx, "deploy")
	time.AfterFunc(time.Second, must(release, err))
	if _, _, err = locker(1).WithContext(ctx, "deploy"); err != nil || held.Err() == nil {
		log.Fatal("the lock was not handed over: ", err)
	}
}
