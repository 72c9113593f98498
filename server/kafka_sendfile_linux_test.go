package server

import (
	"bufio"
	"bytes"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/log/recordbatch"
)

// startNodeWithBacklog stores more data than a socket buffers, outside the tail cache. It returns the records as a fetch
// should return them.
func startNodeWithBacklog(t *testing.T) (s *securedNode, stored []byte) {
	s = startSecuredNode(t, "FELIX_HOT_TAIL_BYTES=0")
	c := s.login("default")
	for i := range 60 {
		b := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{})
		b.Append(time.Now().UnixMilli(), nil, bytes.Repeat([]byte{byte(i)}, []int{100, 70_000, 500_000}[i%3]))
		batch, err := b.Build()
		s.check(err)
		c.want(s.request(kmsg.Produce, 13, "Records", batch), 0)
		recordbatch.SetBaseOffset(batch, int64(i))
		recordbatch.SetLeaderEpoch(batch, int32(s.controller.Image().TopicByID(s.orders).Partitions[0].Epoch))
		stored = append(stored, batch...)
	}
	return s, stored
}

func (s *securedNode) sendfileBytes() int {
	families, err := s.registry.Gather()
	s.check(err)
	for _, f := range families {
		if f.GetName() == "felix_log_sendfile_bytes_total" {
			return int(f.GetMetric()[0].GetCounter().GetValue())
		}
	}
	return -1
}

func (c *kafkaConn) wantRecords(req kmsg.Request, want []byte) {
	c.s.t.Helper()
	if p := c.receive(req).(*kmsg.FetchResponse).Topics[0].Partitions[0]; !bytes.Equal(p.RecordBatches, want) {
		c.s.t.Errorf("fetched %d bytes with error %d that differ from the %d stored", len(p.RecordBatches), p.ErrorCode,
			len(want))
	}
}

// peekableConn reads through a buffer.
type peekableConn struct {
	net.Conn
	reader *bufio.Reader
}

func (c peekableConn) Read(p []byte) (int, error) { return c.reader.Read(p) }

// startSendfile returns a connection on which the response to req is in flight and uses sendfile. It repeats req if
// necessary, because the node copies records that the kernel has evicted from the page cache.
func (s *securedNode) startSendfile(req kmsg.Request, stored []byte) *kafkaConn {
	s.t.Helper()
	c := s.login("default")
	s.check(c.Conn.(*net.TCPConn).SetReadBuffer(256 << 10))
	reader := bufio.NewReaderSize(c.Conn, 1<<20) // exceeds one sendfile call, so the first has been counted
	c.Conn = peekableConn{c.Conn, reader}
	testutil.Eventually(s.t, "a response uses sendfile", func() bool {
		before := s.sendfileBytes()
		c.send(req)
		s.check(c.SetReadDeadline(time.Now().Add(testTimeout)))
		_, err := reader.Peek(reader.Size())
		s.check(err)
		if s.sendfileBytes() > before {
			return true
		}
		c.wantRecords(req, stored)
		return false
	})
	return c
}

func TestFetchUsesSendfile(t *testing.T) {
	s, stored := startNodeWithBacklog(t)
	for _, isolation := range []int{0, 1} {
		req := s.request(kmsg.Fetch, 13, "PartitionMaxBytes", 32<<20, "IsolationLevel", isolation)
		s.startSendfile(req, stored).wantRecords(req, stored)
	}
}

func TestStalledConsumerDoesNotKeepDeletedSegments(t *testing.T) {
	testutil.SlowWithRace(t)
	s, stored := startNodeWithBacklog(t)
	req := s.request(kmsg.Fetch, 13, "PartitionMaxBytes", 32<<20)
	c := s.startSendfile(req, stored)
	segmentOpen := func() bool {
		fds, err := filepath.Glob("/proc/self/fd/*")
		s.check(err)
		return slices.ContainsFunc(fds, func(fd string) bool {
			target, _ := os.Readlink(fd) // the descriptor may have been closed
			return strings.Contains(target, s.orders.String())
		})
	}
	if !segmentOpen() {
		t.Fatal("the segment is not open before the deletion")
	}
	s.login("default").want(s.request(kmsg.DeleteTopics, 5), 0)
	testutil.Eventually(t, "the deleted segment is closed", func() bool { return !segmentOpen() })
	c.wantRecords(req, stored)
}

// A repair or a mirror can leave empty batches in any log, and sendfile would pass them to kafka-go.
func TestFetchOfKafkaGoDoesNotUseSendfile(t *testing.T) {
	s, stored := startNodeWithBacklog(t)
	other := s.request(kmsg.Fetch, 13, "PartitionMaxBytes", 32<<20)
	c := s.startSendfile(other, stored)
	c.wantRecords(other, stored)
	c.want(s.request(kmsg.Metadata, 9), 0) // after this response, every earlier call of sendfile has been counted
	before := s.sendfileBytes()
	req := s.request(kmsg.Fetch, 10, "PartitionMaxBytes", 32<<20, "MaxBytes", 32<<20, "LogStartOffset", 0)
	c.send(req)
	c.wantRecords(req, stored)
	if sent := s.sendfileBytes() - before; sent > 0 {
		t.Errorf("%d bytes were sent with sendfile", sent)
	}
}
