package streams

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sys/unix"

	"github.com/felixlog/felix/compat/clients/driver"
	"github.com/felixlog/felix/compat/harness"
)

const streamsProtocol = "group.protocol=streams"

type streamsGroup = kmsg.StreamsGroupDescribeResponseGroup

// eventually waits until check succeeds.
func (c clusterTest) eventually(check func() error) {
	c.Helper()
	c.must(c.await(c.context(), check))
}

func (c clusterTest) requireFelix(reason string) {
	if c.cluster.Kind != harness.Felix {
		c.Skip(reason)
	}
}

// awaitGroup waits until the job's group has the given state and number of members, and returns it.
func (c clusterTest) awaitGroup(state string, members int) (g streamsGroup) {
	c.Helper()
	c.eventually(func() error {
		resp, err := (&kmsg.StreamsGroupDescribeRequest{Groups: []string{c.job.ID}}).RequestWith(c.Context(), c.job.cl)
		if err != nil {
			return err
		}
		if g = resp.Groups[0]; g.State != state || len(g.Members) != members {
			return fmt.Errorf("state %q, %d members, error code %d", g.State, len(g.Members), g.ErrorCode)
		}
		return nil
	})
	return g
}

// placement describes the epoch and the active tasks of each member of g.
func placement(g streamsGroup) []string {
	var members []string
	for _, m := range g.Members {
		var tasks []string
		for _, ids := range m.Assignment.ActiveTasks {
			for _, p := range ids.Partitions {
				tasks = append(tasks, fmt.Sprint(ids.SubtopologyID, "_", p))
			}
		}
		slices.Sort(tasks)
		members = append(members, fmt.Sprint(m.ProcessID, " has ", tasks, " in epoch ", m.MemberEpoch))
	}
	slices.Sort(members)
	return members
}

// killCoordinator kills the node that coordinates the job's group, and returns it.
func (c clusterTest) killCoordinator() *harness.Node {
	c.Helper()
	found := c.job.adm.FindGroupCoordinators(c.context(), c.job.ID)[c.job.ID]
	c.must(found.Err)
	n := c.cluster.NodeAt(fmt.Sprint(found.Host, ":", found.Port))
	c.must(n.Kill())
	return n
}

// felixctl runs a command as the administrator, and returns its output.
func (c clusterTest) felixctl(line string) string {
	c.Helper()
	felix, err := harness.FelixBinary()
	c.must(err)
	args := append(strings.Fields(line), "--config", c.cluster.DevFile("felixctl.toml"))
	return c.run(filepath.Join(filepath.Dir(felix), "felixctl"), args...)
}

func (c clusterTest) run(program string, args ...string) string {
	c.Helper()
	out, err := exec.CommandContext(c.context(), program, args...).CombinedOutput()
	if err != nil {
		c.Fatalf("%s %q: %v\n%s", program, args, err, out)
	}
	return string(out)
}

func (c clusterTest) wantMatch(output, pattern string) {
	c.Helper()
	if !regexp.MustCompile("(?m)" + pattern).MatchString(output) {
		c.Errorf("no match of %q in:\n%s", pattern, output)
	}
}

// startKafka starts one broker of Apache Kafka.
func (c clusterTest) startKafka() harness.Server {
	c.Helper()
	kafka, err := harness.NewKafka(harness.Options{Dir: c.TempDir()})
	c.must(err)
	c.must(kafka.Start(c.context()))
	c.Cleanup(func() { c.must(kafka.Kill()) })
	return kafka
}

// onKafka returns a test with the same job on a new broker of Apache Kafka.
func (c clusterTest) onKafka() clusterTest {
	c.Helper()
	c.requireFelix("the test compares Felix with Kafka")
	var err error
	c.job, err = NewJob(c.context(), c.startKafka().Addr(), c.job.ID, clusterPartitions, c.job.mode)
	c.must(err)
	c.Cleanup(c.job.Close)
	return c
}

func (c clusterTest) createTopics(partitions map[string]int32) {
	c.Helper()
	for topic, n := range partitions {
		_, err := c.job.adm.CreateTopic(c.context(), n, -1, nil, topic)
		c.must(err)
	}
}

// joinSources are the topics of Joins.java. Their sizes differ, so that each rule for deriving a size matters.
var joinSources = map[string]int32{"orders": 6, "payments": 4, "customers": 2, "regions": 3}

