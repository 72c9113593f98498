package storetest

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"testing"

	"github.com/felixlog/felix/controller"
)

// Open opens or creates the store under test in dir. See controller.OpenStore.
type Open func(ctx context.Context, dir string, m controller.Machine, first [][]byte) (controller.Store, error)

// Run runs the conformance suite. snapshotAfter is a number of commands after which the store takes a snapshot, at
// the latest when closed.
func Run(t *testing.T, snapshotAfter int, open Open) {
	s := suite{open: open, snapshotAfter: snapshotAfter}
	t.Run("first_commands", s.testInitialCommands)
	t.Run("results_and_order", s.testResultsAndOrder)
	t.Run("reopen", s.testReopen)
	t.Run("snapshot", s.testSnapshot)
	t.Run("machine_error_stops", s.testApplyErrorStopsStore)
	t.Run("close", s.testClose)
	t.Run("context", s.testCanceledContext)
}

type suite struct {
	open          Open
	snapshotAfter int
}

// Journal is a controller.Machine that records every command.
type Journal struct {
	mu        sync.Mutex
	positions []uint64
	commands  []string
	applyErr  error // if set, Apply returns it
	restored  int
}

// Apply records the command and returns its zero-based index.
func (j *Journal) Apply(position uint64, command []byte) (any, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.applyErr != nil {
		return nil, j.applyErr
	}
	j.positions = append(j.positions, position)
	j.commands = append(j.commands, string(command))
	return len(j.commands) - 1, nil
}

// Snapshot captures the recorded commands.
func (j *Journal) Snapshot() func(io.Writer) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	commands, positions := slices.Clone(j.commands), slices.Clone(j.positions)
	return func(w io.Writer) error {
		var b []byte
		for i, c := range commands {
			b = binary.AppendUvarint(b, positions[i])
			b = binary.AppendUvarint(b, uint64(len(c)))
			b = append(b, c...)
		}
		_, err := w.Write(b)
		return err
	}
}

