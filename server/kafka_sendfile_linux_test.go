package server

import (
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

func TestFetchUsesSendfile(t *testing.T) {
	s, stored := startNodeWithBacklog(t)
	for _, isolation := range []int{0, 1} {
		c, before := s.login("default"), s.sendfileBytes()
		req := s.request(kmsg.Fetch, 13, "PartitionMaxBytes", 32<<20, "IsolationLevel", isolation)
		c.send(req)
		c.wantRecords(req, stored)
		testutil.Eventually(t, "sendfile is counted", func() bool { return s.sendfileBytes() > before })
	}
}

func TestStalledConsumerDoesNotKeepDeletedSegments(t *testing.T) {
	s, stored := startNodeWithBacklog(t)
	c := s.login("default")
	s.check(c.Conn.(*net.TCPConn).SetReadBuffer(256 << 10))
	req := s.request(kmsg.Fetch, 13, "PartitionMaxBytes", 32<<20)
	c.send(req)
	testutil.Eventually(t, "the response has started", func() bool { return s.sendfileBytes() > 0 })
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
