package raw_test

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/compat/raw"
)

var _ = register(
	Case{ID: "request.key", What: "request with API key 999", Want: "closed, no bytes; other connections served"},
	Case{ID: "request.produce", What: "Produce v1", Want: "closed, no bytes; other connections served"},
	Case{ID: "request.fetch", What: "Fetch v3", Want: "closed, no bytes; other connections served"},
	Case{ID: "request.metadata", What: "Metadata v99", Want: "closed, no bytes; other connections served"},
	Case{ID: "frame-size.negative", What: "frame size -1", Want: "closed, no bytes"},
	Case{ID: "frame-size.zero", What: "frame size 0", Want: "closed, no bytes"},
	Case{ID: "frame-size.four", What: "frame of 4 bytes", Want: "closed, no bytes"},
	Case{ID: "frame-size.limit", What: "frame size limit + 1 (100 MiB + 1)", Want: "closed, no bytes"},
	Case{
		ID:        "frame-size.claim",
		What:      "20 connections that claim 90 MiB each and send ten bytes",
		Want:      "open, low memory use",
		OnlyFelix: "Kafka allocates the claimed size up front, and JVM memory use is not comparable",
	},
	Case{ID: "frame-size.http", What: "the text `GET / HTTP/1.1`", Want: "closed, no bytes"},
	Case{
		ID:   "malformed.count",
		What: "Metadata whose array count exceeds the bytes left",
		Want: "closed, no bytes; low CPU use",
	},
	Case{
		ID:   "malformed.header-tags",
		What: "tag count 2^32-1 in the request header",
		Want: "closed, no bytes; low CPU use",
	},
	Case{
		ID:   "malformed.body-tags",
		What: "tag count 2^32-1 in the body of ApiVersions v3",
		Want: "closed, no bytes; low CPU use",
	},
	Case{
		ID:        "malformed.elements",
		What:      "8 MiB of one-byte array elements in Metadata, 50 connections in parallel",
		Want:      "closed; low CPU use; memory within the budget",
		OnlyFelix: "Kafka allocates an object per element, so 50 such requests exhaust its 1 GiB heap",
	},
	Case{
		ID:   "malformed.string",
		What: "a string length beyond the frame, in the header and in the body",
		Want: "closed, no bytes",
	},
	Case{
		ID: "malformed.nested",
		What: "Produce with 2^31-1 partitions claimed; CreateTopics with 2^31-1 configs claimed; " +
			"Fetch with 2^28 topics claimed",
		Want: "closed, no bytes; low CPU use",
	},
	Case{
		ID:   "malformed.tags",
		What: "tag count 2^28 in the header, in the body of ApiVersions v3, in a nested struct of Metadata v12",
		Want: "closed, no bytes; low CPU use",
	},
	Case{ID: "request.unknown", What: "connection state after a request with API key 999", Want: "closed, no bytes"},
	Case{
		ID:   "request.tags",
		What: "unknown tagged fields in the header and in the body of Metadata v12",
		Want: "tags ignored, request served",
	},
	Case{ID: "request.trailing", What: "Metadata v12 with bytes after the body", Want: "served"},
	Case{ID: "request.null-client", What: "null and empty client id", Want: "served"},
)

// frameLimit is the largest request, in bytes, that Felix and Kafka accept after authentication.
const frameLimit = 100 << 20

// rawRequest returns a frame with a valid request header and an arbitrary body.
func rawRequest(key, version int16, flexible bool, body []byte) []byte {
	id := "raw"
	return raw.Frame(append(raw.AppendHeader(nil, key, version, 7, &id, flexible), body...))
}

// sendAndAwaitClose sends frame on a new connection and returns the result of Conn.Outcome.
func sendAndAwaitClose(t *testing.T, frame []byte) string {
	t.Helper()
	c := dial(t)
	if err := c.SendBytes(frame); err != nil {
		return "closed, no bytes" // closed during the write
	}
	return c.Outcome(closeWait)
}

// cpuTime returns the CPU time a process has used, or 0 for a remote server (pid 0).
func cpuTime(t *testing.T, pid int) time.Duration {
	t.Helper()
	if pid == 0 {
		return 0
	}
	used, err := harness.CPUTime(pid)
	if err != nil {
		t.Fatal(err)
	}
	return used
}

// peakMemory returns a process's peak resident set size in bytes.
func peakMemory(t *testing.T, pid int) int64 {
	t.Helper()
	m, err := harness.ReadMemory(pid)
	if err != nil {
		t.Fatal(err)
	}
	return m.PeakRSS
}

// sendAndMeasureCPU sends each frame ten times, each on a new connection. It describes how the connections ended and
// whether the server averaged under 100 ms of CPU time per frame.
func sendAndMeasureCPU(t *testing.T, frames ...[]byte) string {
	t.Helper()
	const times = 10
	sendAndAwaitClose(t, frames[0]) // warm up the JVM
	before := cpuTime(t, server.PID())
	got := ""
	for _, frame := range frames {
		for range times {
			if o := sendAndAwaitClose(t, frame); got == "" || got == o {
				got = o
			} else {
				return "once " + got + ", then " + o
			}
		}
	}
	return got + formatCPUTime((cpuTime(t, server.PID())-before)/time.Duration(times*len(frames)))
}

