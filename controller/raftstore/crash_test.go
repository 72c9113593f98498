package raftstore

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

// childDirEnv is the environment variable that makes the test binary run a store in the given directory until it is
// killed.
const childDirEnv = "FELIX_RAFTSTORE_CHILD"

// runChild is the main function of the child process. It runs three writers that print each acknowledged command. It
// returns false if this process is not a child.
func runChild() bool {
	dir := os.Getenv(childDirEnv)
	if dir == "" {
		return false
	}
	ctx := context.Background()
	c, err := controller.Open(ctx, controller.Options{Store: Opener(Options{
		Dir: dir, Node: "n1", SnapshotEntries: 30, SnapshotInterval: 5 * time.Millisecond,
	})})
	if err != nil {
		fmt.Println("failed", err)
		return true
	}
	fmt.Println("cluster", c.Image().ClusterID())
	if _, err := c.Propose(ctx, metadata.RegisterNode{ID: "n1", KafkaHost: "h", KafkaPort: 1}); err != nil {
		fmt.Println("failed", err)
		return true
	}
	var out sync.Mutex
	var wg sync.WaitGroup
	for w := range 3 {
		wg.Go(func() {
			for i := 0; ; i++ {
				name := fmt.Sprintf("p%d.w%d.%d", os.Getpid(), w, i)
				topic := metadata.NewTopic{
					ID: randomID(), Tenant: "default", Namespace: "default",
					Name: name, Partitions: 1, ReplicationFactor: 1,
				}
				res, err := c.Propose(ctx, metadata.CreateTopics{Topics: []metadata.NewTopic{topic}})
				if err != nil || res.Items[0].Err != nil {
					fmt.Println("failed", err, res)
					return
				}
				block, err := c.Propose(ctx, metadata.AllocateProducerIDs{Count: 10})
				if err != nil {
					fmt.Println("failed", err)
					return
				}
				out.Lock()
				fmt.Printf("topic %s %s\nblock %d\n", name, topic.ID, block.First)
				out.Unlock()
			}
		})
	}
	wg.Wait()
	return true
}

// ackLog collects the acknowledged commands that child processes print.
type ackLog struct {
	mu      sync.Mutex
	cluster string
	topics  map[string]string // name -> id
	blocks  map[string]bool
	errs    []string
	first   chan struct{} // closed at the first acknowledgement
}

func newAckLog() *ackLog {
	return &ackLog{topics: map[string]string{}, blocks: map[string]bool{}, first: make(chan struct{})}
}

// await waits for the first acknowledgement.
func (a *ackLog) await(t *testing.T) {
	t.Helper()
	select {
	case <-a.first:
	case <-time.After(30 * time.Second):
		t.Fatal("timed out waiting for the child's first acknowledgement")
	}
}

// read records the acknowledgements that the child process prints, until r ends.
func (a *ackLog) read(r io.Reader) {
	for s := bufio.NewScanner(r); s.Scan(); {
		f := strings.Fields(s.Text())
		a.mu.Lock()
		switch {
		case len(f) == 2 && f[0] == "cluster" && (a.cluster == "" || a.cluster == f[1]):
			a.cluster = f[1]
		case len(f) == 3 && f[0] == "topic" && a.topics[f[1]] == "":
			a.topics[f[1]] = f[2]
		case len(f) == 2 && f[0] == "block" && !a.blocks[f[1]]:
			if a.blocks[f[1]] = true; len(a.blocks) == 1 {
				close(a.first)
			}
		default:
			a.errs = append(a.errs, "unexpected or repeated: "+s.Text())
		}
		a.mu.Unlock()
	}
}

// clone returns a copy of the acknowledgements received so far.
func (a *ackLog) clone() *ackLog {
	a.mu.Lock()
	defer a.mu.Unlock()
	c := newAckLog()
	c.cluster = a.cluster
	for k, v := range a.topics {
		c.topics[k] = v
	}
	for k := range a.blocks {
		c.blocks[k] = true
	}
	return c
}

