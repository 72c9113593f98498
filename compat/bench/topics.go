package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/compat/bench/internal/rawkafka"
	"github.com/felixlog/felix/compat/bench/internal/server"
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

// createTopic creates a topic and waits for its partition leaders. It does nothing on the null server.
func (b *bench) createTopic(
	ctx context.Context, s *server.Server, topic string, partitions int, configs map[string]string,
) error {
	return b.createTopics(ctx, s, []string{topic}, partitions, configs)
}

// maxPartitionsPerCreate limits one CreateTopics request, because Kafka rejects 10,000 partitions.
const maxPartitionsPerCreate = 5000

// createTopics is like createTopic for several topics.
func (b *bench) createTopics(
	ctx context.Context, s *server.Server, topics []string, partitions int, configs map[string]string,
) error {
	if s.Kind == server.Null {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	cl, err := kgo.NewClient(kgo.SeedBrokers(s.Addr))
	if err != nil {
		return err
	}
	defer cl.Close()
	adm := kadm.NewClient(cl)
	adm.SetTimeoutMillis(100_000)
	values := map[string]*string{}
	for k, v := range configs {
		values[k] = &v
	}
	for some := range slices.Chunk(topics, max(1, maxPartitionsPerCreate/partitions)) {
		resp, err := adm.CreateTopics(ctx, int32(partitions), 1, values, some...)
		if err == nil {
			err = resp.Error()
		}
		if err != nil {
			return fmt.Errorf("create topics: %w", err)
		}
	}
	return waitForLeaders(ctx, s.Addr, topics, len(topics)*partitions)
}

// checkRecords compares the end offsets of topics with the records that were acknowledged.
func (b *bench) checkRecords(ctx context.Context, s *server.Server, want int64, topics ...string) error {
	if s.Kind == server.Null {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	cl, err := kgo.NewClient(kgo.SeedBrokers(s.Addr))
	if err != nil {
		return err
	}
	defer cl.Close()
	ends, err := kadm.NewClient(cl).ListEndOffsets(ctx, topics...)
	if err == nil {
		err = ends.Error()
	}
	if err != nil {
		return fmt.Errorf("end offsets: %w", err)
	}
	var got int64
	ends.Each(func(o kadm.ListedOffset) { got += o.Offset })
	if got != want {
		return fmt.Errorf("the log holds %d records, %d were acknowledged", got, want)
	}
	return nil
}

// topicConfigs returns a trial's topic configuration. syncEach makes Kafka fsync every append.
func topicConfigs(k server.Kind, syncEach bool) map[string]string {
	m := map[string]string{"segment.bytes": strconv.Itoa(256 << 20)}
	if syncEach && k == server.Kafka {
		m["flush.messages"] = "1"
	}
	return m
}