// internalTopics describes the size and the configs of each internal topic of the job.
func (c clusterTest) internalTopics() (list []string) {
	c.Helper()
	topics, err := c.job.adm.ListTopics(c.context())
	c.must(err)
	maps.DeleteFunc(topics, func(name string, _ kadm.TopicDetail) bool {
		return !strings.HasPrefix(name, c.job.ID+"-")
	})
	configs, err := c.job.adm.DescribeTopicConfigs(c.context(), topics.Names()...)
	c.must(err)
	for _, topic := range configs {
		c.must(topic.Err)
		list = append(list, fmt.Sprint(topic.Name, " partitions=", len(topics[topic.Name].Partitions)))
		for _, config := range topic.Configs {
			if config.Source == kmsg.ConfigSourceDynamicTopicConfig {
				list = append(list, fmt.Sprint(topic.Name, " ", config.Key, "=", config.MaybeValue()))
			}
		}
	}
	slices.Sort(list)
	return list
}

func TestJoinsAndWindowsGetTheSameTopicsAsOnKafka(t *testing.T) {
	felix := newClusterTest(t, AtLeastOnce)
	topicsOn := func(c clusterTest) string {
		c.createTopics(joinSources)
		app := c.newApp(streamsProtocol, "joins=true")
		c.start(app)
		c.feed()
		c.verify("with joins", app)
		c.must(app.Kill())
		return strings.Join(c.internalTopics(), "\n")
	}
	want, got := topicsOn(felix.onKafka()), topicsOn(felix)
	if got != want {
		t.Errorf("Felix has\n%s\n\nKafka has\n%s", got, want)
	}
	for _, kind := range []string{"OUTERTHIS", "SUPPRESS", "SUBSCRIPTION-RESPONSE"} {
		felix.wantMatch(want, kind)
	}
	t.Logf("%d internal topics", strings.Count(got, "partitions="))
}

// cutConnections closes the instance's connections to the nodes from the client's side, as a proxy would.
func (c clusterTest) cutConnections(app *App) {
	c.Helper()
	process, err := unix.PidfdOpen(app.child.PID(), 0)
	c.must(err)
	defer func() { c.must(unix.Close(process)) }()
	files, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", app.child.PID()))
	c.must(err)
	cut := 0
	for _, f := range files {
		number, err := strconv.Atoi(f.Name())
		c.must(err)
		fd, err := unix.PidfdGetfd(process, number, 0)
		if errors.Is(err, unix.EBADF) { // closed since the listing
			continue
		}
		c.must(err)
		toNode := c.cluster.NodeAt(fmt.Sprint("127.0.0.1:", peerPort(fd))) != nil
		if toNode && unix.Shutdown(fd, unix.SHUT_RDWR) == nil {
			cut++
		}
		c.must(unix.Close(fd))
	}
	if cut == 0 {
		c.Fatal("the instance has no connections")
	}
}

// peerPort returns the remote port of a TCP socket, or 0 for any other file.
func peerPort(fd int) int {
	addr, _ := unix.Getpeername(fd)
	switch addr := addr.(type) {
	case *unix.SockaddrInet4:
		return addr.Port
	case *unix.SockaddrInet6:
		return addr.Port
	}
	return 0
}

func TestLiveMembersKeepTheirTasks(t *testing.T) {
	c := newClusterTest(t, ExactlyOnce)
	a, b := c.newApp(streamsProtocol), c.newApp(streamsProtocol)
	c.start(a, b)
	before := placement(c.awaitGroup("Stable", 2))
	checkUnmoved := func(step string) {
		t.Helper()
		// The input lasts for six seconds, which is twice the session of a disconnected member.
		c.must(c.job.Feed(c.context(), c.random, 600, 100))
		c.verify(step, a, b)
		if after := placement(c.awaitGroup("Stable", 2)); !slices.Equal(after, before) {
			t.Fatalf("%s: got %q, want %q", step, after, before)
		}
	}
	checkUnmoved("no fault")
	c.cutConnections(a)
	checkUnmoved("cut connections")
	c.killCoordinator()
	checkUnmoved("killed coordinator")
}

func TestTasksOfKilledInstanceMoveBeforeItsSessionExpires(t *testing.T) {
	c := newClusterTest(t, ExactlyOnce)
	c.requireFelix("Kafka waits for the session timeout")
	c.must(c.job.SetGroupConfig(c.context(), "streams.session.timeout.ms", "1800000"))
	a, b := c.newApp(streamsProtocol), c.newApp(streamsProtocol)
	c.start(a, b)
	c.awaitGroup("Stable", 2)
	c.feed()
	c.must(b.Kill())
	c.feed()
	c.verify("killed instance", a)
}

