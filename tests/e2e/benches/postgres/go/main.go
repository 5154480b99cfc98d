// The Go side of `cargo xtask bench postgres-load`: Tenure's peers, and the clients of an agent.
package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"strconv"
	"syscall"
)

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	switch os.Args[1] {
	case "river":
		runRiver(ctx, os.Getenv("TENURE_URL"))
	case "advisory":
		holdAdvisoryLock(ctx, os.Getenv("TENURE_URL"))
	case "lock":
		lock := newLocker(ctx)
		for index := range must(strconv.Atoi(os.Args[2])) {
			lock(index)
		}
	case "locks":
		fmt.Printf("%s; %s\n", compareLatency(ctx, os.Args[2]), measureThroughput(ctx))
	case "crowd":
		serveCommands(ctx)
	}
}
