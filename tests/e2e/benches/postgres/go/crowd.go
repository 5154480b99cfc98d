package main

import (
	"context"
	"fmt"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"tenure.example/tenure"
)

// A crowd is the leaders and locks of one application.
type crowd struct {
	client                  *tenure.Client
	names, leading, stopped atomic.Int64
}

// serveCommands reads lines with a command and a count, and answers each with a number.
func serveCommands(ctx context.Context) {
	c := &crowd{client: must(tenure.NewClient(tenure.WithWait(6 * time.Second)))}
	for {
		var command string
		var count int
		if _, err := fmt.Scan(&command, &count); err != nil {
			return
		}
		fmt.Println(c.run(ctx, command, count))
	}
}

func (c *crowd) run(ctx context.Context, command string, count int) int64 {
	var granted atomic.Int64
	var group sync.WaitGroup
	lock := func(name string, duration time.Duration) {
		_ = c.client.Try(ctx, name, func(context.Context, *tenure.Leadership) error {
			granted.Add(1)
			time.Sleep(duration)
			return nil
		})
	}
	for range count {
		name := fmt.Sprint(os.Getpid(), "-", c.names.Add(1))
		switch command {
		case "campaigns":
			go func() { _ = c.client.Lead(ctx, name, c.lead) }()
		case "locks":
			group.Go(func() { lock(name, 0) })
		case "turns":
			lock("stock", 400*time.Millisecond)
		case "contend":
			return c.contend(ctx, count)
		case "leading":
			return c.leading.Load()
		case "stopped":
			return c.stopped.Load()
		}
	}
	group.Wait()
	return granted.Load()
}

// contend takes each of so many locks in a loop for ten seconds, and returns the fewest turns that any loop got.
func (c *crowd) contend(ctx context.Context, count int) int64 {
	turns := make([]int64, count)
	end := time.Now().Add(10 * time.Second)
	var group sync.WaitGroup
	for index := range count {
		group.Go(func() {
			for time.Now().Before(end) {
				_ = c.client.Try(ctx, fmt.Sprint("busy-", index), func(context.Context, *tenure.Leadership) error {
					turns[index]++
					time.Sleep(10 * time.Millisecond)
					return nil
				})
			}
		})
	}
	group.Wait()
	return slices.Min(turns)
}

func (c *crowd) lead(ctx context.Context, _ *tenure.Leadership) error {
	c.leading.Add(1)
	<-ctx.Done()
	c.leading.Add(-1)
	c.stopped.Add(1)
	return nil
}
