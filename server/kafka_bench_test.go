package server

import (
	"encoding/binary"
	"fmt"
	"io"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// BenchmarkKafkaAuthorization compares a user that holds 10,000 rules with a static user, whose requests are not
// checked. Each request carries one tiny record, always for the same topic. The two users alternate,
// and overhead-% is the median difference in the process's CPU time, which includes the minimal client.
func BenchmarkKafkaAuthorization(b *testing.B) {
	s := startSecuredNode(b)
	rules := []string{"kafka.all:kafka-topic:default/order*"}
	for i := 1; i < 10_000; i++ {
		rules = append(rules, fmt.Sprintf([]string{
			"kafka.all:kafka-topic:default/%d*", "kafka.all:kafka-topic:default/t%d",
			"stream.publish:stream:default/default/s%d", "stream.subscribe:stream:default/default/s%d",
		}[i%4], i))
	}
	s.addUser("default", "app", rules...)
	conns := [2]*kafkaConn{s.login("default"), s.login("app")}
	conns[1].want(s.request(kmsg.Produce, 13), 0)
	for _, key := range []kmsg.Key{kmsg.Fetch, kmsg.Produce} {
		b.Run(key.Name(), func(b *testing.B) {
			req := s.request(key, 13, "Acks", 1)
			conns[1].want(req, 0)
			frame := new(kmsg.RequestFormatter).AppendRequest(nil, req, 1)
			var overheads []float64
			var total [2]float64
			for round := 0; b.Loop(); round++ {
				var cpu [2]float64
				for _, i := range []int{round % 2, 1 - round%2} {
					cpu[i] = conns[i].cpuPerRequest(frame)
					total[i] += cpu[i]
				}
				overheads = append(overheads, 100*(cpu[1]/cpu[0]-1))
			}
			slices.Sort(overheads)
			b.ReportMetric(0, "ns/op")
			b.ReportMetric(total[0]/float64(b.N), "unchecked-cpu-ns")
			b.ReportMetric(total[1]/float64(b.N), "checked-cpu-ns")
			b.ReportMetric(overheads[b.N/2], "overhead-%")
		})
	}
}

// cpuPerRequest repeats a request and returns the process's CPU time for each, in nanoseconds.
func (c *kafkaConn) cpuPerRequest(frame []byte) float64 {
	const requests = 500
	c.s.check(c.SetDeadline(time.Now().Add(testTimeout)))
	response, start := make([]byte, 4096), c.s.cpuTime()
	for range requests {
		_, _ = c.Write(frame) // the read reports a failure
		if n, err := io.ReadAtLeast(c, response, 4); err != nil || n != 4+int(binary.BigEndian.Uint32(response)) {
			c.s.t.Fatalf("read %d bytes of a response: %v", n, err)
		}
	}
	return float64(c.s.cpuTime()-start) / requests
}

// cpuTime returns the process's CPU time in nanoseconds.
func (s *securedNode) cpuTime() int64 {
	var usage syscall.Rusage
	s.check(syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return usage.Utime.Nano() + usage.Stime.Nano()
}
