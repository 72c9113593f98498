package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"sync/atomic"
	"time"

	"github.com/felixlog/felix/client"
)

func main() {
	if err := run(context.Background(), client.OpenOptions{}, log.Default()); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, server client.OpenOptions, out *log.Logger) (err error) {
	c, _, err := client.Open(ctx, server)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	stream, jobs := client.Stream{Name: "jobs"}, []string{"easy", "flaky", "malformed"}
	p, err := c.NewPublisher(stream, client.PublisherOptions{})
	if err != nil {
		return err
	}
	for _, job := range jobs {
		if _, err := p.Publish(ctx, client.Record{Value: []byte(job)}); err != nil {
			return err
		}
	}

	// A real worker would run until a signal arrives; see signal.NotifyContext.
	workCtx, stop := context.WithCancel(ctx)
	defer stop()
	var finished atomic.Int64
	queue := c.Queue(stream, "workers")
	options := client.WorkOptions{Concurrency: 4, RetryDelay: 100 * time.Millisecond}
	err = queue.Work(workCtx, options, func(_ context.Context, job client.Job) error {
		out.Printf("%s: attempt %d", job.Value, job.Attempts)
		if string(job.Value) == "flaky" && job.Attempts == 1 {
			return errors.New("temporary failure")
		}
		if finished.Add(1) == int64(len(jobs)) {
			stop()
		}
		if string(job.Value) == "malformed" {
			return fmt.Errorf("cannot parse the job: %w", client.ErrDeadLetter)
		}
		return nil
	})
	if err != nil {
		return err
	}
	dead, err := queue.DeadLetters(ctx, 0)
	for _, letter := range dead {
		out.Printf("dead letter at offset %d: %s", letter.Offset, letter.Reason)
	}
	return err
}