// formatCPUTime returns the result suffix "; low CPU use" if used is under 100 ms, and a suffix with the actual time
// otherwise.
func formatCPUTime(used time.Duration) string {
	if used >= 100*time.Millisecond {
		return fmt.Sprintf("; %v of CPU each", used)
	}
	return "; low CPU use"
}

func TestUnsupportedRequestClosesConnection(t *testing.T) {
	others := dial(t)
	for id, frame := range map[string][]byte{
		"request.key": rawRequest(999, 0, false, []byte{0, 0, 0, 0}),
		"request.produce": rawRequest(0, 1, false, produceRequest(1, 1, "raw.t",
			partitionData{0, valueBatch("x")}).AppendTo(nil)),
		"request.fetch":    rawRequest(1, 3, false, fetchBody(3)),
		"request.metadata": rawRequest(3, 99, true, metadataRequest(12).AppendTo(nil)),
	} {
		got := sendAndAwaitClose(t, frame)
		if formatBrokers(others.metadata(12)) == "0, brokers listed" {
			got += "; other connections served"
		}
		expect(t, id, got)
	}
	expect(t, "request.unknown", sendAndAwaitClose(t, rawRequest(999, 0, false, []byte{0, 0, 0, 0})))
}

func fetchBody(version int16) []byte {
	req := fetchRequest("raw.t", 0, 0)
	req.Version = version
	return req.AppendTo(nil)
}

func TestUnknownTagsAndTrailingBytesAreIgnored(t *testing.T) {
	body := metadataRequest(12).AppendTo(nil)
	id := "raw"
	header := raw.AppendHeader(nil, 3, 12, 7, &id, true)
	tags := []byte{2, 0x70, 3, 'a', 'b', 'c', 0x81, 0x01, 0} // two tags: 112 with three bytes, 129 empty
	expect(t, "request.tags", checkMetadataServed(t,
		append(append(header[:len(header)-1:len(header)-1], tags...),
			append(body[:len(body)-1:len(body)-1], tags...)...), "tags ignored, request served"))
	expect(t, "request.trailing", checkMetadataServed(t,
		append(header[:len(header):len(header)], append(body, 1, 2, 3)...), "served"))
	empty := ""
	got := checkMetadataServed(t, append(raw.AppendHeader(nil, 3, 12, 7, nil, true), body...), "served")
	if got == "served" {
		got = checkMetadataServed(t, append(raw.AppendHeader(nil, 3, 12, 7, &empty, true), body...), "served")
	}
	expect(t, "request.null-client", got)
}

// checkMetadataServed sends payload, an encoded Metadata v12 request. It returns success if the response lists
// brokers, and a description of the failure otherwise.
func checkMetadataServed(t *testing.T, payload []byte, success string) string {
	t.Helper()
	c := dial(t)
	if err := c.SendBytes(raw.Frame(payload)); err != nil {
		t.Fatal(err)
	}
	b, err := c.ReadFrame()
	if err != nil {
		return err.Error()
	}
	resp, err := raw.Decode(metadataRequest(12), 7, b)
	if err != nil {
		return err.Error()
	}
	if got := formatBrokers(resp.(*kmsg.MetadataResponse)); got != "0, brokers listed" {
		return got
	}
	return success
}

func TestInvalidFrameSizeClosesConnection(t *testing.T) {
	size := func(n int64) []byte { return binary.BigEndian.AppendUint32(nil, uint32(n)) }
	expect(t, "frame-size.negative", sendAndAwaitClose(t, size(-1)))
	expect(t, "frame-size.zero", sendAndAwaitClose(t, size(0)))
	expect(t, "frame-size.four", sendAndAwaitClose(t, append(size(4), 0, 3, 0, 9)))
	expect(t, "frame-size.limit", sendAndAwaitClose(t, append(size(frameLimit+1), 0, 3, 0, 9)))
	expect(t, "frame-size.http", sendAndAwaitClose(t, []byte("GET / HTTP/1.1\r\nHost: localhost\r\n\r\n")))
}

func TestClaimedFrameSizeUsesNoMemory(t *testing.T) {
	if skipUnlessFelix(t, "frame-size.claim") {
		return
	}
	p := startFelix(t, harness.Options{})
	before := peakMemory(t, p.PID())
	clients := make([]*client, 20)
	for i := range clients {
		clients[i] = dialAddr(t, p.Addr())
		if err := clients[i].SendBytes([]byte{5, 0xa0, 0, 0, 0, 0, 0, 9, 0, 0, 0, 1, 0, 0}); err != nil {
			t.Fatal(err)
		}
	}
	got := "open"
	for _, c := range clients {
		if o := c.Outcome(10 * time.Millisecond); o != "open, no bytes" {
			got = o
		}
	}
	if grown := peakMemory(t, p.PID()) - before; grown > 64<<20 {
		got += fmt.Sprintf(", %d MiB", grown>>20)
	} else {
		got += ", low memory use"
	}
	expect(t, "frame-size.claim", got)
}

