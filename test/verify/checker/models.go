// SPDX-License-Identifier: Apache-2.0

// The models say what a single server that never fails may respond.

package main

import (
	"reflect"
	"strings"

	"github.com/anishathalye/porcupine"
)

var models = map[string]porcupine.Model{
	"lists": {
		Init:  func() any { return lists{} },
		Step:  stepLists,
		Equal: func(a, b any) bool { return reflect.DeepEqual(a, b) },
	},
	"pops":  {Init: func() any { return absent }, Step: stepPops, Partition: byMessage},
	"queue": {Init: func() any { return absent }, Step: stepQueue, Partition: byMessage},
	"lock":  {Init: func() any { return lock{} }, Step: stepLock},
}

// The state of this model is all lists together, and an operation is a whole transaction. A
// linearizable history is therefore strictly serializable.
type lists map[string][]string

// A step is one command of a transaction.
type step struct {
	Kind   string // "append", "replace" (the list by one value), "read" or "tail"
	Key    string
	Value  string
	Length int      // the response to "append"
	Values []string // the response to "read" and "tail"
}

// The number of values that "tail" reads.
const tailLength = 3

func stepLists(state, input, _ any) (bool, any) {
	o := input.(*operation)
	next := lists{}
	for key, list := range state.(lists) {
		next[key] = list
	}
	for _, s := range o.Steps {
		list, matches := next[s.Key], true
		switch s.Kind {
		case "append":
			// The limit on the capacity forces a copy, because earlier states share the array.
			next[s.Key] = append(list[:len(list):len(list)], s.Value)
			matches = s.Length == len(list)+1
		case "replace":
			next[s.Key] = []string{s.Value}
		case "read", "tail":
			if s.Kind == "tail" && len(list) > tailLength {
				list = list[len(list)-tailLength:]
			}
			matches = len(s.Values) == len(list) &&
				strings.Join(s.Values, "\n") == strings.Join(list, "\n")
		default:
			panic("no such step: " + s.Kind)
		}
		if !matches && !o.isUnknown() {
			return false, state
		}
	}
	return true, next
}

// The state of one message. Its order among other messages is not checked, because a message that
// is delivered again may be overtaken.
type message int

const (
	absent message = iota
	waiting
	delivered
	acknowledged
)

// byMessage gives each message a history of its own. The operation "drained", after which the
// consumers got nothing more, belongs to all of them.
func byMessage(operations []porcupine.Operation) [][]porcupine.Operation {
	var shared []porcupine.Operation
	messages := map[string][]porcupine.Operation{}
	for _, each := range operations {
		if o := each.Input.(*operation); o.Kind == "drained" {
			shared = append(shared, each)
		} else {
			messages[o.Value] = append(messages[o.Value], each)
		}
	}
	var partitions [][]porcupine.Operation
	for _, own := range messages {
		partitions = append(partitions, append(own, shared...))
	}
	return partitions
}

// Blocking pops deliver each element at least once, and only elements that were pushed. A pop with
// an unknown outcome is not in the history, so it does not excuse a missing element.
func stepPops(state, input, _ any) (bool, any) {
	switch o := input.(*operation); o.Kind {
	case "send":
		return true, waiting
	case "receive":
		return state != absent, delivered
	case "drained":
		return state != waiting, state
	default:
		panic("no such operation: " + o.Kind)
	}
}

// A queue delivers each message until it is acknowledged, and never afterwards.
func stepQueue(state, input, _ any) (bool, any) {
	switch o := input.(*operation); o.Kind {
	case "send":
		return true, waiting
	case "receive":
		return state == waiting || state == delivered, delivered
	case "acknowledge":
		return state == delivered || o.isUnknown(), acknowledged
	case "drained":
		return state == absent || state == acknowledged, state
	default:
		panic("no such operation: " + o.Kind)
	}
}

// A lock has at most one holder, and each grant has a larger token than all earlier ones. Leases
// are longer than the history, so a holder keeps the lock until it releases it.
type lock struct {
	holder string
	token  int64
}

func stepLock(state, input, _ any) (bool, any) {
	before := state.(lock)
	switch o := input.(*operation); o.Kind {
	case "acquire":
		return before.holder == "" && o.Token > before.token, lock{o.Value, o.Token}
	case "release":
		return before.holder == o.Value, lock{"", before.token}
	case "release refused":
		return before.holder != o.Value, before
	default:
		panic("no such operation: " + o.Kind)
	}
}
