// SPDX-License-Identifier: Apache-2.0
// restart PORT: see restart_program() in test_redis_clients.py.
package main

import (
	"bufio"
	"context"
	"fmt"
	"os"

	"github.com/redis/go-redis/v9"
)

func main() {
	ctx, address := context.Background(), "127.0.0.1:"+os.Args[1]
	messages := redis.NewClient(&redis.Options{Addr: address}).Subscribe(ctx, "news").Channel()
	database := redis.NewClient(&redis.Options{Addr: address, DB: 3})
	cache := redis.NewClient(
		&redis.Options{Addr: address, ClientSideCacheConfig: &redis.ClientSideCacheConfig{}})
	message := "none"
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		for len(messages) > 0 {
			message = (<-messages).Payload
		}
		fmt.Println(message, database.Get(ctx, "database").Val(), cache.Get(ctx, "price").Val())
	}
}
