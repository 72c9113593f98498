package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/compat/bench/internal/load"
	"github.com/felixlog/felix/compat/bench/internal/rawkafka"
	"github.com/felixlog/felix/compat/bench/internal/server"
	"github.com/felixlog/felix/compat/harness"
)

// waitForLeaders polls Metadata until the topics have the given total number of partitions, all with a leader.
func waitForLeaders(ctx context.Context, addr string, topics []string, partitions int) error {
	tick := time.NewTicker(2 * time.Millisecond)
	defer tick.Stop()
	var conn *rawkafka.Conn
	defer func() {
		if conn != nil {
			_ = conn.Close()
		}
	}()
	last := errors.New("no request sent")
	for {
		ok, n, err := checkLeaders(addr, &conn, topics)
		if ok && n == partitions {
			return nil
		}
		if err != nil {
			last = err
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("%d of %d partitions have a leader: %w (last error: %w)", n, partitions, ctx.Err(), last)
		case <-tick.C:
		}
	}
}

// checkLeaders sends one Metadata request. It dials if *conn is nil and resets *conn on failure.
func checkLeaders(addr string, conn **rawkafka.Conn, topics []string) (ok bool, partitions int, err error) {
	if *conn == nil {
		if *conn, err = rawkafka.Dial(addr, time.Second); err != nil {
			return false, 0, err
		}
	}
	m, err := (*conn).Metadata(topics, 10*time.Second)
	if err != nil {
		_ = (*conn).Close()
		*conn = nil
		return false, 0, err
	}
	ok, partitions = rawkafka.AllHaveLeaders(m)
	return ok, partitions, nil
}

func (b *bench) newTopicName() string {
	b.topics++
	return "bench" + strconv.Itoa(b.topics)
}

// newTopics sets spec.Topic to a new name, and creates the topics of spec for the rest of the current scope.
func (b *bench) newTopics(ctx context.Context, s *server.Server, spec *load.Spec, configs map[string]string) error {
	spec.Topic = b.newTopicName()
	names := spec.TopicNames()
	b.cleanup(func() error { return deleteTopics(s, names...) })
	return createTopics(ctx, s, names, spec.Partitions, configs)
}

// withAdmin calls f with an admin client.
func withAdmin(ctx context.Context, s *server.Server, f func(context.Context, *kadm.Client) error) error {
	if err := s.CheckAlive(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	cl, err := kgo.NewClient(kgo.SeedBrokers(s.Addr), kgo.MetadataMinAge(50*time.Millisecond))
	if err != nil {
		return err
	}
	defer cl.Close()
	admin := kadm.NewClient(cl)
	admin.SetTimeoutMillis(100_000)
	return f(ctx, admin)
}

// deleteTopics deletes topics and waits until the server is nearly idle, because it removes files in the background.
func deleteTopics(s *server.Server, topics ...string) error {
	return withAdmin(context.Background(), s, func(ctx context.Context, admin *kadm.Client) error {
		const interval = 200 * time.Millisecond
		resp, err := admin.DeleteTopics(ctx, topics...)
		err = errors.Join(err, resp.Error())
		for previous, start := -interval, time.Now(); err == nil && time.Since(start) < 30*time.Second; {
			used, cpuErr := harness.CPUTime(s.PID())
			if cpuErr != nil || used-previous < interval/5 {
				return cpuErr
			}
			previous, err = used, harness.Sleep(ctx, interval)
		}
		return err
	})
}

// createTopics creates topics and waits for their partition leaders.
func createTopics(
	ctx context.Context, s *server.Server, topics []string, partitions int, configs map[string]string,
) error {
	values := map[string]*string{}
	for k, v := range configs {
		values[k] = &v
	}
	return withAdmin(ctx, s, func(ctx context.Context, admin *kadm.Client) error {
		resp, err := admin.CreateTopics(ctx, int32(partitions), 1, values, topics...)
		if err := errors.Join(err, resp.Error()); err != nil {
			return fmt.Errorf("create topics: %w", err)
		}
		if err := waitForLeaders(ctx, s.Addr, topics, len(topics)*partitions); err != nil {
			return err
		}
		// Kafka names a leader before it has opened the log. This request is retried until it has.
		ends, err := admin.ListEndOffsets(ctx, topics...)
		for ; err == nil && kerr.IsRetriable(ends.Error()); ends, err = admin.ListEndOffsets(ctx, topics...) {
			time.Sleep(50 * time.Millisecond)
		}
		return errors.Join(err, ends.Error())
	})
}

// checkRecords compares the end offsets of topics with the records that were acknowledged.
func checkRecords(ctx context.Context, s *server.Server, want int64, topics ...string) error {
	return withAdmin(ctx, s, func(ctx context.Context, admin *kadm.Client) error {
		ends, err := admin.ListEndOffsets(ctx, topics...)
		if err := errors.Join(err, ends.Error()); err != nil {
			return fmt.Errorf("end offsets: %w", err)
		}
		var got int64
		ends.Each(func(o kadm.ListedOffset) { got += o.Offset })
		if got != want {
			return fmt.Errorf("the log holds %d records, %d were acknowledged", got, want)
		}
		return nil
	})
}

const segmentBytes = 256 << 20

// topicConfigs returns a topic's configuration. A retentionBytes of -1 retains everything.
func topicConfigs(retentionBytes int) map[string]string {
	return map[string]string{"segment.bytes": strconv.Itoa(segmentBytes), "retention.bytes": strconv.Itoa(retentionBytes)}
}
