// Checks with Porcupine that a recorded history is linearizable: porcupine HISTORY.json.
//
// Exits with 0 if it is, with 1 if it is not, and with 2 if there is no verdict. A violation is
// drawn in HISTORY.json.html.
package main

import (
	"encoding/json"
	"fmt"
	"os"
	"time"

	"github.com/anishathalye/porcupine"
)

// An operation on a key (get, put, cas) or on an election (acquire, release).
type operation struct {
	Client       int
	Kind, Key    string
	Call, Return int64
	// Value is what a put or cas writes. No value is written twice.
	Value string
	// Expected is what a cas compares with.
	Expected string
	// Found is the key's value before the operation, or "" if it did not exist.
	Found string
	// Unknown marks a write without a response, which may take effect at any later time, or never.
	Unknown bool
	Token   uint64
}

type state struct {
	value string
	token uint64
	held  bool
}

func step(before state, op operation) (bool, state) {
	switch op.Kind {
	case "acquire":
		return !before.held && op.Token > before.token, state{token: op.Token, held: true}
	case "release":
		return before.held && op.Token == before.token, state{token: op.Token}
	case "get", "put", "cas":
		after := before
		if op.Kind == "put" || op.Kind == "cas" && before.value == op.Expected {
			after.value = op.Value
		}
		return op.Unknown || op.Found == before.value, after
	}
	panic("unknown operation " + op.Kind)
}

var model = porcupine.Model{
	Init: func() any { return state{} },
	Step: func(before, op, _ any) (bool, any) { return step(before.(state), op.(operation)) },
	Partition: func(history []porcupine.Operation) (parts [][]porcupine.Operation) {
		byKey := map[string][]porcupine.Operation{}
		for _, op := range history {
			key := op.Input.(operation).Key
			byKey[key] = append(byKey[key], op)
		}
		for _, part := range byKey {
			parts = append(parts, part)
		}
		return parts
	},
	DescribeOperation: func(op, _ any) string { return fmt.Sprintf("%+v", op) },
}

// prepare leaves unknown writes open until the end. It drops those whose value nobody found: they
// explain nothing, and each would double the search.
func prepare(recorded []operation) (history []porcupine.Operation) {
	found := map[string]bool{}
	var end int64
	for _, op := range recorded {
		found[op.Found] = true
		if op.Return > end {
			end = op.Return
		}
	}
	for _, op := range recorded {
		if op.Unknown {
			if !found[op.Value] {
				continue
			}
			op.Return = end
		}
		history = append(history, porcupine.Operation{ClientId: op.Client, Input: op, Call: op.Call, Return: op.Return})
	}
	return history
}

func must(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(2)
	}
}

func main() {
	if len(os.Args) != 2 {
		must(fmt.Errorf("usage: porcupine HISTORY.json"))
	}
	text, err := os.ReadFile(os.Args[1])
	must(err)
	var recorded []operation
	must(json.Unmarshal(text, &recorded))
	history := prepare(recorded)
	result, info := porcupine.CheckOperationsVerbose(model, history, time.Minute)
	fmt.Printf("%s: %d operations, and %d unknown writes that nobody saw\n", result, len(history), len(recorded)-len(history))
	switch result {
	case porcupine.Illegal:
		if err := porcupine.VisualizePath(model, info, os.Args[1]+".html"); err != nil {
			fmt.Fprintln(os.Stderr, err)
		}
		os.Exit(1)
	case porcupine.Unknown:
		os.Exit(2)
	}
}