// check opens the store in dir and verifies that it contains every acknowledged command.
func (a *ackLog) check(t *testing.T, dir string) {
	t.Helper()
	c := openController(t, dir)
	defer func() { _ = c.Close() }()
	m := c.Image()
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, e := range a.errs {
		t.Error(e)
	}
	if a.cluster != "" && m.ClusterID() != a.cluster {
		t.Errorf("cluster id %q, was %q", m.ClusterID(), a.cluster)
	}
	for name, id := range a.topics {
		if topic := m.Topic("default", "default", name); topic == nil || topic.ID.String() != id {
			t.Errorf("acknowledged topic %s with id %s is now %+v", name, id, topic)
		}
	}
	for first := range a.blocks {
		var n int64
		_, _ = fmt.Sscan(first, &n)
		if n+10 > m.NextProducerID() {
			t.Errorf("acknowledged producer ids from %d, but the next is %d", n, m.NextProducerID())
		}
	}
	if got := int64(m.TopicCount()); got < int64(len(a.topics)) || m.NextProducerID()%10 != 0 {
		t.Errorf("%d topics, %d acknowledged; next producer id %d", got, len(a.topics), m.NextProducerID())
	}
}

// startChild starts a child process that runs a store in dir. The channel is closed when the child's output ends.
func startChild(t *testing.T, dir string, a *ackLog) (*exec.Cmd, chan struct{}) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), os.Args[0])
	cmd.Env = append(os.Environ(), childDirEnv+"="+dir)
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		a.read(out)
	}()
	return cmd, done
}

func killChild(cmd *exec.Cmd, done chan struct{}) {
	_ = cmd.Process.Kill()
	<-done
	_ = cmd.Wait()
}

// This test kills a child process at random times, including during startup.
func TestAcknowledgedCommandsSurviveKill(t *testing.T) {
	for _, seed := range testutil.SimSeeds(t, 3, 1) {
		rng := rand.New(rand.NewPCG(seed, 0))
		dir := filepath.Join(t.TempDir(), "raft")
		a := newAckLog()
		for round := range 8 {
			cmd, done := startChild(t, dir, a)
			// Early rounds interrupt store creation. Later rounds interrupt writes and snapshots.
			if round >= 4 {
				a.await(t)
			}
			time.Sleep(time.Duration(rng.IntN(120)) * time.Millisecond)
			killChild(cmd, done)
			a.check(t, dir)
		}
	}
}

// This test suspends a child process at random times and checks that a copy of its directory has every acknowledged
// command.
func TestRecoveryFromCrashImages(t *testing.T) {
	rng := rand.New(rand.NewPCG(testutil.SimSeeds(t, 1, 1)[0], 0))
	dir := filepath.Join(t.TempDir(), "raft")
	a := newAckLog()
	cmd, done := startChild(t, dir, a)
	defer killChild(cmd, done)
	a.await(t)
	for range 12 {
		time.Sleep(time.Duration(rng.IntN(40)) * time.Millisecond)
		if err := cmd.Process.Signal(syscall.SIGSTOP); err != nil {
			t.Fatal(err)
		}
		// Wait until the kernel confirms that all threads have stopped.
		var status syscall.WaitStatus
		_, err := syscall.Wait4(cmd.Process.Pid, &status, syscall.WUNTRACED, nil)
		if err != nil || status.Exited() || status.Signaled() { // on macOS, Stopped is false after SIGSTOP
			t.Fatalf("the child did not stop: %v, %v", status, err)
		}
		before := a.clone()
		image := filepath.Join(t.TempDir(), "image")
		err = os.CopyFS(image, os.DirFS(dir))
		_ = cmd.Process.Signal(syscall.SIGCONT)
		if err != nil {
			t.Fatal(err)
		}
		before.check(t, image)
	}
}