// query sends an interactive query to the instance at addr. See Queries.java.
func query(ctx context.Context, addr, kind, word string) (string, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+addr+"/"+kind+"?"+word, http.NoBody)
	if err != nil {
		return "", err
	}
	req.Close = true
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return "", err
	}
	body, err := io.ReadAll(resp.Body)
	return string(body), errors.Join(err, resp.Body.Close())
}

// checkHosts checks that each instance names, for each word, an instance that has the word's count.
func (c clusterTest) checkHosts(instances map[string]*App) error {
	hosts := map[string]bool{}
	for addr := range instances {
		for word, want := range c.job.checker.written {
			host, err := query(c.Context(), addr, "host", word)
			if err != nil || instances[host] == nil {
				return errors.Join(err, fmt.Errorf("%s locates %s at %q", addr, word, host))
			}
			if got, err := query(c.Context(), host, "count", word); got != strconv.FormatInt(want, 10) {
				return errors.Join(err, fmt.Errorf("%s has count %q of %s, want %d", host, got, word, want))
			}
			hosts[host] = true
		}
	}
	if len(hosts) != len(instances) {
		return fmt.Errorf("only %v have words", hosts)
	}
	return nil
}

func TestEveryInstanceFindsEveryKey(t *testing.T) {
	for name, oldClient := range map[string]bool{"4.4": false, "4.2": true} {
		t.Run(name, func(t *testing.T) {
			c := newClusterTest(t, ExactlyOnce)
			if oldClient {
				c.requireFelix("Kafka lists an endpoint once per thread, and this client keeps only one entry")
			}
			c.must(c.job.SetGroupConfig(c.context(), "streams.num.standby.replicas", "1"))
			instances := map[string]*App{}
			add := func() (addr string) {
				port, err := harness.FreePort()
				c.must(err)
				addr = fmt.Sprint("127.0.0.1:", port)
				app := c.newApp(streamsProtocol, "application.server="+addr, "num.stream.threads=2")
				app.o.OldClient = oldClient
				c.must(app.Start())
				instances[addr] = app
				return addr
			}
			check := func(step string) {
				t.Helper()
				c.awaitGroup("Stable", 2*len(instances))
				c.feed()
				c.verify(step, slices.Collect(maps.Values(instances))...)
				c.eventually(func() error { return c.checkHosts(instances) })
			}
			first := add()
			add()
			check("two instances")
			c.killCoordinator()
			check("killed coordinator")
			c.must(instances[first].Kill())
			delete(instances, first)
			check("killed instance")
			add()
			check("new instance")
		})
	}
}

// awaitEmptyGroup waits until the job's group has no members, and returns its type.
func (c clusterTest) awaitEmptyGroup() (groupType string) {
	c.Helper()
	c.eventually(func() error {
		resp, err := kmsg.NewPtrListGroupsRequest().RequestWith(c.Context(), c.job.cl)
		if err != nil {
			return err
		}
		for _, g := range resp.Groups {
			if g.Group == c.job.ID && g.GroupState == "Empty" {
				groupType = g.GroupType
				return nil
			}
		}
		return fmt.Errorf("the groups are %+v", resp.Groups)
	})
	return groupType
}

func TestCountsSurviveChangesOfProtocolAndTopology(t *testing.T) {
	c := newClusterTest(t, ExactlyOnce)
	c.requireFelix("Kafka rejects a changed topology")
	c.createTopics(joinSources)
	app := c.newApp()
	for _, step := range []struct{ protocol, joins string }{
		{"classic", "false"}, {"streams", "false"}, {"streams", "true"}, {"classic", "false"},
	} {
		app.o.Settings = []string{"group.protocol=" + step.protocol, "joins=" + step.joins}
		c.feed() // the instance must start at the committed offsets, not at either end
		c.start(app)
		c.verify(fmt.Sprint(step), app)
		c.must(app.Close())
		if got := c.awaitEmptyGroup(); got != step.protocol {
			t.Fatalf("%v: the group's type is %s", step, got)
		}
	}
}

func TestCountsSurviveMoveThroughMirror(t *testing.T) {
	felix := newClusterTest(t, ExactlyOnce)
	c := felix.onKafka()
	deleted, err := felix.job.adm.DeleteTopics(c.context(), c.job.inputTopic(), c.job.outputTopic())
	c.must(errors.Join(err, deleted.Error()))
	app := c.newApp(streamsProtocol)
	c.start(app)
	c.feed()
	c.felixctl("mirror create old --from " + c.job.addr)
	c.feed()
	c.verify("on Kafka", app)
	c.must(app.Close())
	c.feed()

	c.felixctl("mirror promote old")
	c.must(errors.Join(c.job.MoveTo(c.cluster.Bootstrap()), app.Wipe()))
	c.start(app)
	c.feed()
	c.verify("on Felix", app)
	c.awaitGroup("Stable", 1)
	c.must(c.job.CheckTopics(c.context()))
}

