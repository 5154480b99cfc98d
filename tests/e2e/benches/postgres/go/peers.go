package main

import (
	"bytes"
	"context"
	"log/slog"
	"os"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/riverqueue/river"
	"github.com/riverqueue/river/riverdriver/riverpgxv5"
	"github.com/riverqueue/river/rivermigrate"
)

func reportLeadership() { check(os.WriteFile("leads", nil, 0o600)) }

func holdAdvisoryLock(ctx context.Context, url string) {
	connection := must(pgx.Connect(ctx, url))
	defer connection.Close(ctx)
	must(connection.Exec(ctx, "SELECT pg_advisory_lock(1)"))
	reportLeadership()
	<-ctx.Done()
}

// River's elector is internal, so only its log shows who leads.
type riverLog struct{}

func (riverLog) Write(line []byte) (int, error) {
	if bytes.Contains(line, []byte("Gained leadership")) {
		reportLeadership()
	}
	return len(line), nil
}

type unusedJob struct{}

func (unusedJob) Kind() string { return "unused" }

// runRiver runs a client that does not poll for jobs, so that it mostly pays for its election.
func runRiver(ctx context.Context, url string) {
	driver := riverpgxv5.New(must(pgxpool.New(ctx, url)))
	must(must(rivermigrate.New(driver, nil)).Migrate(ctx, rivermigrate.DirectionUp, nil))
	workers := river.NewWorkers()
	river.AddWorker(workers, river.WorkFunc(func(context.Context, *river.Job[unusedJob]) error { return nil }))
	client := must(river.NewClient(driver, &river.Config{
		Workers:           workers,
		FetchPollInterval: time.Hour,
		Queues:            map[string]river.QueueConfig{river.QueueDefault: {MaxWorkers: 1}},
		Logger:            slog.New(slog.NewTextHandler(riverLog{}, &slog.HandlerOptions{Level: slog.LevelDebug})),
	}))
	check(client.Start(context.Background()))
	<-ctx.Done()
	check(client.Stop(context.Background()))
}
