package controller

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/peer"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

// openAt opens a store that already holds m.
func openAt(m *metadata.Image) OpenStore {
	return func(_ context.Context, machine Machine, _ [][]byte) (Store, error) {
		return &memoryStore{m: machine, position: m.Version()}, machine.Restore(bytes.NewReader(EncodeSnapshot(m)))
	}
}

func TestOpenMigratesOnlyEarlierVersionsAlthoughANodeIsDown(t *testing.T) {
	for v := metadata.MetadataV1; v <= metadata.MetadataLatest; v++ {
		s := newStateAt(t, v)
		s.applyNext(metadata.RegisterNode{ID: "b", MaxMetadataVersion: v})
		s.applyNext(metadata.StopNode{Broker: 2, Incarnation: 2, Surrender: true})
		if n, _ := s.image.NodeByID("b"); n.Live || n.Supports(v+1) {
			t.Fatalf("got %+v, want a stopped node of version %d", n, v)
		}
		announced := false
		c, err := Open(t.Context(), Options{
			Store: openAt(s.image), BeforeMigration: func(*metadata.Image) { announced = true },
		})
		testutil.Must(t, err)
		if got := c.Image().MetadataVersion(); got != max(v, metadata.MetadataV3) || announced != (got != v) {
			t.Errorf("version %d became %d; announced: %t", v, got, announced)
		}
		testutil.Must(t, c.Close())
	}
}

// listenAsRelease returns the address of node b, which only responds to handshakes with the given features.
func listenAsRelease(t *testing.T, features string) string {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	testutil.Must(t, err)
	var serving sync.WaitGroup
	t.Cleanup(func() { _ = ln.Close(); serving.Wait() })
	serving.Go(func() {
		for c, err := ln.Accept(); err == nil; c, err = ln.Accept() {
			_, _ = peer.ReadFrame(c, nil, 1<<10)
			w := bufio.NewWriter(c)
			_ = peer.WriteFrame(w, []byte(`{"protocol":"felix-internal/5","node":"b","features":`+features+`}`))
			_, _ = w.Flush(), c.Close()
		}
	})
	return ln.Addr().String()
}

func TestLeaderDoesNotMigrateWhileAnEarlierReleaseRuns(t *testing.T) {
	const release3, release4, release5 = `["parallel-replication"]`, `["release-0.4"]`, `["release-0.4","release-0.5"]`
	for name, tc := range map[string]struct {
		version        metadata.MetadataVersion
		features, role string
		rejected       bool
	}{
		"broker of 0.3.0":     {metadata.MetadataV2, release3, "broker", true},
		"broker of 0.4.0":     {metadata.MetadataV2, release4, "broker", true},
		"controller of 0.4.0": {metadata.MetadataV2, release4, "controller", true},
		"removed node":        {metadata.MetadataV2, release4, "removed", false},
		"this release":        {metadata.MetadataV2, release5, "broker", false},
		"rolling upgrade":     {metadata.MetadataV3, release4, "broker", false},
	} {
		t.Run(name, func(t *testing.T) {
			base, addr := newStateAt(t, tc.version).image, listenAsRelease(t, tc.features)
			b := metadata.NewBuilder(base)
			var seeds []Member
			if tc.role == "controller" {
				seeds = []Member{{ID: "b", Addr: addr}}
			} else {
				n, _ := base.NodeByID("b")
				n.PeerAddr, n.Removed = addr, tc.role == "removed"
				b.PutNode(n)
			}
			ln, err := net.Listen("tcp", "127.0.0.1:0")
			testutil.Must(t, err)
			peers, err := peer.Serve(ln, peer.Options{Node: "a", AllowUnauthenticated: true})
			testutil.Must(t, err)
			defer peers.Close()
			migrated := false
			c, err := Open(t.Context(), Options{
				Store: openAt(b.Build(base.Version())), Node: "a", Peers: peers, RPC: rpc.NewEndpoint("a", peers),
				Seeds: seeds, BeforeMigration: func(*metadata.Image) { migrated = true },
			})
			if !tc.rejected {
				testutil.Must(t, err)
				testutil.ExpectDecoded(t, metadata.MetadataV3, c.Image().MetadataVersion(), c.Close())
				return
			}
			const remedy = "earlier release: b; put 0.4.0 on every node and run felixctl features finalize metadata_v3 " +
				"first, or stop all nodes"
			if migrated || !strings.Contains(fmt.Sprint(err), remedy) {
				t.Errorf("migrated: %t; got %v, want an error with the remedy", migrated, err)
			}
		})
	}
}