// Restore replaces the recorded commands with a snapshot.
func (j *Journal) Restore(r io.Reader) error {
	b, err := io.ReadAll(r)
	if err != nil {
		return err
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.commands, j.positions = nil, nil
	j.restored++
	for len(b) > 0 {
		position, n := binary.Uvarint(b)
		size, m := binary.Uvarint(b[n:])
		b = b[n+m:]
		j.positions = append(j.positions, position)
		j.commands = append(j.commands, string(b[:size]))
		b = b[size:]
	}
	return nil
}

// Commands returns the applied commands in order.
func (j *Journal) Commands() []string {
	j.mu.Lock()
	defer j.mu.Unlock()
	return slices.Clone(j.commands)
}

func (j *Journal) checkPositionsIncrease(t *testing.T) {
	t.Helper()
	j.mu.Lock()
	defer j.mu.Unlock()
	for i := 1; i < len(j.positions); i++ {
		if j.positions[i] <= j.positions[i-1] {
			t.Errorf("position %d comes after %d", j.positions[i], j.positions[i-1])
		}
	}
}

func (s suite) openStore(t *testing.T, dir string, first ...string) (*Journal, controller.Store) {
	t.Helper()
	j := &Journal{}
	var commands [][]byte
	for _, c := range first {
		commands = append(commands, []byte(c))
	}
	st, err := s.open(t.Context(), dir, j, commands)
	if err != nil {
		t.Fatalf("open: %v", err)
	}
	t.Cleanup(func() { _ = st.Close() })
	return j, st
}

func propose(t *testing.T, st controller.Store, command string) int {
	t.Helper()
	res, err := st.Propose(t.Context(), []byte(command))
	if err != nil {
		t.Fatalf("propose %q: %v", command, err)
	}
	return res.(int)
}

func (s suite) testInitialCommands(t *testing.T) {
	dir := t.TempDir()
	j, st := s.openStore(t, dir, "a", "b")
	if got, want := j.Commands(), []string{"a", "b"}; !slices.Equal(got, want) {
		t.Errorf("a new store has %v, want %v", got, want)
	}
	mustClose(t, st)
	j, _ = s.openStore(t, dir, "c")
	if got, want := j.Commands(), []string{"a", "b"}; !slices.Equal(got, want) {
		t.Errorf("reopened store has %v, want %v: initial commands apply only to new stores", got, want)
	}
	j.checkPositionsIncrease(t)
}

func (s suite) testResultsAndOrder(t *testing.T) {
	dir := t.TempDir()
	j, st := s.openStore(t, dir)
	const writers, each = 8, 20
	var wg sync.WaitGroup
	index := make([][]int, writers)
	for w := range writers {
		index[w] = make([]int, each)
		wg.Go(func() {
			for i := range each {
				res, err := st.Propose(t.Context(), fmt.Appendf(nil, "%d/%d", w, i))
				if err != nil {
					t.Errorf("propose: %v", err)
					return
				}
				index[w][i] = res.(int)
			}
		})
	}
	wg.Wait()
	got := j.Commands()
	for w := range writers {
		for i, at := range index[w] {
			if want := fmt.Sprintf("%d/%d", w, i); at >= len(got) || got[at] != want {
				t.Errorf("command %s returned the wrong index %d", want, at)
			}
		}
		if !slices.IsSorted(index[w]) {
			t.Errorf("sequential commands of writer %d were reordered", w)
		}
	}
	if len(got) != writers*each {
		t.Errorf("%d commands applied, want %d", len(got), writers*each)
	}
	j.checkPositionsIncrease(t)
}

func (s suite) testReopen(t *testing.T) {
	dir := t.TempDir()
	var want []string
	for round := range 4 {
		j, st := s.openStore(t, dir)
		if got := j.Commands(); !slices.Equal(got, want) {
			t.Fatalf("round %d: the store has %v, want %v", round, got, want)
		}
		for i := range 5 {
			c := fmt.Sprintf("%d.%d", round, i)
			if at := propose(t, st, c); at != len(want) {
				t.Fatalf("command %s has index %d, want %d", c, at, len(want))
			}
			want = append(want, c)
		}
		j.checkPositionsIncrease(t)
		mustClose(t, st)
	}
}

func (s suite) testSnapshot(t *testing.T) {
	dir := t.TempDir()
	_, st := s.openStore(t, dir)
	var want []string
	for i := range s.snapshotAfter {
		want = append(want, fmt.Sprint(i))
		propose(t, st, fmt.Sprint(i))
	}
	mustClose(t, st)
	j, st := s.openStore(t, dir)
	if j.restored == 0 {
		t.Errorf("no snapshot after %d commands and Close", s.snapshotAfter)
	}
	if got := j.Commands(); !slices.Equal(got, want) {
		t.Errorf("after a snapshot the store has %d commands, want %d in order", len(got), len(want))
	}
	if at := propose(t, st, "next"); at != s.snapshotAfter {
		t.Errorf("command after the snapshot has index %d, want %d", at, s.snapshotAfter)
	}
	j.checkPositionsIncrease(t)
}

func (s suite) testApplyErrorStopsStore(t *testing.T) {
	dir := t.TempDir()
	j, st := s.openStore(t, dir)
	propose(t, st, "good")
	if err := st.Ready(); err != nil {
		t.Errorf("ready: %v", err)
	}
	j.mu.Lock()
	j.applyErr = errors.New("injected apply failure")
	j.mu.Unlock()
	for range 2 {
		if _, err := st.Propose(t.Context(), []byte("bad")); !errors.Is(err, controller.ErrStopped) {
			t.Errorf("Propose with a failing machine: %v, want ErrStopped", err)
		}
	}
	if err := st.Ready(); !errors.Is(err, controller.ErrStopped) {
		t.Errorf("ready after a failure: %v, want ErrStopped", err)
	}
	if got := j.Commands(); !slices.Equal(got, []string{"good"}) {
		t.Errorf("applied %v, want [good]", got)
	}
	if err := st.Close(); err != nil {
		t.Errorf("close: %v", err)
	}
	broken := &Journal{applyErr: errors.New("injected replay failure")}
	if st, err := s.open(t.Context(), dir, broken, nil); !errors.Is(err, controller.ErrStopped) {
		t.Errorf("open with a machine that cannot apply the log: %v, want ErrStopped", err)
		if err == nil {
			mustClose(t, st)
		}
	}
}

func (s suite) testClose(t *testing.T) {
	_, st := s.openStore(t, t.TempDir())
	propose(t, st, "a")
	mustClose(t, st)
	mustClose(t, st)
	if _, err := st.Propose(t.Context(), []byte("b")); !errors.Is(err, controller.ErrClosed) {
		t.Errorf("propose after close: %v, want ErrClosed", err)
	}
	if err := st.Ready(); !errors.Is(err, controller.ErrClosed) {
		t.Errorf("ready after close: %v, want ErrClosed", err)
	}
}

func (s suite) testCanceledContext(t *testing.T) {
	j, st := s.openStore(t, t.TempDir())
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	// The command may commit before the cancellation is noticed.
	if _, err := st.Propose(ctx, []byte("maybe")); err != nil && !errors.Is(err, controller.ErrUnknownOutcome) {
		t.Errorf("Propose with a canceled context: %v, want ErrUnknownOutcome", err)
	}
	propose(t, st, "after")
	// The canceled command may be applied at any later time.
	if got := j.Commands(); len(got) > 2 || !slices.Contains(got, "after") {
		t.Errorf("applied %v", got)
	}
}

func mustClose(t *testing.T, st controller.Store) {
	t.Helper()
	if err := st.Close(); err != nil {
		t.Fatalf("close: %v", err)
	}
}
