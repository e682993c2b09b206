// SPDX-License-Identifier: Apache-2.0
// Calls Dapr's conformance suites with the options that Dapr uses for Redis 7. Dapr's own entry
// point would compile the components of all other databases too.
package dapr

import (
	"bytes"
	"context"
	"testing"
	"time"

	redisbinding "github.com/dapr/components-contrib/bindings/redis"
	"github.com/dapr/components-contrib/configuration"
	redisconfiguration "github.com/dapr/components-contrib/configuration/redis"
	redislock "github.com/dapr/components-contrib/lock/redis"
	"github.com/dapr/components-contrib/metadata"
	"github.com/dapr/components-contrib/pubsub"
	redispubsub "github.com/dapr/components-contrib/pubsub/redis"
	redisstate "github.com/dapr/components-contrib/state/redis"
	bindingsuite "github.com/dapr/components-contrib/tests/conformance/bindings"
	configurationsuite "github.com/dapr/components-contrib/tests/conformance/configuration"
	locksuite "github.com/dapr/components-contrib/tests/conformance/lock"
	pubsubsuite "github.com/dapr/components-contrib/tests/conformance/pubsub"
	statesuite "github.com/dapr/components-contrib/tests/conformance/state"
	redisupdater "github.com/dapr/components-contrib/tests/utils/configupdater/redis"
	"github.com/dapr/kit/logger"
	"github.com/stretchr/testify/require"
)

const component = "redis.v7"

var log = logger.NewLogger("conformance")

// Each suite has its own database, because some tests list all keys.
func properties(database string) map[string]string {
	return map[string]string{
		"redisHost": "127.0.0.1:6379", "redisDB": database, "consumerID": "consumer"}
}

func TestConfiguration(t *testing.T) {
	store := lastingSubscriptions{redisconfiguration.NewRedisConfigurationStore(log)}
	config := configurationsuite.NewTestConfig(component, nil, nil)
	updater := redisupdater.NewRedisConfigUpdater(log)
	configurationsuite.ConformanceTests(t, properties("0"), store, updater, config, component)
}

// The suite subscribes with the context of one subtest, and expects messages in the next.
type lastingSubscriptions struct{ configuration.Store }

func (s lastingSubscriptions) Subscribe(ctx context.Context,
	request *configuration.SubscribeRequest, handler configuration.UpdateHandler) (string, error) {
	return s.Store.Subscribe(context.WithoutCancel(ctx), request, handler)
}

func TestState(t *testing.T) {
	config, err := statesuite.NewTestConfig(component,
		[]string{"transaction", "etag", "first-write", "ttl", "actorStateStore", "keyslike"},
		map[string]any{"badEtag": "9999999"})
	require.NoError(t, err)
	statesuite.ConformanceTests(t, properties("1"), redisstate.NewRedisStateStore(log), config)
}

func TestLock(t *testing.T) {
	config, err := locksuite.NewTestConfig(component, nil, nil)
	require.NoError(t, err)
	locksuite.ConformanceTests(t, properties("2"), redislock.NewStandaloneRedisLock(log), config)
}

func TestBindings(t *testing.T) {
	config, err := bindingsuite.NewTestConfig(component, []string{"create", "operations"},
		map[string]any{"output": map[string]any{"key": "output"}})
	require.NoError(t, err)
	bindingsuite.ConformanceTests(t, properties("3"), nil, redisbinding.NewRedis(log), config)
}

func TestPubSub(t *testing.T) {
	config, err := pubsubsuite.NewTestConfig(component, nil,
		map[string]any{"checkInOrderProcessing": false})
	require.NoError(t, err)
	options := properties("4")
	options["processingTimeout"] = "5s"
	options["redeliverInterval"] = "1s"
	options["concurrency"] = "1"
	pubsubsuite.ConformanceTests(t, options, redispubsub.NewRedisStreams(log), config)
}

// Dapr asks for 100 messages at a time, which are 16 MB here.
func TestASubscriberReceivesALargeBacklog(t *testing.T) {
	const messages, messageBytes = 100, 160_000
	streams := redispubsub.NewRedisStreams(log)
	options := pubsub.Metadata{Base: metadata.Base{Properties: properties("5")}}
	require.NoError(t, streams.Init(t.Context(), options))
	defer streams.Close()

	missing := map[string]bool{}
	for number := range byte(messages) {
		data := bytes.Repeat([]byte{number}, messageBytes)
		missing[string(data)] = true
		request := pubsub.PublishRequest{Topic: "backlog", Data: data}
		require.NoError(t, streams.Publish(t.Context(), &request))
	}

	received := make(chan []byte, messages)
	require.NoError(t, streams.Subscribe(t.Context(), pubsub.SubscribeRequest{Topic: "backlog"},
		func(_ context.Context, message *pubsub.NewMessage) error {
			received <- message.Data
			return nil
		}))
	for len(missing) > 0 {
		select {
		case data := <-received:
			delete(missing, string(data))
		case <-time.After(20 * time.Second):
			t.Fatalf("%d of %d messages were not delivered", len(missing), messages)
		}
	}
}
