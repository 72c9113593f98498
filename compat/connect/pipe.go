package connect

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/felixlog/felix/compat/harness"
)

// Pipe is a file source connector and a file sink connector linked by a single-partition topic. It is not safe for
// concurrent use.
type Pipe struct {
	name     string // topic name and prefix of the connector names
	in, out  string // paths of the source and sink files
	file     *os.File
	written  int64 // lines written to the source file
	bytes    int64 // bytes written to the source file
	consumed int64 // bytes of the sink file passed to checker
	checker  lineChecker

	// The topic itself is checked only if the source is exactly-once.
	topicChecker lineChecker
	recordsEnd   int64 // the offset after the last record passed to topicChecker
}

// NewPipe returns a pipe that uses the topic name and keeps its files in dir.
func NewPipe(dir, name string) (*Pipe, error) {
	p := &Pipe{
		name: name, in: filepath.Join(dir, name+"-in.txt"), out: filepath.Join(dir, name+"-out.txt"),
		checker: lineChecker{pipe: name}, topicChecker: lineChecker{pipe: name},
	}
	err := os.MkdirAll(dir, 0o755)
	if err == nil {
		p.file, err = os.OpenFile(p.in, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	}
	return p, err
}

// Close closes the source file.
func (p *Pipe) Close() error { return p.file.Close() }

// source returns the name of the source connector.
func (p *Pipe) source() string { return p.name + "-source" }

// sink returns the name of the sink connector.
func (p *Pipe) sink() string { return p.name + "-sink" }

// connectors returns the source and sink configurations, keyed by connector name.
func (p *Pipe) connectors() map[string]map[string]string {
	return map[string]map[string]string{
		p.source(): {
			"connector.class": "org.apache.kafka.connect.file.FileStreamSourceConnector", "tasks.max": "1",
			"file": p.in, "topic": p.name,
			"topic.creation.default.partitions": "1", "topic.creation.default.replication.factor": "1",
			"topic.creation.default.retention.ms": "-1",
		},
		p.sink(): {
			"connector.class": "org.apache.kafka.connect.file.FileStreamSinkConnector", "tasks.max": "1",
			"file": p.out, "topics": p.name,
		},
	}
}

// Write appends n lines to the source's file.
func (p *Pipe) Write(n int) error {
	var b []byte
	for range n {
		b = append(append(b, line(p.name, p.written)...), '\n')
		p.written++
	}
	written, err := p.file.Write(b)
	p.bytes += int64(written)
	return err
}

// Feed appends n lines in small batches at about rate lines per second.
func (p *Pipe) Feed(ctx context.Context, n, rate int) error {
	const interval = 50 * time.Millisecond
	for n > 0 {
		now := min(n, max(1, rate/int(time.Second/interval)))
		if err := p.Write(now); err != nil {
			return err
		}
		n -= now
		if err := harness.Sleep(ctx, interval); err != nil {
			return err
		}
	}
	return nil
}

// readSink passes the unread part of the sink file to the checker.
func (p *Pipe) readSink() error {
	f, err := os.Open(p.out)
	if errors.Is(err, os.ErrNotExist) {
		return nil // the sink has not started yet
	}
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }() // read-only
	b, err := io.ReadAll(io.NewSectionReader(f, p.consumed, 1<<40))
	if err != nil {
		return fmt.Errorf("%s: %w", p.out, err)
	}
	p.consumed += int64(p.checker.addAll(b))
	return nil
}

// checkDelivered returns an error unless every written line is in the sink file.
func (p *Pipe) checkDelivered() error {
	if err := p.readSink(); err != nil {
		return err
	}
	if p.checker.next < p.written {
		return fmt.Errorf("%s: %d of %d lines delivered", p.out, p.checker.next, p.written)
	}
	return nil
}