func TestStreamsGroupsTool(t *testing.T) {
	c := newClusterTest(t, AtLeastOnce)
	tool := func(line string) string {
		t.Helper()
		return c.run("java", slices.Concat(driver.JVMFlags(), []string{
			"-cp", harness.KafkaJars() + "/*", "org.apache.kafka.tools.streams.StreamsGroupCommand",
			"--bootstrap-server", c.cluster.Bootstrap(),
		}, strings.Fields(line))...)
	}
	app := c.newApp(streamsProtocol)
	c.start(app)
	c.feed()
	c.verify("before the tool", app)

	const perPartition = testLines / clusterPartitions
	c.wantMatch(tool("--list --state"), `^words +Stable`)
	c.wantMatch(tool("--describe --group words --state"), `^words .* Stable +1\b`)
	c.wantMatch(tool("--describe --group words --members"), `^words .*ACTIVE: 0:\[0,1,2\]; 1:\[0,1,2\]`)
	c.wantMatch(tool("--describe --group words --offsets --verbose"),
		fmt.Sprintf(`^words +words_lines +2 +%d +\S+ +%[1]d +0\b`, perPartition))
	c.must(app.Close())
	c.awaitEmptyGroup()

	tool("--reset-offsets --group words --input-topic words_lines --to-offset 7 --execute")
	offsets, err := c.job.adm.FetchOffsets(c.context(), c.job.ID)
	c.must(err)
	for p := range int32(clusterPartitions) {
		if got, _ := offsets.Lookup(c.job.inputTopic(), p); got.At != 7 {
			t.Errorf("partition %d was reset to %d, want 7", p, got.At)
		}
	}

	c.wantMatch(tool("--delete --group words --delete-all-internal-topics"), "successful")
	c.eventually(func() error {
		groups, groupErr := c.job.adm.ListGroups(c.Context())
		topics, err := c.job.adm.ListTopics(c.Context())
		if len(groups) > 0 || !slices.Equal(topics.Names(), []string{c.job.inputTopic(), c.job.outputTopic()}) {
			return fmt.Errorf("groups %v and topics %v remain", groups.Groups(), topics.Names())
		}
		return errors.Join(groupErr, err)
	})
}

// newUserApp returns an instance that authenticates as a new user with the given flags of felixctl.
func (c clusterTest) newUserApp(permissions string) *App {
	c.Helper()
	c.requireFelix("the test uses felixctl")
	file := filepath.Join(c.TempDir(), "secret")
	const topics = " --consumer words_lines --producer words_output "
	c.felixctl("user create app --secret-out " + file + topics + permissions)
	secret, err := os.ReadFile(file)
	c.must(err)
	const module = "org.apache.kafka.common.security.plain.PlainLoginModule"
	login := fmt.Sprintf(`%s required username="app" password=%q;`, module, strings.TrimSpace(string(secret)))
	return c.newApp(streamsProtocol, "security.protocol=SASL_PLAINTEXT", "sasl.mechanism=PLAIN",
		"sasl.jaas.config="+login)
}

func TestStreamsPresetSuffices(t *testing.T) {
	c := newClusterTest(t, ExactlyOnce)
	app := c.newUserApp("--streams words")
	c.start(app)
	c.feed()
	c.verify("with the preset", app)
	c.must(c.job.AwaitPurged(c.context(), app.CheckAlive))
	c.must(app.Close())
}

func TestUserWithoutCreateSeesWhyGroupWaits(t *testing.T) {
	c := newClusterTest(t, AtLeastOnce)
	app := c.newUserApp("--group words --grant kafka.read,kafka.write,kafka.delete:topic/words-*")
	c.must(app.Start())
	cause := regexp.MustCompile(`kafka.create permission is required on words-counts-changelog`)
	c.eventually(func() error {
		if tail := app.child.LogTail(); !cause.MatchString(tail) {
			return fmt.Errorf("the log does not name the cause:\n%s", tail)
		}
		return nil
	})
	c.awaitGroup("NotReady", 1)
	c.wantMatch(c.felixctl("group describe words"), `(?s)NotReady.*words-counts-changelog`)

	c.felixctl("user grant app kafka.create:topic/words-*")
	c.feed()
	c.verify("with Create", app)
}
