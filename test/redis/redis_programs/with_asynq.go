// SPDX-License-Identifier: Apache-2.0
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/hibiken/asynq"
	"github.com/redis/go-redis/v9"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func connection() asynq.RedisConnOpt {
	var addresses []string
	for _, port := range strings.Fields(os.Getenv("PORTS")) {
		addresses = append(addresses, "127.0.0.1:"+port)
	}
	if os.Getenv("BY_SENTINEL") == "" {
		url := must(redis.ParseURL(os.Getenv("URL"))) // asynq's own parser drops the user
		return asynq.RedisClientOpt{Addr: url.Addr, Username: url.Username, Password: url.Password,
			TLSConfig: url.TLSConfig, ReadTimeout: time.Minute}
	}
	return asynq.RedisFailoverClientOpt{MasterName: "mymaster", SentinelAddrs: addresses}
}

func work() {
	ran := must(os.OpenFile(os.Getenv("RAN"), os.O_APPEND|os.O_WRONLY, 0))
	run := func(ctx context.Context, task *asynq.Task) error {
		name := task.Type()
		must(ran.WriteString(name + "\n"))
		retries, _ := asynq.GetRetryCount(ctx)
		if name == "broken" || (name == "flaky" && retries == 0) {
			return errors.New(name)
		}
		_, err := task.ResultWriter().Write([]byte(strings.ToUpper(name)))
		return err
	}
	soon := 200 * time.Millisecond
	log.Fatal(asynq.NewServer(connection(), asynq.Config{
		Concurrency: 4, TaskCheckInterval: soon, DelayedTaskCheckInterval: soon,
		RetryDelayFunc: func(int, error, *asynq.Task) time.Duration { return soon },
	}).Run(asynq.HandlerFunc(run)))
}

func flow() {
	client, inspector := asynq.NewClient(connection()), asynq.NewInspector(connection())
	expect := func(name string, delay time.Duration, state asynq.TaskState, outcome string) {
		began := time.Now()
		task := must(client.Enqueue(asynq.NewTask(name, nil), asynq.ProcessIn(delay),
			asynq.MaxRetry(1), asynq.Retention(time.Hour)))
		for task.State != state {
			time.Sleep(50 * time.Millisecond)
			task = must(inspector.GetTaskInfo(task.Queue, task.ID))
		}
		// asynq rounds the time of a task down to seconds.
		if string(task.Result)+" "+task.LastErr != outcome || time.Since(began) < delay-time.Second {
			log.Fatalf("%+v", task)
		}
	}
	expect("delayed", 2*time.Second, asynq.TaskStateCompleted, "DELAYED ")
	expect("plain", 0, asynq.TaskStateCompleted, "PLAIN ")
	expect("flaky", 0, asynq.TaskStateCompleted, "FLAKY flaky")
	expect("broken", 0, asynq.TaskStateArchived, " broken")
	queue := must(inspector.GetQueueInfo("default"))
	if queue.Completed != 3 || queue.Archived != 1 || len(must(inspector.Servers())) != 1 {
		log.Fatalf("%+v", queue)
	}
}

func produce() {
	client := asynq.NewClient(connection())
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		if _, err := client.Enqueue(asynq.NewTask(lines.Text(), nil)); err == nil {
			fmt.Println("+" + lines.Text())
		} else {
			fmt.Println("-" + lines.Text())
			log.Print(err)
			time.Sleep(200 * time.Millisecond)
		}
	}
}

func main() {
	map[string]func(){"work": work, "flow": flow, "produce": produce}[os.Args[1]]()
}
