package server

import (
	"context"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest"

	"github.com/felixlog/felix/internal/cores"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/server/internal/config"
	"github.com/felixlog/felix/server/internal/datadir"
	"github.com/felixlog/felix/server/internal/provision"
)

// planMembers returns the settings of a development cluster in which the first nodes are the controllers.
func planMembers(t *testing.T, nodes, controllers int) []provision.Settings {
	t.Helper()
	local := provision.Local{Dir: t.TempDir(), Host: provision.PrivateLoopback(), Nodes: nodes, FreePorts: true}
	all, err := local.Settings(t.Context())
	if err := errors.Join(err, local.IssueCerts()); err != nil {
		t.Fatal(err)
	}
	for i, s := range all {
		s["controllers"] = strings.Join(strings.Split(s["controllers"], ",")[:controllers], ",")
		s["default_replication_factor"] = "0"
		if i >= controllers {
			s["roles"] = "broker"
		}
	}
	return all
}

func tryStartMember(t *testing.T, s provision.Settings) (*Node, error) {
	ctx, cancel := context.WithTimeout(memnet.Context(t), time.Minute)
	defer cancel()
	number, _ := strconv.Atoi(strings.TrimPrefix(s["node_id"], "node-"))
	n, err := Start(cores.With(ctx, cores.ForTest(t.Name(), number)), Options{Settings: s})
	if err == nil {
		t.Cleanup(n.Abort)
	}
	return n, err
}

func startMember(t *testing.T, s provision.Settings) *Node {
	t.Helper()
	n, err := tryStartMember(t, s)
	if err != nil {
		t.Fatal(err)
	}
	return n
}

func expectStartError(t *testing.T, s provision.Settings, want string) {
	t.Helper()
	if _, err := tryStartMember(t, s); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want an error with %q", err, want)
	}
}

func standaloneSettings(dir string) provision.Settings {
	return provision.Settings{"data_dir": dir, "kafka.listen": "127.0.0.1:0", "quic_bind": "", "api_bind": "", "metrics_bind": ""}
}

func awaitReplicas(t *testing.T, n *Node, want int) {
	t.Helper()
	testutil.EventuallyWithin(t, time.Minute, "every shard is replicated", func() bool {
		for _, topic := range []*metadata.Topic{
			n.controller.Image().TopicByID(metadata.GroupsTopicID), n.controller.Image().Topic("default", "default", "orders"),
		} {
			for _, p := range topic.Partitions {
				if len(p.InSync()) != want {
					return false
				}
			}
		}
		return true
	})
}

func TestStandaloneNodeGrowsToThree(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		plan := planMembers(t, 3, 3)
		standalone := standaloneSettings(plan[0]["data_dir"])
		first := startMember(t, standalone)
		produce(t, newKafkaClient(t, first.Addrs().Kafka), "orders", 10)
		if err := first.Close(t.Context()); err != nil {
			t.Fatal(err)
		}

		first = startMember(t, plan[0])
		second := startMember(t, plan[1])
		startMember(t, plan[2])
		ref := metadata.TopicRef{Tenant: "default", Namespace: "default", Name: "orders"}
		grow := metadata.UpdateStream{Stream: ref, ReplicationFactor: 3}
		if _, err := second.seeder.Propose(t.Context(), grow); err != nil {
			t.Fatal(err)
		}
		awaitReplicas(t, second, 3)
		first.Abort()

		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		consumer := newKafkaClient(t, second.Addrs().Kafka, kgo.ConsumeTopics("orders"))
		for count := 0; count != 10; count += consumer.PollFetches(ctx).NumRecords() {
			if ctx.Err() != nil {
				t.Fatalf("read %d records, want 10", count)
			}
		}
		expectStartError(t, standalone, "belongs to a member of cluster")
	})
}

func TestSeparateRolesAndRejectedBrokers(t *testing.T) {
	testutil.SlowWithRace(t)
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		plan := planMembers(t, 3, 1)
		maps.Copy(plan[0], provision.Settings{"roles": "controller", "kafka.listen": "", "quic_bind": "", "http.listen": ""})
		control := startMember(t, plan[0])
		key := control.controller.Image().Tenant("default").Keys[0].ID
		broker := startMember(t, plan[1])
		produce(t, newKafkaClient(t, broker.Addrs().Kafka), "orders", 1)
		if _, ok := control.controller.Image().Tenant("default").Key(key); !ok {
			t.Error("the broker replaced the development key")
		}

		twin := maps.Clone(plan[2])
		for _, name := range []string{"node_id", "peer_tls.cert", "peer_tls.key"} {
			twin[name] = plan[1][name]
		}
		twin["data_dir"] = t.TempDir()
		expectStartError(t, twin, "in use by a live node")
		twin["peer_advertise_addr"], twin["data_dir"] = plan[1]["peer_bind"], t.TempDir()
		expectStartError(t, twin, "duplicate node id")

		elsewhere := planMembers(t, 3, 1)
		startMember(t, elsewhere[0])
		startMember(t, elsewhere[2]).Abort()
		plan[2]["data_dir"] = elsewhere[2]["data_dir"]
		expectStartError(t, plan[2], "wrong cluster id")

		if nodes := control.controller.Image().Nodes(); len(nodes) != 1 || nodes[0].Incarnation != 1 {
			t.Errorf("got %+v, want only the first registration of node-2", nodes)
		}
		broker.Abort()
		broker = startMember(t, plan[1])
		if err := errors.Join(broker.Close(t.Context()), control.Close(t.Context())); err != nil {
			t.Error(err)
		}
	})
}

