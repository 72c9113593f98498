package raftstore

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

// This test flips random bits in the database. With the seal file, every flip must be detected. Without it, as after
// a crash, the store may miss lost trailing entries but must not panic or apply a corrupt command.
func TestCorruptLogIsDetected(t *testing.T) {
	testutil.SlowWithRace(t)
	dir := t.TempDir()
	c := openController(t, dir)
	registerNode(t, c, true)
	createTopics(t, c, newTopics(20, 2))
	for range 10 {
		if _, err := c.Propose(t.Context(), metadata.AllocateProducerIDs{Count: 5}); err != nil {
			t.Fatal(err)
		}
	}
	topics := c.Image().SortedTopics()
	if err := c.Close(); err != nil {
		t.Fatal(err)
	}
	good, err := os.ReadFile(filepath.Join(dir, dbName))
	if err != nil {
		t.Fatal(err)
	}
	seal, err := os.ReadFile(filepath.Join(dir, sealName))
	if err != nil {
		t.Fatal(err)
	}
	rng := rand.New(rand.NewPCG(3, 4))
	noticed := 0
	flips := 200
	if testing.Short() {
		flips = 80
	}
	for range flips {
		at := rng.IntN(len(good))
		for good[at] == 0 && rng.IntN(20) > 0 { // most of the file is padding
			at = rng.IntN(len(good))
		}
		bad := bytes.Clone(good)
		bad[at] ^= 1 << rng.IntN(8)
		image := t.TempDir()
		if err := os.WriteFile(filepath.Join(image, dbName), bad, 0o600); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(image, sealName), seal, 0o600); err != nil {
			t.Fatal(err)
		}
		opts := controller.Options{Store: Opener(Options{Dir: image, Node: "n1"})}
		if c, err := controller.Open(t.Context(), opts); err == nil {
			t.Errorf("corruption of byte %d was not detected after a clean shutdown", at)
			_ = c.Close()
		}
		if err := os.Remove(filepath.Join(image, sealName)); err != nil { // a failed open keeps the seal
			t.Fatal(err)
		}
		c, err := controller.Open(t.Context(), opts)
		if err != nil {
			noticed++
			continue
		}
		for i, got := range c.Image().SortedTopics() {
			if len(c.Image().SortedTopics()) != len(topics) || got.ID != topics[i].ID || got.Name != topics[i].Name ||
				len(got.Partitions) != 2 {
				t.Errorf("byte %d changed: the store opens with topic %+v, was %+v", at, got, topics[i])
			}
		}
		_ = c.Close()
	}
	if noticed == 0 {
		t.Error("no corruption was detected without the seal")
	}
}

func TestEntryChecksum(t *testing.T) {
	dir := t.TempDir()
	if err := createFiles(dir, voter("a"), [][]byte{[]byte("x")}); err != nil {
		t.Fatal(err)
	}
	db, err := openDB(filepath.Join(dir, dbName), true)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = db.Close() }()
	var e raft.Log
	if err := readEntry(db, 2, &e); err != nil || string(e.Data) != "x" || e.Extensions != nil {
		t.Errorf("entry 2: %+v, %v", e, err)
	}
	for i, bad := range []raft.Log{
		{Index: 3, Term: 1, Type: raft.LogCommand, Data: []byte("y")},                             // no checksum
		{Index: 3, Term: 1, Type: raft.LogNoop, Data: []byte("y"), Extensions: checksum(&e)},      // wrong entry
		{Index: 3, Term: 1, Type: raft.LogBarrier, Data: []byte("y"), Extensions: []byte("1234")}, // garbage
	} {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			if err := db.StoreLog(&bad); err != nil {
				t.Fatal(err)
			}
			if err := readEntry(db, 3, &e); err == nil {
				t.Error("accepted")
			}
			if _, _, err := verify(db); err == nil {
				t.Error("verified")
			}
		})
	}
}
