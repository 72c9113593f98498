package logsink

import (
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func elapsed(f func()) time.Duration {
	start := time.Now()
	f()
	return time.Since(start)
}

func expectNotice(t *testing.T, s *Sink, want string) {
	t.Helper()
	if got := strings.Join(s.Notices(), ""); !strings.Contains(got, want) || want == "" && got != "" {
		t.Errorf("got the notice %q, want %q", got, want)
	}
}

func TestWriteReturnsOnceItsLineIsWritten(t *testing.T) {
	var out strings.Builder
	s := New(&out)
	fmt.Fprintln(s, "first")
	fmt.Fprintln(s.Audit(), "second")
	if out.String() != "first\nsecond\n" {
		t.Errorf("got %q", out.String())
	}
	expectNotice(t, s, "")
}

func TestStalledReaderDelaysOnlyTheFirstLineAndLosesNone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, w := io.Pipe()
		defer r.Close()
		s := New(w)
		for range 2 { // once the reader has caught up, writes wait again
			first, second := elapsed(func() { fmt.Fprint(s, "a\n") }), elapsed(func() { fmt.Fprint(s, "b\n") })
			if first != time.Second || second != 0 {
				t.Errorf("the writes took %v and %v", first, second)
			}
			expectNotice(t, s, "is not being read")
			got := make([]byte, 4)
			if _, err := io.ReadFull(r, got); err != nil || string(got) != "a\nb\n" {
				t.Errorf("got %q, %v", got, err)
			}
			synctest.Wait()
			expectNotice(t, s, "")
		}
	})
}

func TestFullBufferDropsLinesAndFlushGivesUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, w := io.Pipe()
		defer r.Close()
		s, third := New(w), make([]byte, maxBufferBytes/3)
		for range 3 {
			s.Write(third)
		}
		s.Audit().Write(third)
		expectNotice(t, s, "2 lines of its log, of which 1 were audit entries")
		if took := elapsed(s.Flush); took != MaxFlush {
			t.Errorf("the flush took %v", took)
		}
	})
}

func TestLinesAreCountedAfterTheReaderHasExited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, w := io.Pipe()
		r.Close()
		s := New(w)
		if _, err := fmt.Fprint(s, "lost\n"); err != nil {
			t.Error(err)
		}
		expectNotice(t, s, "could not write 1 lines")
		time.Sleep(noticeDuration)
		expectNotice(t, s, "")
	})
}