func TestCopyOfARunningNodeStaysRefusedUntilItIsCleared(t *testing.T) {
	testutil.SlowWithRace(t)
	t.Parallel()
	for _, roles := range []string{"broker", "broker,controller"} {
		t.Run(roles, func(t *testing.T) {
			memnet.Test(t, func(t *testing.T) {
				plan := planMembers(t, 4, 1)
				plan[1]["roles"], plan[2]["roles"] = roles, roles
				first := startMember(t, plan[0])
				startMember(t, plan[1])
				original := startMember(t, plan[2])
				clone := plan[3]
				for _, name := range []string{"node_id", "roles", "peer_tls.cert", "peer_tls.key"} {
					clone[name] = plan[2][name]
				}
				synctest.Wait()
				if err := os.CopyFS(clone["data_dir"], os.DirFS(plan[2]["data_dir"])); err != nil {
					t.Fatal(err)
				}

				expectStartError(t, clone, "duplicate node id")
				if n, _ := first.controller.Image().NodeByID("node-3"); n.Incarnation != 1 || !n.Live {
					t.Errorf("the copy changed the original's registration to %+v", n)
				}
				original.Abort()
				mark := filepath.Join(clone["data_dir"], "duplicate")
				expectStartError(t, clone, "delete "+mark)
				if err := os.Remove(mark); err != nil {
					t.Fatal(err)
				}
				startMember(t, clone)
			})
		})
	}
}

func TestWaitForQuorumIsLoggedAndCancelable(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(memnet.Context(t), time.Minute)
		defer cancel()
		logger := zaptest.NewLogger(t).WithOptions(zap.Hooks(func(e zapcore.Entry) error {
			if strings.HasPrefix(e.Message, "waiting") {
				cancel()
			}
			return nil
		}))
		if _, err := Start(ctx, Options{Settings: planMembers(t, 3, 3)[0], Logger: logger}); !errors.Is(err,
			context.Canceled) {
			t.Errorf("got %v, want context.Canceled", err)
		}
	})
}

func TestRegistrationReportsOnlyUncleanReboots(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		n := startMember(t, planMembers(t, 1, 1)[0])
		stored, err := datadir.ReadMembership(n.config.DataDir)
		if err != nil || stored.ClusterID != n.controller.Image().ClusterID() {
			t.Fatalf("got %+v, %v", stored, err)
		}
		for _, tc := range []struct {
			boot                string
			clean, synced, want bool
		}{
			{boot: stored.BootID},
			{boot: "earlier", clean: true},
			{boot: "earlier", synced: true},
			{boot: "earlier", want: true},
			{want: true},
		} {
			next := datadir.Member{Config: &n.config, Membership: stored, Logger: n.logger}
			next.BootID, next.Synced = tc.boot, tc.synced
			var got metadata.RegisterNode
			next.Describe(&got, metadata.Node{}, tc.clean)
			if got.Rebooted != tc.want || got.PreviousIncarnation != 1 || got.Directory == "" {
				t.Errorf("%+v: got %+v", tc, got)
			}
		}
		restored := datadir.Member{Config: &config.Config{DataDir: t.TempDir(), NodeID: n.config.NodeID}, Membership: stored}
		if err := datadir.Claim(restored.Config.DataDir, n.config.NodeID, stored); err != nil {
			t.Fatal(err)
		}
		var got metadata.RegisterNode
		if restored.Describe(&got, metadata.Node{}, false); !got.Rebooted {
			t.Error("a copy of a running node's directory was not reported")
		}
	})
}

func TestFirstNodeToRestartDoesNotTrustItsClock(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		plan := planMembers(t, 2, 1)
		first, second := startMember(t, plan[0]), startMember(t, plan[1])
		if err := errors.Join(second.Close(t.Context()), first.Close(t.Context())); err != nil {
			t.Fatal(err)
		}
		l, err := config.Load(config.Sources{Overrides: plan[0], ReadFile: noFile})
		if err != nil {
			t.Fatal(err)
		}
		ahead := func() time.Time { return time.Now().Add(time.Hour) }
		first, err = openNode(memnet.Context(t), l.Config, nodeOptions{Logger: zap.NewNop(), Now: ahead})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(first.Abort)
		check := func(n *Node, problem string) {
			t.Helper()
			testutil.Eventually(t, "the node reports: "+problem, func() bool {
				return strings.Contains(n.agreement.Problem(), problem)
			})
			if earliest, latest := time.Until(n.clock.Now()), time.Until(n.clock.Latest()); earliest > time.Second ||
				latest < 59*time.Minute {
				t.Errorf("the clocks are ahead by %v and %v", earliest, latest)
			}
		}
		check(first, "no other node has confirmed")
		check(startMember(t, plan[1]), "no majority confirms")
		check(first, "no majority confirms")
	})
}

func TestLoneMemberWithoutAStoredTimeReportsThatRetentionIsSuspended(t *testing.T) {
	testutil.SlowWithRace(t)
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		plan := planMembers(t, 2, 1)
		first, second := startMember(t, plan[0]), startMember(t, plan[1])
		noError(t, errors.Join(second.Close(t.Context()), first.Close(t.Context())))
		noError(t, os.Remove(filepath.Join(first.config.DataDir, "time")))
		first = startMember(t, plan[0])
		if got := first.agreement.Problem(); !strings.Contains(got, "retention is suspended") {
			t.Errorf("got the problem %q", got)
		}
		startMember(t, plan[1])
		testutil.Eventually(t, "the problem ends", func() bool { return first.agreement.Problem() == "" })
	})
}
