// The worker for the shared cases; clients/conformance/README.md describes it.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/signal"
	"syscall"
	"time"

	"tenure.example/tenure"
)

var (
	id         = flag.String("id", "", "the candidate's id")
	ttl        = flag.Int("ttl-ms", 0, "the lease")
	hang       = flag.Int("hang-ms", 0, "for how long it may hang")
	step       = flag.Int("step-ms", 50, "the length of a step")
	steps      = flag.Int("steps", 0, "return after so many steps")
	rude       = flag.Bool("rude", false, "finish each step even when told to stop")
	busy       = flag.Int("busy-ms", 0, "sleep uninterruptibly after the third step")
	elections  = flag.Int("elections", 0, "contend for so many elections at once")
	kill       = flag.Bool("kill", false, "use the kernel's timer")
	try        = flag.Bool("try", false, "do not wait")
	callers    = flag.Int("callers", 0, "wait for the lock in so many goroutines")
	wait       = flag.Int("wait-ms", 0, "how long one attempt waits")
	slot       = flag.String("slot", "", "run once for this slot")
	untilFile  = flag.String("until-file", "", "only wait for this file")
	impatient  = flag.Int("impatient-ms", 0, "for so long, take the lock under random deadlines")
	cancelFile = flag.String("cancel-file", "", "cancel the call when this file appears")
)

func ms(n int) time.Duration { return time.Duration(n) * time.Millisecond }

func emit(event string, token uint64, at time.Time) {
	if *elections == 0 || event == "elected" || event == "over" {
		fmt.Println(event, token, at.UnixNano())
	}
}

func awaitFile(path string) {
	for _, err := os.Stat(path); err != nil; _, err = os.Stat(path) {
		time.Sleep(ms(10))
	}
}

func body(ctx context.Context, l *tenure.Leadership) error {
	emit("elected", l.Token, time.Now())
	defer func() { emit("over", l.Token, time.Now()) }()
	if *untilFile != "" {
		awaitFile(*untilFile)
		return nil
	}
	if *impatient > 0 {
		time.Sleep(ms(10))
		return nil
	}
	cancelled := ctx.Done()
	if *rude {
		cancelled = nil
	}
	for done := 1; ; done++ {
		at := time.Now()
		if err := l.Check(); err != nil {
			return err
		}
		emit("work", l.Token, at)
		select {
		case <-time.After(ms(*step)):
		case <-cancelled:
		}
		if done == 3 && *busy > 0 {
			time.Sleep(ms(*busy))
			*busy = 0
		}
		if ctx.Err() != nil || done == *steps {
			return ctx.Err()
		}
	}
}

// tryWithDeadlines takes the lock again and again. Three calls of four wait for it.
func tryWithDeadlines(ctx context.Context, election string, options []tenure.Option) error {
	end := time.Now().Add(ms(*impatient))
	for n := 1; ctx.Err() == nil && time.Now().Before(end); n++ {
		wait := 10 * time.Second
		if n%4 == 0 {
			wait = 0
		}
		callCtx, cancel := context.WithTimeout(ctx, rand.N(ms(200)))
		err := tenure.Try(callCtx, election, body, append(options, tenure.WithWait(wait))...)
		cancelled := callCtx.Err()
		cancel()
		if errors.Is(err, tenure.ErrSkipped) {
			time.Sleep(ms(20))
		} else if err != cancelled && err != nil {
			return err
		}
	}
	return nil
}

// tryUntilCancelled outlives a cancelled call, so that the process's death frees nothing.
func tryUntilCancelled(ctx context.Context, call func(context.Context) error) error {
	callCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		awaitFile(*cancelFile)
		cancel()
	}()
	err := call(callCtx)
	if errors.Is(err, context.Canceled) {
		emit("cancelled", 0, time.Now())
		<-ctx.Done()
	}
	return err
}

func campaign(ctx context.Context, election string) error {
	options := []tenure.Option{tenure.WithWait(ms(*wait))}
	if *id != "" {
		options = append(options, tenure.WithID(*id))
	}
	if *ttl != 0 {
		options = append(options, tenure.WithTTL(ms(*ttl)))
	}
	if *hang != 0 {
		options = append(options, tenure.WithHang(ms(*hang)))
	}
	if *kill {
		options = append(options, tenure.WithKill())
	}
	call := func(ctx context.Context) error {
		switch {
		case *slot != "":
			return tenure.Once(ctx, election, *slot, body, options...)
		case *try:
			return tenure.Try(ctx, election, body, options...)
		}
		return tenure.Lead(ctx, election, body, options...)
	}
	switch {
	case *impatient > 0:
		return tryWithDeadlines(ctx, election, options)
	case *cancelFile != "":
		return tryUntilCancelled(ctx, call)
	}
	return call(ctx)
}

func main() {
	if len(os.Args) < 2 {
		fmt.Fprintln(os.Stderr, "usage: worker ELECTION [FLAG...]")
		os.Exit(2)
	}
	flag.CommandLine.Parse(os.Args[2:])
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	defer stop()
	// Finish the work and release, even if the reader of the output has gone.
	signal.Ignore(syscall.SIGPIPE)
	emit("started", 0, time.Now())

	results := make(chan error)
	for i := range max(*elections, *callers, 1) {
		election := os.Args[1]
		if *elections > 0 {
			election = fmt.Sprint(election, "-", i)
		}
		go func() { results <- campaign(ctx, election) }()
	}
	for range max(*elections, *callers, 1) {
		switch err := <-results; {
		case errors.Is(err, tenure.ErrSkipped):
			emit("skipped", 0, time.Now())
		case errors.Is(err, errors.ErrUnsupported):
			fmt.Fprintln(os.Stderr, err)
			os.Exit(3)
		case err != nil && !errors.Is(err, context.Canceled):
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
	}
	emit("left", 0, time.Now())
}
