package queues

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

type jobID struct {
	partition int32
	offset    int64
}

func idOf(r *kgo.Record) jobID { return jobID{r.Partition, r.Offset} }

type jobHistory struct {
	attempts  []int // of each delivery
	confirmed int   // the attempt whose acknowledgement succeeded, or 0
	crc       uint32

	started, ended int // the lines of the first delivery and of the end of the last handler
}

// history follows the output of a queue's workers.
type history struct {
	file     *os.File
	partial  string // an incomplete last line
	jobs     map[jobID]jobHistory
	byClient map[string]int // deliveries
	lines    int
	held     map[string]int // jobs that are being handled, by client
	mostHeld int
}

func newHistory(t *testing.T) *history {
	file, err := os.Create(filepath.Join(t.TempDir(), "workers.log"))
	must(t, err)
	t.Cleanup(func() { must(t, file.Close()) })
	return &history{file: file, jobs: map[jobID]jobHistory{}, byClient: map[string]int{}, held: map[string]int{}}
}

// update reads new events, and fails the test if a confirmed acknowledgement was undone.
func (h *history) update(t *testing.T) {
	added, err := io.ReadAll(h.file)
	must(t, err)
	lines := strings.Split(h.partial+string(added), "\n")
	h.partial = lines[len(lines)-1]
	for _, line := range lines[:len(lines)-1] {
		var (
			event, name string
			id          jobID
			attempt     int
			crc         uint32
		)
		if _, err := fmt.Sscan(line, &event, &name, &id.partition, &id.offset, &attempt, &crc); err != nil {
			t.Log(line)
			continue
		}
		j := h.jobs[id]
		h.lines++
		switch {
		case event == "handled":
			j.ended = h.lines
			h.held[name]--
		case event == "confirmed":
			j.confirmed = max(j.confirmed, attempt)
		case j.confirmed > 0 && attempt >= j.confirmed: // an earlier attempt may have waited in a client's buffer
			t.Fatalf("%q follows the confirmed ack of attempt %d", line, j.confirmed)
		default:
			j.attempts, j.crc = append(j.attempts, attempt), crc
			h.byClient[name]++
			h.held[name]++
			j.started, h.mostHeld = cmp.Or(j.started, h.lines), max(h.mostHeld, h.held[name])
		}
		h.jobs[id] = j
	}
}
