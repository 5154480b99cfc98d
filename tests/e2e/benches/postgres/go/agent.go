package main

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"tenure.example/tenure"
)

const (
	latencySamples = 300
	handlers       = 16
	loadTime       = 10 * time.Second
)

// newLocker returns a function that takes and releases one customer's lock.
func newLocker(ctx context.Context) func(customer int) {
	client := must(tenure.NewClient(tenure.WithWait(30*time.Second), tenure.WithoutResult()))
	body := func(context.Context, *tenure.Leadership) error { return nil }
	return func(customer int) { check(client.Try(ctx, fmt.Sprint("customer/", customer), body)) }
}

// compareLatency alternates between a lock and its floor: one commit to take it, and one to release it.
func compareLatency(ctx context.Context, url string) string {
	lock, connection := newLocker(ctx), must(pgx.Connect(ctx, url))
	must(connection.Exec(ctx, "CREATE TABLE floor AS SELECT 0 AS count"))
	var locks, floors []time.Duration
	for index := range latencySamples {
		locks = append(locks, timeOf(func() { lock(index) }))
		floors = append(floors, timeOf(func() {
			for range 2 {
				must(connection.Exec(ctx, "UPDATE floor SET count = count + 1"))
			}
		}))
	}
	ratio := float64(median(locks)) / float64(median(floors))
	return fmt.Sprintf("a lock takes %v, two updates %v: %.1f times as long", median(locks), median(floors), ratio)
}

// timeOf first lets the requests that follow the previous sample finish.
func timeOf(work func()) time.Duration {
	time.Sleep(5 * time.Millisecond)
	start := time.Now()
	work()
	return time.Since(start)
}

func median(times []time.Duration) time.Duration {
	slices.Sort(times)
	return times[len(times)/2].Round(10 * time.Microsecond)
}

func measureThroughput(ctx context.Context) string {
	var count atomic.Int64
	var group sync.WaitGroup
	lock, start := newLocker(ctx), time.Now()
	for range handlers {
		group.Go(func() {
			for time.Since(start) < loadTime {
				lock(int(count.Add(1)))
			}
		})
	}
	group.Wait()
	return fmt.Sprintf("%d handlers take %.0f locks a second", handlers, float64(count.Load())/time.Since(start).Seconds())
}