func TestOversizedCountsAreRejectedCheaply(t *testing.T) {
	count := binary.BigEndian.AppendUint32(nil, 1<<30)
	expect(t, "malformed.count", sendAndMeasureCPU(t, rawRequest(3, 1, false, append(count, 0, 1, 'a'))))
	manyTags := []byte{0xff, 0xff, 0xff, 0xff, 0x0f}
	id := "raw"
	header := raw.AppendHeader(nil, 3, 12, 7, &id, false)
	expect(t, "malformed.header-tags", sendAndMeasureCPU(t, raw.Frame(append(header, manyTags...))))
	// ApiVersions is served before authentication, so any client can reach its decoder.
	body := rawRequest(18, 3, true, append([]byte{2, 'a', 2, 'b'}, manyTags...))
	expect(t, "malformed.body-tags", sendAndMeasureCPU(t, body))
}

func TestOversizedTagCountsAreRejectedCheaply(t *testing.T) {
	count := binary.AppendUvarint(nil, 1<<28)
	id := "raw"
	header := raw.Frame(append(raw.AppendHeader(nil, 3, 12, 7, &id, false), count...))
	versions := rawRequest(18, 3, true, append([]byte{2, 'a', 2, 'b'}, count...))
	// One topic: no id, the name "a", and then the tags of the topic.
	nested := rawRequest(3, 12, true, append(append([]byte{2}, append(make([]byte, 16), 2, 'a')...), count...))
	expect(t, "malformed.tags", sendAndMeasureCPU(t, header, versions, nested))
}

func TestHugeArraysStayWithinMemoryBudget(t *testing.T) {
	if skipUnlessFelix(t, "malformed.elements") {
		return
	}
	const budget, connections, size = 256 << 20, 50, 8 << 20
	p := startFelix(t, harness.Options{FelixEnv: []string{"FELIX_MEMORY_BUDGET_BYTES=" + strconv.Itoa(budget)}})
	// The array claims one element per remaining byte, but a valid element needs more than one byte.
	body := append(binary.AppendUvarint(nil, size+1), make([]byte, size)...)
	frame := rawRequest(3, 9, true, body)
	before := cpuTime(t, p.PID())
	outcomes := make([]string, connections)
	var wait sync.WaitGroup
	for i := range connections {
		c := dialAddr(t, p.Addr())
		wait.Go(func() {
			if err := c.SendBytes(frame); err != nil {
				outcomes[i] = "closed, no bytes"
				return
			}
			outcomes[i] = c.Outcome(raw.Timeout)
		})
	}
	wait.Wait()
	got := "closed"
	for _, o := range outcomes {
		if o != "closed, no bytes" {
			got = o
		}
	}
	got += formatCPUTime((cpuTime(t, p.PID()) - before) / connections)
	if peak := peakMemory(t, p.PID()); peak > budget+256<<20 {
		got += fmt.Sprintf("; %d MiB of memory", peak>>20)
	} else {
		got += "; memory within the budget"
	}
	expect(t, "malformed.elements", got)
}

func TestLengthsBeyondFrameAreRejected(t *testing.T) {
	// Claim a 32767-byte client ID in a 10-byte header, then a 32767-byte topic name in an 8-byte body.
	header := []byte{0, 3, 0, 1, 0, 0, 0, 7, 0x7f, 0xff}
	got := sendAndAwaitClose(t, raw.Frame(header))
	if got == "closed, no bytes" {
		got = sendAndAwaitClose(t, rawRequest(3, 1, false, []byte{0, 0, 0, 1, 0x7f, 0xff, 'a', 'b'}))
	}
	expect(t, "malformed.string", got)

	huge := []byte{0x7f, 0xff, 0xff, 0xff}
	produce := append([]byte{0xff, 0xff, 0, 1, 0, 0, 0x13, 0x88, 0, 0, 0, 1, 0, 1, 'a'}, huge...)
	create := append([]byte{0, 0, 0, 1, 0, 1, 'a', 0, 0, 0, 1, 0, 1, 0, 0, 0, 0}, huge...)
	fetch := append([]byte{0xff, 0xff, 0xff, 0xff, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 1, 0}, 0x10, 0, 0, 0)
	expect(t, "malformed.nested", sendAndMeasureCPU(t, rawRequest(0, 3, false, produce),
		rawRequest(19, 2, false, create), rawRequest(1, 4, false, fetch)))
}

// TestGarbageFrames checks that the server keeps serving after it receives frames of random bytes.
func TestGarbageFrames(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 2))
	for range 50 {
		b := make([]byte, 8+rnd.IntN(200))
		for i := range b {
			b[i] = byte(rnd.UintN(256))
		}
		binary.BigEndian.PutUint16(b, uint16(rnd.UintN(80)))    // usually a valid API key
		binary.BigEndian.PutUint16(b[2:], uint16(rnd.UintN(8))) // usually a valid version
		c := dial(t)
		if err := c.SendBytes(raw.Frame(b)); err != nil {
			t.Fatal(err)
		}
		c.Outcome(20 * time.Millisecond)
	}
	if got := formatBrokers(dial(t).metadata(12)); got != "0, brokers listed" {
		t.Error(got)
	}
}
