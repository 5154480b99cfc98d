// One replica of an application for the plug-in cases; clients/conformance/README.md describes it.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/go-co-op/gocron/v2"
	"tenure.example/tenure"
	tenurecron "tenure.example/tenure/gocron"
)

const period = 2 * time.Second

var tick atomic.Int64

// timed notes the tick before the lock is taken, which can take longer than a period.
type timed struct{ *tenurecron.Locker }

func (t timed) Lock(ctx context.Context, job string) (gocron.Lock, error) {
	fired := time.Now()
	lock, err := t.Locker.Lock(ctx, job)
	if err == nil {
		tick.Store(fired.UnixMilli())
	}
	return lock, err
}

func step(fired int64) {
	fmt.Println("begin", fired, time.Now().UnixMilli())
	time.Sleep(500 * time.Millisecond)
	fmt.Println("end", fired, time.Now().UnixMilli())
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	log.SetFlags(log.LstdFlags | log.LUTC)
	options := []tenure.Option{tenure.WithTTL(4 * time.Second), tenure.WithHang(4 * time.Second)}
	schedule := gocron.CronJob("*/2 * * * * *", true)
	fmt.Println("started 0", time.Now().UnixMilli())
	if os.Args[1] == "gocron-elector" {
		var elector tenurecron.Elector
		scheduler := must(gocron.NewScheduler(gocron.WithDistributedElector(&elector)))
		must(scheduler.NewJob(schedule, gocron.NewTask(func() { step(time.Now().UnixMilli()) })))
		log.Print(elector.Run(ctx, scheduler, "scheduler", options...))
		return
	}
	scheduler := must(gocron.NewScheduler(gocron.WithDistributedLocker(timed{tenurecron.NewLocker("jobs", period, options...)})))
	must(scheduler.NewJob(schedule, gocron.NewTask(func() { step(tick.Load()) }), gocron.WithName("job")))
	scheduler.Start()
	<-ctx.Done()
	scheduler.Shutdown()
}
