// The application of the fault table, for gocron. It also compiles with the package of the last release.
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
	tenurecron "tenure.example/tenure/gocron"
)

// timed notes the tick before the lock is taken, which can take longer than a period.
type timed struct {
	*tenurecron.Locker
	tick atomic.Int64
}

func (t *timed) Lock(ctx context.Context, job string) (gocron.Lock, error) {
	fired := time.Now()
	lock, err := t.Locker.Lock(ctx, job)
	if err == nil {
		t.tick.Store(fired.UnixMilli())
	}
	return lock, err
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	elects := os.Args[1] == "gocron-elector"
	elector := &tenurecron.Elector{}
	var options []gocron.SchedulerOption
	if elects {
		options = append(options, gocron.WithDistributedElector(elector))
		if e, ok := any(elector).(interface{ Monitor() gocron.MonitorStatus }); ok {
			options = append(options, gocron.WithMonitorStatus(e.Monitor()))
		}
	}
	scheduler, err := gocron.NewScheduler(options...)
	if err != nil {
		log.Fatal(err)
	}
	add := func(name string, period, duration time.Duration) {
		var plugin any = elector
		tick := func() int64 { return time.Now().UnixMilli() }
		options := []gocron.JobOption{gocron.WithName(name)}
		if !elects {
			locker := &timed{Locker: tenurecron.NewLocker("app", period)}
			plugin, tick = locker, locker.tick.Load
			options = append(options, gocron.WithDistributedJobLocker(locker))
		}
		if p, ok := plugin.(interface{ ExpectEvery(string, time.Duration) }); ok {
			p.ExpectEvery(name, time.Minute)
		}
		task := gocron.NewTask(func() {
			millis := tick()
			fmt.Println("begin", name, millis)
			time.Sleep(duration)
			fmt.Println("end", name, millis)
		})
		if _, err := scheduler.NewJob(gocron.CronJob(fmt.Sprintf("*/%.0f * * * * *", period.Seconds()), true), task, options...); err != nil {
			log.Fatal(err)
		}
	}
	add("short", 2*time.Second, 300*time.Millisecond)
	add("long", 10*time.Second, 6*time.Second)
	fmt.Println("started")
	if elects {
		log.Print(elector.Run(ctx, scheduler, "app"))
		return
	}
	scheduler.Start()
	<-ctx.Done()
	scheduler.Shutdown()
}
