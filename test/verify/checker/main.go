// SPDX-License-Identifier: Apache-2.0

// The checker passes histories to Porcupine, which decides whether they are linearizable.
//
// It reads one JSON history after the other from standard input, and prints a line for each:
// "passed", "violated", or "undecided" if the search did not end in time.
package main

import (
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"log"
	"math"
	"os"
	"time"

	"github.com/anishathalye/porcupine"
)

type history struct {
	Model      string
	Operations []*operation
}

// An operation holds a request and its response. Each model uses some of the fields.
type operation struct {
	Begin int64
	End   *int64 // nil if the outcome is unknown
	Kind  string
	Value string
	Token int64
	Steps []step
}

func (o *operation) isUnknown() bool { return o.End == nil }

var verdicts = map[porcupine.CheckResult]string{
	porcupine.Ok:      "passed",
	porcupine.Illegal: "violated",
	porcupine.Unknown: "undecided",
}

func check(h history, timeout time.Duration) string {
	model, found := models[h.Model]
	if !found {
		log.Fatalf("no such model: %q", h.Model)
	}
	var operations []porcupine.Operation
	for _, o := range h.Operations {
		// An operation with an unknown outcome never returns, so it may take effect at any later
		// time. To take effect after all others is the same as to have no effect.
		end := int64(math.MaxInt64)
		if !o.isUnknown() {
			end = *o.End
		}
		operations = append(operations, porcupine.Operation{Input: o, Call: o.Begin, Return: end})
	}
	return verdicts[porcupine.CheckOperationsTimeout(model, operations, timeout)]
}

func main() {
	timeout := flag.Duration("timeout", time.Minute, "the limit for one history")
	flag.Parse()
	input := json.NewDecoder(os.Stdin)
	for {
		var h history
		if err := input.Decode(&h); err == io.EOF {
			return
		} else if err != nil {
			log.Fatal(err)
		}
		fmt.Println(check(h, *timeout))
	}
}