// A node of an earlier release can forward a command to a leader that is still checking the other nodes.
func TestNoCommandIsExecutedBeforeTheMigration(t *testing.T) {
	c := newController(Options{}.withDefaults())
	c.image.Store(newStateAt(t, metadata.MetadataV2).image)
	if err := c.commit([]*proposal{{cmd: metadata.CreateTenant{Name: "t"}}}); !errors.Is(err, ErrNotController) {
		t.Errorf("got %v, want an error that makes the sender retry", err)
	}
}

// A repair leaves the migration, and its warnings, to the next start.
func TestDraftKeepsAnEarlierVersion(t *testing.T) {
	for _, v := range []metadata.MetadataVersion{metadata.MetadataV1, metadata.MetadataV2} {
		c, err := Open(t.Context(), Options{Store: Draft(newStateAt(t, v).image)})
		testutil.Must(t, err)
		topic := createWithOverrides("new", map[string]string{"retention.ms": "-1"}).(metadata.CreateTopics)
		topic.Topics[0].KafkaSemantics = true
		for _, cmd := range []metadata.Command{
			metadata.RegisterNode{ID: "n"},
			metadata.CreateTenant{Name: "t"},
			topic,
			metadata.CreatePartitions{Topics: []metadata.NewPartitions{{Topic: metadata.TopicRef{ID: topic.Topics[0].ID}, Count: 2}}},
		} {
			res, err := c.Propose(t.Context(), cmd)
			testutil.Must(t, errors.Join(err, firstError(res)))
		}
		if got := c.Image().MetadataVersion(); got != v {
			t.Errorf("version %d became %d", v, got)
		}
		testutil.Must(t, c.Close())
	}
}

func TestMigrationEnablesTheDeadLetterTopicsOfQueues(t *testing.T) {
	s := newStateAt(t, metadata.MetadataV1)
	s.applyNext(createWithOverrides("dead", map[string]string{"retention.ms": "5"}))
	s.applyNext(createWithOverrides("kafka", nil))
	source := s.image.Topic("default", "default", "old")
	set := func(source ids.TopicID, group, name, target string) {
		t.Helper()
		testutil.Must(t, s.applyNext(metadata.SetGroupConfig{
			Tenant: "default", Topic: source, Group: group, Grant: metadata.DeadLetterGrant{Topic: target},
			Changes: []kafkaconfig.ConfigChange{{Name: name, Op: kafkaconfig.ConfigSet, Value: target}},
		}).Err)
	}
	set(source.ID, "a", metadata.QueueDeadLetterTopic, "dead")
	set(source.ID, "b", metadata.QueueDeadLetterTopic, "dead")
	set(source.ID, "c", metadata.QueueDeadLetterTopic, "missing")
	set(ids.TopicID{}, "d", metadata.ShareDeadLetterTopic, "kafka")

	m, err := migrate(s.image)
	testutil.Must(t, err)
	target, err := metadata.DeadLetterTargetOf(m, source, "a")
	if err != nil || target.Topic.Overrides["retention.ms"] != "5" {
		t.Errorf("got %+v, %v; want the topic with its other configs", target, err)
	}
	if m.Topic("default", "default", "kafka").Config.AcceptsDeadLetters {
		t.Error("a Kafka group's config has enabled a topic")
	}

	// At version 2, the owner of the topic may have opted out on purpose.
	b := metadata.NewBuilder(s.image)
	b.SetMetadataVersion(metadata.MetadataV2)
	m, err = migrate(b.Build(s.image.Version()))
	testutil.Must(t, err)
	if m.Topic("default", "default", "dead").Config.AcceptsDeadLetters {
		t.Error("the migration of version 2 has enabled a topic")
	}
}
